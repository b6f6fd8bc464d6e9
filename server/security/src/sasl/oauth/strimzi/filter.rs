//! `oauth.custom.claim.check`: a filter in the dialect of Jayway's JsonPath, which differs from that of RFC 9535.
//!
//! Syntax that is not implemented here is refused. A comparison that is undefined for its operands rejects the token, even if negated.

use std::cmp::Ordering;

use serde_json::Value;

use super::path::{ClaimPath, quoted_text};
use crate::java_regex::{WholePattern, split_at_slash};

/// The deepest nesting of parentheses and negations.
const DEPTH_MAX: usize = 32;

#[derive(Debug, PartialEq)]
pub enum Filter {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Exists(ClaimPath),
    Matches(Operand, WholePattern),
    /// With an index into [`OPERATORS`].
    Compare(Operand, usize, Operand),
}

#[derive(Debug, PartialEq)]
pub enum Operand {
    Claim(ClaimPath),
    Literal(Value),
}

type Comparison = fn(&Value, &Value) -> Option<bool>;

/// No name comes after one with which it begins.
const OPERATORS: [(&str, Comparison); 12] = [
    ("==", |a, b| Some(equals(a, b))),
    ("!=", |a, b| Some(!equals(a, b))),
    ("<=", |a, b| Some(order(a, b).is_some_and(Ordering::is_le))),
    (">=", |a, b| Some(order(a, b).is_some_and(Ordering::is_ge))),
    ("<", |a, b| Some(order(a, b).is_some_and(Ordering::is_lt))),
    (">", |a, b| Some(order(a, b).is_some_and(Ordering::is_gt))),
    ("in ", is_in),
    ("nin ", |a, b| is_in(a, b).map(|found| !found)),
    ("contains ", |a, b| match (a, b) {
        (Value::String(text), Value::String(part)) => Some(text.contains(part)),
        _ => Some(is_in(b, a) == Some(true)),
    }),
    ("anyof ", |a, b| Some(count_common(a, b)? > 0)),
    ("noneof ", |a, b| Some(count_common(a, b)? == 0)),
    ("subsetof ", |a, b| Some(count_common(a, b)? == a.as_array()?.len())),
];

/// A text can equal a number. The left side decides whether they are compared as texts or as numbers.
fn equals(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::String(text), Value::Number(number)) => *text == number.to_string(),
        (Value::Number(_), Value::String(text)) => {
            text.parse().is_ok_and(|it| equals(a, &Value::Number(it)))
        }
        _ => order(a, b).map_or(a == b, Ordering::is_eq),
    }
}

fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::String(a), Value::String(b)) => Some(a.encode_utf16().cmp(b.encode_utf16())),
        (Value::Number(a), Value::Number(b)) => match a.as_i128().zip(b.as_i128()) {
            Some((a, b)) => Some(a.cmp(&b)),
            None => a.as_f64().partial_cmp(&b.as_f64()),
        },
        _ => None,
    }
}

fn is_in(item: &Value, list: &Value) -> Option<bool> {
    Some(list.as_array()?.iter().any(|other| equals(item, other)))
}

/// How many items of the first list are in the second.
fn count_common(items: &Value, list: &Value) -> Option<usize> {
    list.as_array()?;
    Some(items.as_array()?.iter().filter(|item| is_in(item, list) == Some(true)).count())
}

impl Operand {
    /// Jayway fails at a list that contains a list or an object.
    fn value<'a>(&'a self, claims: &'a Value) -> Option<&'a Value> {
        let value = match self {
            Self::Claim(path) => path.find(claims).unwrap_or(&Value::Null),
            Self::Literal(value) => value,
        };
        let mut items = value.as_array().into_iter().flatten();
        items.all(|item| !item.is_array() && !item.is_object()).then_some(value)
    }
}

impl Filter {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parser = Parser(text);
        let filter = parser.any(0).filter(|_| parser.0.trim().is_empty());
        filter.ok_or_else(|| {
            format!("oauth.custom.claim.check is invalid, or not supported, at {:?} (docs/operate/oauth.md#strimzis-classes)", parser.0)
        })
    }

    pub fn accepts(&self, claims: &Value) -> bool {
        self.evaluate(claims) == Some(true)
    }

    fn evaluate(&self, claims: &Value) -> Option<bool> {
        let first_unless = |filters: &[Self], usual| {
            let mut results = filters.iter().map(|filter| filter.evaluate(claims));
            results.find(|result| *result != Some(usual)).unwrap_or(Some(usual))
        };
        match self {
            Self::Any(filters) => first_unless(filters, false),
            Self::All(filters) => first_unless(filters, true),
            Self::Not(filter) => filter.evaluate(claims).map(|result| !result),
            Self::Exists(path) if path.has_index() => path.find(claims).map(|_| true),
            Self::Exists(path) => Some(path.find(claims).is_some()),
            Self::Compare(a, operator, b) => {
                OPERATORS[*operator].1(a.value(claims)?, b.value(claims)?)
            }
            Self::Matches(operand, pattern) => {
                let value = operand.value(claims)?;
                let mut items =
                    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter();
                items.try_fold(false, |found, item| {
                    Some(found || pattern.matches(&scalar_text(item)).ok()?)
                })
            }
        }
    }
}

