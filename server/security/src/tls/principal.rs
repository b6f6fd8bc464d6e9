//! `ssl.principal.mapping.rules`: the user name of a client with a certificate.

use fancy_regex::{Captures, Regex};

use super::TlsError;
use super::certificate::Certificate;

/// Rules such as `RULE:^CN=(.*?),OU=Services$/$1/L,DEFAULT`. The first one that matches the whole distinguished name decides.
#[derive(Debug, Clone)]
pub struct PrincipalRules {
    text: String,
    rules: Vec<Rule>,
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

#[derive(Debug, Clone)]
enum Rule {
    /// The distinguished name itself.
    Default,
    Replace(Box<Replacement>),
}

#[derive(Debug, Clone)]
struct Replacement {
    whole: Regex,
    /// Kafka tests the whole name, but then replaces every match.
    anywhere: Regex,
    parts: Vec<Part>,
    change_case: Option<ChangeCase>,
}

#[derive(Debug, Clone)]
enum Part {
    Literal(char),
    Group(usize),
}

type ChangeCase = fn(&str) -> String;

impl PrincipalRules {
    /// The name of the setting.
    pub const SETTING: &str = "ssl.principal.mapping.rules";

    /// Parses the value of the setting.
    ///
    /// # Errors
    /// If a rule or its regular expression is invalid.
    pub fn parse(text: &str) -> Result<Self, TlsError> {
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_ascii_whitespace());
            if rest.is_empty() {
                return Ok(Self { text: text.to_owned(), rules });
            }
            let (rule, after) = parse_rule(rest).map_err(|cause| {
                TlsError::new(
                    Self::SETTING,
                    format!("rule {} is invalid: {cause}", rules.len() + 1),
                )
            })?;
            rules.push(rule);
            rest = after;
        }
    }

    /// The user name for a verified certificate.
    ///
    /// # Errors
    /// The cause, if no rule applies.
    pub fn user_of(&self, certificate: &[u8]) -> Result<String, String> {
        let certificate = Certificate::parse(certificate).ok_or("cannot decode the certificate")?;
        self.apply(&certificate.subject)
    }

    pub(super) fn apply(&self, name: &str) -> Result<String, String> {
        for rule in &self.rules {
            let Rule::Replace(replacement) = rule else { return Ok(name.to_owned()) };
            match replacement.apply(name) {
                Ok(Some(user)) => return Ok(user),
                Ok(None) => {}
                Err(error) => return Err(format!("{} fails for {name}: {error}", Self::SETTING)),
            }
        }
        Err(format!("no rule of {} applies to {name}", Self::SETTING))
    }
}

fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    const FORM: &str = "it must be DEFAULT or RULE:pattern/replacement/, which L or U may follow";
    let (rule, rest) = if let Some(rest) = text.strip_prefix("DEFAULT") {
        (Rule::Default, rest)
    } else {
        let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or(FORM)?;
        let (replacement, rest) = split_at_slash(rest).ok_or(FORM)?;
        let (change_case, rest): (Option<ChangeCase>, _) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (Some(str::to_lowercase), rest),
            Some(("U", rest)) => (Some(str::to_uppercase), rest),
            _ => (None, rest),
        };
        let pattern = translate(pattern);
        let compile = |pattern: &str| Regex::new(pattern).map_err(|error| error.to_string());
        let (anywhere, whole) = (compile(&pattern)?, compile(&format!(r"\A(?:{pattern})\z"))?);
        let parts = parse_replacement(replacement, &anywhere)?;
        (Rule::Replace(Box::new(Replacement { whole, anywhere, parts, change_case })), rest)
    };
    let rest = rest.trim_ascii_start();
    if rest.is_empty() || rest.starts_with(',') { Ok((rule, rest)) } else { Err(FORM.to_owned()) }
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|c| {
        let is_end = c == '/' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    })
}

/// Rewrites the escapes that mean something else in Java, where classes such as `\w` have only ASCII characters.
fn translate(pattern: &str) -> String {
    let literal = |c: char| format!("\\x{{{:x}}}", u32::from(c));
    let (mut result, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once('\\') {
        result.push_str(before);
        let mut chars = after.chars();
        let escaped = chars.next().unwrap_or('\\');
        rest = chars.as_str();
        result.push_str(&match escaped {
            'd' => "[0-9]".to_owned(),
            'D' => "[^0-9]".to_owned(),
            'w' => "[0-9A-Za-z_]".to_owned(),
            'W' => "[^0-9A-Za-z_]".to_owned(),
            's' => r"[\x09-\x0d\x20]".to_owned(),
            'S' => r"[^\x09-\x0d\x20]".to_owned(),
            'h' => r"[\x09\p{Zs}]".to_owned(),
            'H' => r"[^\x09\p{Zs}]".to_owned(),
            'Q' => {
                let (quoted, after) = rest.split_once("\\E").unwrap_or((rest, ""));
                rest = after;
                quoted.chars().map(literal).collect()
            }
            c if c.is_ascii_alphanumeric() => format!("\\{c}"),
            c => literal(c),
        });
    }
    result + rest
}

/// Java's syntax: `$1`, `${name}` and backslashes. As in Kafka, the number of a group that does not exist is text.
fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Part>, String> {
    let (mut parts, mut chars) = (Vec::new(), text.chars().peekable());
    let is_group = |group: &usize| *group < pattern.captures_len();
    let digit = |c: Option<&char>| Some(c?.to_digit(10)? as usize);
    while let Some(c) = chars.next() {
        parts.push(match c {
            '\\' => Part::Literal(chars.next().unwrap_or(c)),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|c| *c != '}').collect();
                let group = pattern.capture_names().position(|it| it == Some(name.as_str()));
                Part::Group(group.ok_or_else(|| format!("the pattern has no group {name}"))?)
            }
            '$' => {
                let first = digit(chars.peek()).ok_or("the number of a group must follow $")?;
                let (mut group, mut next) = (None, Some(first));
                while let Some(number) = next.filter(is_group) {
                    chars.next();
                    group = Some(number);
                    next = digit(chars.peek()).map(|digit| number * 10 + digit);
                }
                group.map_or(Part::Literal(c), Part::Group)
            }
            _ => Part::Literal(c),
        });
    }
    Ok(parts)
}

impl Replacement {
    fn apply(&self, name: &str) -> Result<Option<String>, Box<fancy_regex::Error>> {
        if !self.whole.is_match(name)? {
            return Ok(None);
        }
        // Unlike `replace_all`, Java also replaces an empty match that follows another match.
        let (mut user, mut copied, mut position) = (String::new(), 0, 0);
        while position <= name.len()
            && let Some(captures) = self.anywhere.captures_from_pos(name, position)?
            && let Some(found) = captures.get(0)
        {
            user.push_str(name.get(copied..found.start()).unwrap_or_default());
            self.expand(&captures, &mut user);
            copied = found.end();
            let next_char = name[copied..].chars().next().map_or(1, char::len_utf8);
            position = copied + if found.range().is_empty() { next_char } else { 0 };
        }
        user.push_str(&name[copied..]);
        Ok(Some(self.change_case.map_or_else(|| user.clone(), |change| change(&user))))
    }

    fn expand(&self, captures: &Captures<'_, str>, user: &mut String) {
        for part in &self.parts {
            match part {
                Part::Literal(c) => user.push(*c),
                Part::Group(group) => {
                    user.push_str(captures.get(*group).map_or("", |it| it.as_str()))
                }
            }
        }
    }
}
