//! Regular expressions in Java's syntax.

use fancy_regex::Regex;
use millrace_security::java_regex::{AUTOMATON_BYTES_MAX, compile_within};

use super::error::{CommandError, invalid};

/// Java writes these classes as `\p{Alpha}`.
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank",
    "Cntrl", "XDigit", "Space",
];

/// Java's classes that have another name in the library.
const JAVA_CLASSES: [(&str, &str); 8] = [
    ("javaLowerCase", r"\p{Lowercase}"),
    ("javaUpperCase", r"\p{Uppercase}"),
    ("javaAlphabetic", r"\p{Alphabetic}"),
    ("javaDigit", r"\p{Nd}"),
    ("javaLetter", r"\p{L}"),
    ("javaLetterOrDigit", r"\p{L}\p{Nd}"),
    ("javaSpaceChar", r"\p{Z}"),
    ("InBasicLatin", "[:ascii:]"),
];

/// An expression that must match a whole name.
pub(super) struct TopicPattern(Regex);

impl TopicPattern {
    /// Fails if the expression needs too much backtracking.
    pub(super) fn matches(&self, name: &str) -> Result<bool, CommandError> {
        self.0
            .is_match(name)
            .or_else(|error| invalid(format!("cannot apply the regex to {name}: {error}")))
    }
}

pub(super) fn compile(pattern: &str) -> Result<Regex, CommandError> {
    compile_within(&translate(pattern), AUTOMATON_BYTES_MAX)
        .or_else(|error| invalid(format!("{pattern} is an invalid regex: {error}")))
}

pub(super) fn whole_name(pattern: &str) -> Result<TopicPattern, CommandError> {
    // An unbalanced expression such as `a)|(b` would be valid between parentheses.
    compile(&format!("^(?:{})$", compile(pattern)?.as_str())).map(TopicPattern)
}

/// Like Kafka, also accepts a comma-separated list, and quotation marks that a shell has left.
pub(super) fn topic_list(text: &str) -> Result<TopicPattern, CommandError> {
    whole_name(text.trim_ascii().replace(',', "|").replace(' ', "").trim_matches(['"', '\'']))
}

fn class_members(name: &str) -> Option<String> {
    if POSIX_CLASSES.contains(&name) {
        return Some(format!("[:{}:]", name.to_ascii_lowercase()));
    }
    JAVA_CLASSES.iter().find(|(known, _)| *known == name).map(|(_, members)| (*members).to_owned())
}

/// Replaces the escapes that the library lacks, or to which it gives another meaning.
fn translate(pattern: &str) -> String {
    let (mut result, mut rest) = (String::new(), pattern);
    while let Some((before, escape)) = rest.split_once('\\') {
        result.push_str(before);
        let mut chars = escape.chars();
        let letter = chars.next();
        rest = chars.as_str();
        let class = rest.strip_prefix('{').and_then(|it| it.split_once('}'));
        match (letter, class.and_then(|(name, after)| Some((class_members(name)?, after)))) {
            (Some('Q'), _) => {
                let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                result.extend(quoted.chars().map(|c| format!(r"\x{{{:x}}}", u32::from(c))));
                rest = after;
            }
            (Some(letter @ ('p' | 'P')), Some((members, after))) => {
                let start = if letter == 'p' { "[" } else { "[^" };
                result.extend([start, &members, "]"]);
                rest = after;
            }
            // In `[\w-.]`, the hyphen forms no range.
            (Some(letter), _) if "dDsSwW".contains(letter) && rest.starts_with('-') => {
                result.extend(['\\', letter, '\\']);
            }
            (Some('h'), _) => result.push_str(r"[\t\p{Zs}]"),
            (Some('H'), _) => result.push_str(r"[^\t\p{Zs}]"),
            (Some(bracket @ ('<' | '>')), _) => result.push(bracket),
            _ => result.extend(['\\'].into_iter().chain(letter)),
        }
    }
    result + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_as_in_java() {
        for (pattern, matching, other) in [
            ("^(?!__).*", "orders", "__consumer_offsets"),
            (".*(?<!-dlq)", "orders", "orders-dlq"),
            (r"\Qa.b\E-\d++", "a.b-12", "axb-12"),
            (r"\Qa.b", "a.b", "axb"),
            (r"\\Q", r"\Q", "Q"),
            (r"(\w+)\-\1", "a-a", "a-b"),
            (r"[\p{Alnum}\_]+\P{Digit}\p{L}", "a_1.b", "a_11b"),
            ("[a-z&&[^b]]", "a", "b"),
            (r"\<\h\>", "<\t>", "<a>"),
            ("\t'(?i)a, b'\r", "B", "ab"),
            (r"[\w-.]+\d-", "a-b.1-", "a/1-"),
            (r"\p{javaLowerCase}\P{javaLetterOrDigit}\p{InBasicLatin}", "a-b", "a1b"),
            ("a,", "a", "b"),
            ("", "", "a"),
        ] {
            let compiled = topic_list(pattern).unwrap();
            assert_eq!(
                [matching, other].map(|it| compiled.matches(it).unwrap()),
                [true, false],
                "{pattern}"
            );
        }
        for pattern in ["a)|(b", "*", "a\\", "[a", r"(a\g<1>?\g<1>?\g<1>?)"] {
            assert!(whole_name(pattern).is_err(), "{pattern}");
        }
    }
}