/// The text of a string, a number or a boolean. That of other values is empty.
pub fn scalar_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Number(_) | Value::Bool(_) => value.to_string(),
        _ => String::new(),
    }
}

/// Has the text that is left.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn take(&mut self, word: &str) -> bool {
        self.0 = self.0.trim_start();
        let found = self
            .0
            .split_at_checked(word.len())
            .filter(|(start, _)| start.eq_ignore_ascii_case(word));
        found.inspect(|(_, rest)| self.0 = rest).is_some()
    }

    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn any(&mut self, depth: usize) -> Option<Filter> {
        self.list("||", |it| it.list("&&", |it| it.condition(depth + 1)).map(Filter::All))
            .map(Filter::Any)
    }

    fn condition(&mut self, depth: usize) -> Option<Filter> {
        (depth < DEPTH_MAX).then_some(())?;
        if self.take("!") {
            let negated = if self.take("@") {
                Filter::Exists(self.path()?)
            } else {
                self.condition(depth + 1)?
            };
            return Some(Filter::Not(Box::new(negated)));
        }
        if self.take("(") {
            return self.any(depth).filter(|_| self.take(")"));
        }
        let left = self.operand()?;
        if self.take("=~") {
            return Some(Filter::Matches(left, self.pattern()?));
        }
        match (OPERATORS.iter().position(|(name, _)| self.take(name)), left) {
            (Some(operator), left) => Some(Filter::Compare(left, operator, self.operand()?)),
            (None, Operand::Claim(path)) => Some(Filter::Exists(path)),
            (None, Operand::Literal(_)) => None,
        }
    }

    fn path(&mut self) -> Option<ClaimPath> {
        // For Jayway, any other character would belong to the name.
        let ends = |rest: &str| rest.chars().next().is_none_or(|next| " )<>=!".contains(next));
        let (path, rest) = ClaimPath::parse(self.0).filter(|(_, rest)| ends(rest))?;
        self.0 = rest;
        Some(path)
    }

    fn operand(&mut self) -> Option<Operand> {
        if self.take("@") {
            return self.path().map(Operand::Claim);
        }
        let literal = match self.take("[") {
            true => self.list(",", Self::scalar).filter(|_| self.take("]")).map(Value::Array),
            false => self.scalar(),
        };
        literal.map(Operand::Literal)
    }

    fn scalar(&mut self) -> Option<Value> {
        let text = self.0.trim_start();
        let (value, rest) =
            quoted_text(text).map(|(content, rest)| (content.into(), rest)).or_else(|| {
                let is_of_word = |it: &u8| it.is_ascii_alphanumeric() || b"-.".contains(it);
                let (word, rest) = text.split_at(text.bytes().take_while(is_of_word).count());
                Some((serde_json::from_str(word).ok()?, rest))
            })?;
        self.0 = rest;
        Some(value)
    }

    fn pattern(&mut self) -> Option<WholePattern> {
        let (pattern, rest) = split_at_slash(self.0.trim_start().strip_prefix('/')?)?;
        let (flags, rest) = rest.strip_prefix('i').map_or(("", rest), |rest| ("(?i)", rest));
        WholePattern::new(&format!("{flags}{pattern}")).ok().inspect(|_| self.0 = rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_that_strimzi_refuses_do_not_pass_by_a_negation_or_a_wider_pattern() {
        for (text, admitted, refused) in [
            ("'x' nin @.a", r#"["y"]"#, r#"[{"b": "x"}]"#),
            ("!(@.a contains 'x')", r#"["y"]"#, r#"[["x"]]"#),
            ("@.a =~ /k/i", r#""K""#, r#""\u212a""#),
            (r"@.a =~ /\p{Alpha}/", r#""K""#, r#""\u00e4""#),
            ("@.a =~ /x.*/", r#""xy""#, r#""x\r""#),
            ("!@.a[0] || @.a[0] == 1", "[1]", "[]"),
        ] {
            let filter = Filter::parse(text).unwrap();
            let accepts = |claim| filter.accepts(&format!(r#"{{"a": {claim}}}"#).parse().unwrap());
            assert!(accepts(admitted) && !accepts(refused), "{text}");
        }
    }

    #[test]
    fn syntax_that_is_not_implemented_is_refused() {
        let deep = "(".repeat(100_000);
        for text in [
            "",
            "'a'",
            "@.a[*] == 1",
            "@..a",
            "@.a.length() > 1",
            "$.a",
            "@.a size 1",
            "@.a === 1",
            "!@.a == 1",
            "@.a&&@.b",
            "@.a =~ /(/",
            "@.a =~ /a/x",
            r"@.a == '\u0041'",
            "(@.a",
            &deep,
        ] {
            assert!(Filter::parse(text).is_err(), "{text}");
        }
    }
}
