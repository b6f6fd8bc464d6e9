//! Finds text in a record, in time that is linear in its size.

use memchr::memmem::Finder;
use millrace_formats::record::records::Record;
use serde::Deserialize;

/// Where the text has to be.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Place {
    #[default]
    Anywhere,
    Key,
    ExactKey,
    Value,
    /// In a name or a value. `name=value` also finds exactly that header.
    Header,
}

pub(crate) struct Search<'a> {
    finder: Finder<'a>,
    place: Place,
}

impl<'a> Search<'a> {
    pub(crate) fn new(text: &'a str, place: Place) -> Self {
        Self { finder: Finder::new(text), place }
    }

    pub(super) fn matches(&self, record: &Record<'_>) -> bool {
        let text = self.finder.needle();
        let is_in = |bytes: Option<&[u8]>| bytes.is_some_and(|it| self.finder.find(it).is_some());
        let is_in_header = || {
            record.headers.iter().any(|(name, value)| {
                let wanted = text.strip_prefix(name).and_then(|rest| rest.strip_prefix(b"="));
                is_in(Some(name)) || is_in(value) || (wanted.is_some() && wanted == value)
            })
        };
        match self.place {
            Place::Anywhere => is_in(record.key) || is_in(record.value) || is_in_header(),
            Place::Key => is_in(record.key),
            Place::ExactKey => record.key == Some(text),
            Place::Value => is_in(record.value),
            Place::Header => is_in_header(),
        }
    }
}
