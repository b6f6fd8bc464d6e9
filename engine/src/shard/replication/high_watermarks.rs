//! Keeps the high watermarks of replicated partitions across restarts.

use std::sync::Arc;

use millrace_formats::types::{Clock, Generation, LogId, Offset, TopicPartition};
use millrace_metadata::topics::PartitionImage;

use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::Partition;
use crate::shard::event::{CheckpointFile, Effect, Job};
use crate::shard::{PartitionState, Shard};

impl Shard {
    /// The high watermark with which a partition is opened.
    pub(in crate::shard) fn recovered_high_watermark(
        &self,
        id: TopicPartition,
        image: &PartitionImage,
        generation: Generation,
    ) -> Offset {
        if image.replicas.len() < 2 {
            return Offset::MAX;
        }
        let log = LogId { partition: id, generation };
        let recovered = || self.replication.high_watermarks.get(&log).copied();
        self.high_watermark_before_truncation(id).or_else(recovered).unwrap_or(0)
    }

    pub(in crate::shard) fn schedule_high_watermarks(&mut self, now: Clock) {
        if self.replication.is_watched && self.replication.next_checkpoint.is_none() {
            let interval_ms = self.settings.high_watermark_checkpoint_ms;
            self.replication.next_checkpoint = Some(now.monotonic.plus_ms(interval_ms));
        }
    }

    /// Writes the high watermarks. The first shard of a log directory also does without changes: otherwise a disk that fails while its
    /// partitions are idle would not be noticed, and others would count on these replicas.
    pub(in crate::shard) fn checkpoint_high_watermarks(
        &mut self,
        _: Clock,
        effects: &mut Vec<Effect>,
    ) {
        self.replication.next_checkpoint = None;
        if self.log_dirs.first_shard_beside(self.settings.shard) != self.settings.shard {
            return self.save_high_watermarks(effects);
        }
        let entries = self.replicated_offsets();
        self.write_high_watermarks(entries, effects);
    }

    /// Writes the high watermarks if they have changed.
    pub(in crate::shard) fn save_high_watermarks(&mut self, effects: &mut Vec<Effect>) {
        let entries = self.replicated_offsets();
        if self.replication.is_unsaved || entries != *self.replication.high_watermarks {
            self.write_high_watermarks(entries, effects);
        }
    }

    /// The high watermarks of partitions with several replicas.
    fn replicated_offsets(&self) -> LogOffsets {
        let mut entries = self.kept_for_other_shards(&self.replication.high_watermarks);
        for (id, state) in self.partitions.iter() {
            if let PartitionState::Open(partition) = state {
                entries
                    .extend(self.replicated_offset(partition).map(|it| (partition.log_id(), it)));
            } else {
                let known = self.replication.high_watermarks.range(LogId::generations_of(*id));
                entries.extend(known.map(|(log, offset)| (*log, *offset)));
            }
        }
        entries.extend(self.departures.high_watermarks());
        entries
    }

    /// The high watermark of a partition, if it has several replicas.
    pub(in crate::shard) fn replicated_offset<W>(
        &self,
        partition: &Partition<W>,
    ) -> Option<Offset> {
        let image = self.image.topics.partition(partition.id)?;
        (image.replicas.len() > 1).then(|| partition.offsets.high_watermark())
    }

    fn write_high_watermarks(&mut self, entries: LogOffsets, effects: &mut Vec<Effect>) {
        if self.is_offline {
            return;
        }
        self.replication.is_unsaved = false;
        self.replication.high_watermarks = Arc::new(entries.clone());
        let file = CheckpointFile::HighWatermarks;
        effects.push(Effect::Run(Job::WriteCheckpoint { file, entries, is_awaited: false }));
    }
}
