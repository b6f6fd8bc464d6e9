//! Where the next page begins. The browser keeps it, so the server has no state.

use std::fmt;

use millrace_formats::types::Uuid;

/// Stands for the end of a partition whose offsets are not known yet.
pub(super) const END: i64 = i64::MAX;

/// A position in each partition of a topic.
#[derive(Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(super) topic_id: Uuid,
    pub(crate) is_backward: bool,
    /// Partitions and their positions, in the order in which to read them.
    pub(super) positions: Vec<(i32, i64)>,
}

impl Cursor {
    /// Reads what `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(',');
        let topic_id = parts.next()?.parse().ok()?;
        let is_backward = parts.next()?.parse().ok()?;
        let mut positions = Vec::new();
        for part in parts {
            let (partition, position) = part.split_once(':')?;
            positions.push((partition.parse().ok()?, position.parse().ok().filter(|it| *it >= 0)?));
        }
        Some(Self { topic_id, is_backward, positions })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.topic_id, self.is_backward)?;
        self.positions.iter().try_for_each(|(partition, at)| write!(f, ",{partition}:{at}"))
    }
}
