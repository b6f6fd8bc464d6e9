//! Parses the text of a filter.

use std::cmp::Ordering;

use super::{Condition, JsonFilter, Operand, Operator, Step};

const CONDITIONS_MAX: usize = 8;

/// An operator comes before those that it starts with.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Ordered(Ordering::is_eq)),
    ("=", Operator::Ordered(Ordering::is_eq)),
    ("!=", Operator::Differs),
    ("<=", Operator::Ordered(Ordering::is_le)),
    ("<", Operator::Ordered(Ordering::is_lt)),
    (">=", Operator::Ordered(Ordering::is_ge)),
    (">", Operator::Ordered(Ordering::is_gt)),
    ("~", Operator::Contains),
];
/// Names and values with these characters need quotes, so that the syntax of another language is an error and not an empty result.
const RESERVED: &str = "=!<>~&|*,()[]{}\"'“”‘’";

/// What the text should have had.
type Expected = &'static str;

impl JsonFilter {
    /// The error is a sentence for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parser = Parser { rest: text };
        let conditions = parser.conditions().map_err(|expected| {
            let position = text.chars().count() - parser.rest.chars().count() + 1;
            format!("The filter needs {expected} at character {position}.")
        })?;
        if conditions.len() > CONDITIONS_MAX {
            return Err(format!("A filter can have at most {CONDITIONS_MAX} conditions."));
        }
        Ok(Self(conditions))
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn conditions(&mut self) -> Result<Vec<Condition>, Expected> {
        let mut conditions = Vec::new();
        loop {
            let path = self.path()?;
            let comparison = match OPERATORS.iter().find(|(sign, _)| self.take(sign)) {
                Some((_, operator)) => Some((*operator, self.operand()?)),
                None => None,
            };
            let expected = if comparison.is_some() { "`and`" } else { "an operator or `and`" };
            conditions.push(Condition { path, comparison });
            if !["and ", "AND ", "&&"].iter().any(|word| self.take(word)) {
                return if self.rest.is_empty() { Ok(conditions) } else { Err(expected) };
            }
        }
    }

    fn path(&mut self) -> Result<Vec<Step>, Expected> {
        // JSONPath and jq begin with these.
        if !self.take("$.") {
            self.take(".");
        }
        let mut path = Vec::new();
        loop {
            if self.take("[") {
                let (digits, rest) = self.rest.split_once(']').ok_or("an index and `]`")?;
                path.push(Step::Index(digits.trim().parse().map_err(|_| "an index")?));
                self.rest = rest;
            } else if path.is_empty() || self.take(".") {
                path.push(Step::Name(self.word(".:").ok_or("the name of a field")?));
            } else {
                return Ok(path);
            }
        }
    }

    fn operand(&mut self) -> Result<Operand, Expected> {
        self.rest = self.rest.trim_start();
        let is_quoted = self.rest.starts_with(['"', '\'']);
        let text = self.word("").ok_or("a value")?;
        Ok(Operand { number: text.parse().ok().filter(|_| !is_quoted), text, is_quoted })
    }

    /// A quoted string, or the text up to a space, a reserved character or one of `ends`.
    fn word(&mut self, ends: &str) -> Option<String> {
        let (word, rest) = if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            (strings.next()?.ok()?, &self.rest[strings.byte_offset()..])
        } else if let Some(quoted) = self.rest.strip_prefix('\'') {
            quoted.split_once('\'').map(|(word, rest)| (word.to_owned(), rest))?
        } else {
            let is_end =
                |it: char| it.is_whitespace() || RESERVED.contains(it) || ends.contains(it);
            let word = self.rest.split(is_end).next().filter(|it| !it.is_empty())?;
            (word.to_owned(), &self.rest[word.len()..])
        };
        self.rest = rest;
        Some(word)
    }

    /// Skips spaces, and then `token` if it is next.
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }
}
