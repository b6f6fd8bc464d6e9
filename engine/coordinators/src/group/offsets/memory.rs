//! Adds and removes the entries of offsets, and keeps an estimate of their memory.

use std::collections::VecDeque;

use super::{Change, OffsetKey, OffsetState, OffsetStore};
use crate::group::memory::name_bytes;
use crate::group::transactional_offsets::commit_bytes;

/// The nodes of a tree are about half full.
const OFFSET_BYTES: usize = 2 * size_of::<OffsetState>();
/// The first node of a topic's tree, and its place in that of the group.
const TOPIC_BYTES: usize = 6 * OFFSET_BYTES;
/// An existing offset may always have this much metadata, because its length varies from commit to commit.
const FREE_METADATA_BYTES: usize = 256;
/// An existing offset may always be in this many open transactions.
const FREE_TRANSACTIONS: usize = 4;

impl OffsetState {
    /// Zero for an offset that does not exist.
    fn bytes(&self) -> usize {
        if self.committed.is_none() && self.pending.is_empty() {
            return 0;
        }
        OFFSET_BYTES + self.latest().map_or(0, |value| value.metadata.len())
    }
}

impl OffsetStore {
    pub(in crate::group) const fn bytes(&self) -> usize {
        self.bytes + self.transactional.bytes()
    }

    /// Changes the state of an offset. Its entry, and those of its topic and group, exist only while they have a value.
    pub(super) fn update(
        &mut self,
        (group_id, topic, partition): &OffsetKey,
        change: impl FnOnce(&mut OffsetState),
    ) {
        let topic_bytes = TOPIC_BYTES + name_bytes(topic);
        let topics = self.groups.entry(group_id.clone()).or_default();
        let partitions = topics.entry(topic.clone()).or_default();
        if partitions.is_empty() {
            self.bytes += topic_bytes;
        }
        let state = partitions.entry(*partition).or_default();
        self.bytes -= state.bytes();
        change(state);
        self.bytes += state.bytes();
        if state.pending.is_empty() {
            // Its buffer is larger than the rest of the offset.
            state.pending = VecDeque::new();
        }
        if state.bytes() == 0 {
            partitions.remove(partition);
        }
        if partitions.is_empty() {
            topics.remove(topic);
            self.bytes -= topic_bytes;
        }
        if topics.is_empty() {
            self.groups.remove(group_id);
        }
    }

    /// The memory that a commit has to ask for.
    pub(super) fn growth(&self, change: &Change, is_transactional: bool) -> usize {
        let Some((key, Some(value))) = &change.offset else { return 0 };
        if is_transactional && self.transactional.count(key) >= FREE_TRANSACTIONS {
            return commit_bytes(key, value);
        }
        match self.get(key).and_then(OffsetState::latest) {
            Some(old) => {
                value.metadata.len().saturating_sub(old.metadata.len().max(FREE_METADATA_BYTES))
            }
            None => OFFSET_BYTES + value.metadata.len(),
        }
    }
}
