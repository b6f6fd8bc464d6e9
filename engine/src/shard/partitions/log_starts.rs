//! Log start offsets that differ from the base offset of their first segment, so that only a checkpoint file can restore them.

use std::collections::BTreeSet;

use millrace_formats::types::{LogId, Offset, TopicPartition};

use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::Partition;
use crate::shard::event::{CheckpointFile, Effect, Job};

/// The log start offsets of a shard's partitions.
#[derive(Debug)]
pub(in crate::shard) struct LogStarts {
    offsets: LogOffsets,
    /// The partitions whose offsets have changed since the last write began.
    unsaved: BTreeSet<TopicPartition>,
    /// Those that had changed before the running write. Empty if none is running.
    saving: BTreeSet<TopicPartition>,
}

impl LogStarts {
    pub fn new(offsets: LogOffsets) -> Self {
        Self { offsets, unsaved: BTreeSet::new(), saving: BTreeSet::new() }
    }

    pub fn offsets(&self) -> &LogOffsets {
        &self.offsets
    }

    /// The highest log start offset that is known of a partition, or 0.
    pub fn newest(&self, id: TopicPartition) -> Offset {
        self.offsets.range(LogId::generations_of(id)).map(|(_, start)| *start).max().unwrap_or(0)
    }

    pub fn set(&mut self, log: LogId, start: Offset) {
        if self.offsets.insert(log, start) != Some(start) {
            self.unsaved.insert(log.partition);
        }
    }

    /// A log has a new generation. `start` is none if it is the base offset of the first segment.
    pub fn replace(&mut self, log: LogId, start: Option<Offset>) {
        self.forget(log.partition);
        self.offsets.extend(start.map(|start| (log, start)));
        self.unsaved.insert(log.partition);
    }

    /// Notes where a log starts that has been opened. In a new generation, only `partition.metadata` has said so.
    pub fn opened<W>(&mut self, partition: &Partition<W>) {
        let (log, start) = (partition.log_id(), partition.offsets.log_start());
        if start > partition.first_segment() && self.offsets.get(&log) < Some(&start) {
            self.replace(log, Some(start));
        }
    }

    /// Forgets the offsets of a partition, of whichever generation.
    pub fn forget(&mut self, id: TopicPartition) {
        self.offsets.extract_if(LogId::generations_of(id), |_, _| true).for_each(drop);
    }

    /// The same, and removes them from the file.
    pub fn remove(&mut self, id: TopicPartition) {
        if self.offsets.range(LogId::generations_of(id)).next().is_some() {
            self.forget(id);
            self.unsaved.insert(id);
        }
    }

    /// Whether a restart would find the offset of this partition.
    pub fn is_saved(&self, id: TopicPartition) -> bool {
        !self.unsaved.contains(&id) && !self.saving.contains(&id)
    }

    /// The same for all partitions.
    pub fn are_saved(&self) -> bool {
        self.unsaved.is_empty() && self.saving.is_empty()
    }

    /// Writes the offsets if any has changed, unless a write is running.
    pub fn save(&mut self, effects: &mut Vec<Effect>) {
        if !self.unsaved.is_empty() && self.saving.is_empty() {
            self.saving = std::mem::take(&mut self.unsaved);
            let (file, entries) = (CheckpointFile::LogStarts, self.offsets.clone());
            effects.push(Effect::Run(Job::WriteCheckpoint { file, entries, is_awaited: true }));
        }
    }

    /// The running write has succeeded. It waits while the disk is full, and any other failure takes the log directory offline.
    pub fn saved(&mut self) {
        self.saving.clear();
    }
}
