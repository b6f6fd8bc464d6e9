//! The one place from which committed metadata reaches the shards.
//!
//! ```text
//!  embedded controller ──(durable)──▶ publisher ──▶ every shard applies the delta
//!                                         ▲
//!  observer of a quorum ──(committed)─────┘
//! ```
//!
//! The updates of a single node come from its [controller](super::controller), which has folded the records of its own calls. Those of
//! a broker in a cluster come from its [observer](super::observer). Nothing behind the publisher can tell the two apart.

use std::collections::VecDeque;

use millrace_formats::types::Offset;

use super::delta::MetadataUpdate;
use super::image::Provenance;

/// Sends committed updates to the shards in log order, one at a time.
///
/// An update is complete only when every shard has begun to remove the directories of deleted partitions.
/// The next update has to wait, because it may create a topic with the name of a deleted one. For
/// the same reason, an update that deletes a topic and creates another with its name is split.
#[derive(Debug, Default)]
pub struct MetadataPublisher {
    committed: VecDeque<MetadataUpdate>,
    last_committed: Option<Provenance>,
    /// The last offset of the update that the shards are applying.
    applying: Option<Offset>,
    has_published: bool,
    /// Set while replicas move between shards, which need the same metadata for that.
    is_held: bool,
}

impl MetadataPublisher {
    /// Adds an update whose records are committed. Updates are committed in log order.
    pub fn commit(&mut self, update: MetadataUpdate) {
        // The first update deletes nothing from the empty image of the shards.
        let previous = self.last_committed.replace(update.image.provenance);
        match previous.and_then(|previous| update.split_recreated_topics(previous)) {
            Some((first, second)) => self.committed.extend([first, second]),
            None => self.committed.push_back(update),
        }
    }

    /// The update to send to every shard now; `None` while they apply the previous one.
    pub fn next_update(&mut self) -> Option<MetadataUpdate> {
        if self.applying.is_some() || self.is_held {
            return None;
        }
        let update = self.committed.pop_front()?;
        self.applying = Some(update.image.provenance.offset);
        if std::mem::replace(&mut self.has_published, true) {
            return Some(update);
        }
        // The shards start with an empty image, while the source has loaded the log before its
        // first update.
        Some(MetadataUpdate::initial(update.image))
    }

    /// Holds further updates back, or ends that.
    pub const fn set_held(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Whether all shards have the same metadata.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        self.applying.is_none()
    }

    /// Every shard has applied the last update. Returns the offset up to which they know the log.
    pub fn on_applied(&mut self) -> Option<Offset> {
        self.applying.take()
    }
}
