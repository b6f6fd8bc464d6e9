//! Decides whether a record matches a search, in time that is linear in its size.

use memchr::memmem::Finder;
use millrace_formats::record::records::Record;
use serde::Deserialize;

use super::json_filter::JsonFilter;
use crate::error::ApiError;

/// Where a search looks, and what its text means.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Place {
    #[default]
    Anywhere,
    Key,
    ExactKey,
    IntegerKey,
    JsonKey,
    Value,
    JsonValue,
    /// In a name or a value. `name=value` also finds exactly that header.
    Header,
}

pub(crate) enum Search<'a> {
    Anywhere(Finder<'a>),
    Key(Finder<'a>),
    ExactKey(&'a [u8]),
    IntegerKey(i64),
    JsonKey(JsonFilter),
    Value(Finder<'a>),
    JsonValue(JsonFilter),
    Header(Finder<'a>),
}

impl<'a> Search<'a> {
    pub(crate) fn new(text: &'a str, place: Place) -> Result<Self, ApiError> {
        let filter = || {
            JsonFilter::parse(text).map_err(|message| {
                ApiError::invalid(message)
                    .remedy("Write it like `customer.name = \"Jo Doe\" and total >= 10`.")
            })
        };
        Ok(match place {
            Place::Anywhere => Self::Anywhere(Finder::new(text)),
            Place::Key => Self::Key(Finder::new(text)),
            Place::ExactKey => Self::ExactKey(text.as_bytes()),
            Place::IntegerKey => Self::IntegerKey(text.trim().parse().map_err(|_| {
                ApiError::invalid("The key must be a signed integer of at most 64 bits.")
            })?),
            Place::JsonKey => Self::JsonKey(filter()?),
            Place::Value => Self::Value(Finder::new(text)),
            Place::JsonValue => Self::JsonValue(filter()?),
            Place::Header => Self::Header(Finder::new(text)),
        })
    }

    pub(super) fn matches(&self, record: &Record<'_>) -> bool {
        match self {
            Self::Anywhere(text) => {
                is_in(text, record.key) || is_in(text, record.value) || is_in_header(text, record)
            }
            Self::Key(text) => is_in(text, record.key),
            Self::ExactKey(key) => record.key == Some(key),
            Self::IntegerKey(key) => record.key.and_then(integer) == Some(*key),
            Self::JsonKey(filter) => record.key.is_some_and(|it| filter.matches(it)),
            Self::Value(text) => is_in(text, record.value),
            Self::JsonValue(filter) => record.value.is_some_and(|it| filter.matches(it)),
            Self::Header(text) => is_in_header(text, record),
        }
    }
}

fn is_in(text: &Finder<'_>, bytes: Option<&[u8]>) -> bool {
    bytes.is_some_and(|it| text.find(it).is_some())
}

fn is_in_header(text: &Finder<'_>, record: &Record<'_>) -> bool {
    record.headers.iter().any(|(name, value)| {
        let wanted = text.needle().strip_prefix(name).and_then(|rest| rest.strip_prefix(b"="));
        is_in(text, Some(name)) || is_in(text, value) || (wanted.is_some() && wanted == value)
    })
}

/// Reads what Kafka's serializers for `Short`, `Integer` and `Long` write.
fn integer(bytes: &[u8]) -> Option<i64> {
    match *bytes {
        [a, b] => Some(i16::from_be_bytes([a, b]).into()),
        [a, b, c, d] => Some(i32::from_be_bytes([a, b, c, d]).into()),
        _ => bytes.try_into().ok().map(i64::from_be_bytes),
    }
}
