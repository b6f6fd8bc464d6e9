//! Conditions on the fields of JSON, such as `customer.id = 42 and total > 9.5`.
//!
//! Each condition reads the document once and builds no tree, because a tree can take many times the memory of its text.

use std::cmp::Ordering;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

mod syntax;
#[cfg(test)]
mod tests;

/// Conditions that must all hold.
pub struct JsonFilter(Vec<Condition>);

struct Condition {
    path: Vec<Step>,
    /// Without one, the field only has to exist.
    comparison: Option<(Operator, Operand)>,
}

enum Step {
    Name(String),
    Index(usize),
}

#[derive(Clone, Copy)]
enum Operator {
    Ordered(fn(Ordering) -> bool),
    Differs,
    Contains,
}

struct Operand {
    text: String,
    /// A quoted operand equals only strings.
    is_quoted: bool,
    number: Option<Number>,
}

/// What a path leads to.
enum Field<'a> {
    Text(&'a str),
    Number(Number),
    Keyword(&'static str),
    Object,
}

impl JsonFilter {
    /// Bytes that are not JSON match no filter.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        let json = match bytes {
            // The schema id of Confluent's wire format, or a byte order mark.
            [0, _, _, _, _, json @ ..] | [0xef, 0xbb, 0xbf, json @ ..] | json => json,
        };
        self.0.iter().all(|condition| {
            let mut parser = serde_json::Deserializer::from_slice(json);
            let walk = Walk { path: &condition.path, condition };
            walk.deserialize(&mut parser).unwrap_or(false) && parser.end().is_ok()
        })
    }
}

impl Condition {
    fn holds_for(&self, field: &Field<'_>) -> bool {
        self.comparison.as_ref().is_none_or(|(operator, operand)| match operator {
            Operator::Ordered(accepts) => field.compare(operand).is_some_and(accepts),
            Operator::Differs => field.compare(operand) != Some(Ordering::Equal),
            Operator::Contains => matches!(field, Field::Text(it) if it.contains(&operand.text)),
        })
    }
}

impl Field<'_> {
    fn compare(&self, operand: &Operand) -> Option<Ordering> {
        match (self, &operand.number) {
            (Self::Text(text), _) if *text == operand.text => Some(Ordering::Equal),
            (Self::Text(text), None) => Some((*text).cmp(&operand.text)),
            // Many producers write ids and amounts as strings. Ids that are too long for a number must not pass for equal.
            (Self::Text(text), Some(number)) => compare_numbers(&text.parse().ok()?, number)
                .filter(|order| order.is_ne() || text.len() <= f64::DIGITS as usize),
            (Self::Number(own), Some(number)) => compare_numbers(own, number),
            (Self::Keyword(word), _) if !operand.is_quoted && *word == operand.text => {
                Some(Ordering::Equal)
            }
            _ => None,
        }
    }
}

/// Exact for integers of 64 bits, which floating point would round.
fn compare_numbers(left: &Number, right: &Number) -> Option<Ordering> {
    match left.as_i128().zip(right.as_i128()) {
        Some((left, right)) => Some(left.cmp(&right)),
        None => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

/// Reads one value, and returns whether the rest of the path leads to a field that meets the condition.
#[derive(Clone, Copy)]
struct Walk<'a> {
    path: &'a [Step],
    condition: &'a Condition,
}

impl Walk<'_> {
    fn ends_at(self, field: &Field<'_>) -> bool {
        self.path.is_empty() && self.condition.holds_for(field)
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<bool, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(self.ends_at(&Field::Keyword("null")))
    }

    fn visit_bool<E>(self, value: bool) -> Result<bool, E> {
        Ok(self.ends_at(&Field::Keyword(if value { "true" } else { "false" })))
    }

    fn visit_i64<E>(self, value: i64) -> Result<bool, E> {
        Ok(self.ends_at(&Field::Number(value.into())))
    }

    fn visit_u64<E>(self, value: u64) -> Result<bool, E> {
        Ok(self.ends_at(&Field::Number(value.into())))
    }

    fn visit_f64<E>(self, value: f64) -> Result<bool, E> {
        Ok(Number::from_f64(value).is_some_and(|it| self.ends_at(&Field::Number(it))))
    }

    fn visit_str<E>(self, value: &str) -> Result<bool, E> {
        Ok(self.ends_at(&Field::Text(value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        let mut is_found = self.path.is_empty() && self.condition.comparison.is_none();
        for position in 0_usize.. {
            let item = match self.path {
                [Step::Index(index), path @ ..] if *index == position => {
                    items.next_element_seed(Self { path, ..self })?
                }
                [Step::Index(_), ..] => items.next_element::<IgnoredAny>()?.map(|_| false),
                _ => items.next_element_seed(self)?,
            };
            let Some(matches) = item else { break };
            is_found |= matches;
        }
        Ok(is_found)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<bool, A::Error> {
        let mut is_found = self.ends_at(&Field::Object);
        while let Some(key) = fields.next_key::<String>()? {
            is_found |= match self.path {
                [Step::Name(name), path @ ..] if *name == key => {
                    fields.next_value_seed(Self { path, ..self })?
                }
                _ => fields.next_value::<IgnoredAny>().map(|_| false)?,
            };
        }
        Ok(is_found)
    }
}
