//! Parses JAAS text: the value of `sasl.jaas.config`, and the files that `java.security.auth.login.config` names.
//!
//! The text contains passwords, so errors name the line and never quote it.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::Secret;

/// The system property of Java that names a JAAS file.
pub const FILE_PROPERTY: &str = "java.security.auth.login.config";

const CONTROL_FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// An entry of JAAS text: `CLASS required name="value" ...;`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The name of the Java class.
    pub class: String,
    /// The options by name.
    pub options: BTreeMap<String, Secret>,
}

impl LoginModule {
    /// The value of an option.
    #[must_use]
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(Secret::expose)
    }

    /// Whether an option is `true`, in any case.
    #[must_use]
    pub fn is_true(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// The modules of a JAAS file by the name of their section, such as `KafkaServer`.
pub type Sections = BTreeMap<String, Vec<LoginModule>>;

/// Looks up a system property of Java.
pub type SystemProperties<'a> = &'a dyn Fn(&str) -> Option<String>;

/// JAAS text is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the JAAS text: expected {expected}")]
pub struct JaasError {
    line: usize,
    expected: &'static str,
}

/// Parses the value of `sasl.jaas.config`, which has exactly one module.
///
/// # Errors
/// [`JaasError`] if it is invalid.
pub fn parse_config(text: &str) -> Result<LoginModule, JaasError> {
    let mut parser = Parser::new(text, None);
    let class = parser.text("the class of a login module")?;
    let module = parser.module(class)?;
    parser.expect(&Token::End, "the end after one login module")?;
    Ok(module)
}

/// Parses a JAAS file. As in Java, `${name}` in a value names a system property.
///
/// # Errors
/// [`JaasError`] if it is invalid.
pub fn parse_file(text: &str, properties: SystemProperties<'_>) -> Result<Sections, JaasError> {
    let mut parser = Parser::new(text, Some(properties));
    let mut sections = Sections::new();
    loop {
        let name = match parser.next()? {
            Token::End => return Ok(sections),
            Token::Text(name) if !sections.contains_key(&name) => name,
            _ => return Err(parser.error("the name of a new section, such as KafkaServer")),
        };
        parser.expect(&Token::Sign('{'), "{ after the name of the section")?;
        let mut modules = Vec::new();
        loop {
            match parser.next()? {
                Token::Sign('}') => break,
                Token::Text(class) => modules.push(parser.module(class)?),
                _ => return Err(parser.error("the class of a login module, or }")),
            }
        }
        parser.expect(&Token::Sign(';'), "; after the section")?;
        if !modules.is_empty() {
            sections.insert(name, modules);
        }
    }
}

/// Finds the last `-Dname=value` in the options of a Java command. Kafka's scripts split them at white space.
#[must_use]
pub fn system_property(options: &str, name: &str) -> Option<String> {
    let mut values = options
        .split_ascii_whitespace()
        .filter_map(|option| option.strip_prefix("-D")?.strip_prefix(name)?.strip_prefix('='));
    values.next_back().map(str::to_owned)
}

/// The path of the JAAS file that the options of a Java command name.
#[must_use]
pub fn file_name(options: &str) -> Option<String> {
    let name = system_property(options, FILE_PROPERTY)?;
    // Java accepts a URL, and a second equals sign that excludes its other sources.
    let path = name.trim_start_matches('=');
    Some(path.strip_prefix("file:").unwrap_or(path).to_owned())
}

#[derive(PartialEq)]
enum Token {
    /// A word or a string in quotes.
    Text(String),
    Sign(char),
    End,
}

struct Parser<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
    properties: Option<SystemProperties<'a>>,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-$*".contains(c) || c >= '\u{a0}'
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, properties: Option<SystemProperties<'a>>) -> Self {
        Self { chars: text.chars().peekable(), line: 1, properties }
    }

    const fn error(&self, expected: &'static str) -> JaasError {
        JaasError { line: self.line, expected }
    }

    fn module(&mut self, class: String) -> Result<LoginModule, JaasError> {
        let expected = "required, requisite, sufficient or optional after the class";
        if !CONTROL_FLAGS.contains(&self.text(expected)?.to_ascii_lowercase().as_str()) {
            return Err(self.error(expected));
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match self.next()? {
                Token::Sign(';') => return Ok(LoginModule { class, options }),
                Token::Text(name) => name,
                _ => return Err(self.error("name=\"value\", or ; after the last option")),
            };
            self.expect(&Token::Sign('='), "= after the name of an option")?;
            let value = self.text("the value of an option, in double quotes")?;
            options.insert(name, self.expand(value)?.into());
        }
    }

    fn expand(&self, value: String) -> Result<String, JaasError> {
        let Some(properties) = self.properties else { return Ok(value) };
        let (mut expanded, mut rest) = (String::new(), value.as_str());
        while let Some((before, reference)) = rest.split_once("${")
            && let Some((name, after)) = reference.split_once('}')
        {
            let unknown = || self.error("that -D defines the system property in ${...}");
            expanded += before;
            expanded += &properties(name).ok_or_else(unknown)?;
            rest = after;
        }
        Ok(expanded + rest)
    }

    fn expect(&mut self, token: &Token, expected: &'static str) -> Result<(), JaasError> {
        if self.next()? == *token { Ok(()) } else { Err(self.error(expected)) }
    }

    fn text(&mut self, expected: &'static str) -> Result<String, JaasError> {
        match self.next()? {
            Token::Text(text) => Ok(text),
            _ => Err(self.error(expected)),
        }
    }

    fn next(&mut self) -> Result<Token, JaasError> {
        while let Some(c) = self.chars.next() {
            match c {
                '\n' => self.line += 1,
                '\0'..=' ' => {}
                '/' if self.chars.next_if_eq(&'/').is_some() => {
                    while self.chars.next_if(|c| *c != '\n').is_some() {}
                }
                '/' if self.chars.next_if_eq(&'*').is_some() => self.skip_comment(),
                '"' | '\'' => return self.string(c).map(Token::Text),
                _ if is_word(c) => {
                    let rest = std::iter::from_fn(|| self.chars.next_if(|c| is_word(*c)));
                    return Ok(Token::Text(std::iter::once(c).chain(rest).collect()));
                }
                _ => return Ok(Token::Sign(c)),
            }
        }
        Ok(Token::End)
    }

    fn skip_comment(&mut self) {
        while let Some(c) = self.chars.next() {
            self.line += usize::from(c == '\n');
            if c == '*' && self.chars.next_if_eq(&'/').is_some() {
                return;
            }
        }
    }

    fn string(&mut self, quote: char) -> Result<String, JaasError> {
        let mut text = String::new();
        loop {
            match self.chars.next() {
                None | Some('\n' | '\r') => return Err(self.error("a closing quote")),
                Some(c) if c == quote => return Ok(text),
                Some('\\') => text.extend(self.escaped()),
                Some(c) => text.push(c),
            }
        }
    }

    /// The escapes of Java's `StreamTokenizer`.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.chars.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.chars.next_if(|c| c.is_digit(8)) else { break };
                    code = code * 8 + digit.to_digit(8)?;
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}

#[cfg(test)]
#[path = "jaas_tests.rs"]
mod tests;
