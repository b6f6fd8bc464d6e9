//! The steps of a clean shutdown, and the offsets that the next start needs.

use std::sync::Arc;

use super::housekeeping::NamedOffset;
use crate::log::offset_checkpoint::LogOffsets;
use crate::partition::Partition;
use crate::shard::commit::flush::flush_and_trim;
use crate::shard::event::{Effect, Job};
use crate::shard::{PartitionState, PendingAppend, Shard};

impl Shard {
    /// Writes all partitions to their segment files, for a clean shutdown.
    pub fn flush_all(&mut self, effects: &mut Vec<Effect>) {
        for (id, slot) in self.partitions.iter_mut() {
            let PartitionState::Open(partition) = slot else { continue };
            if !self.is_offline && partition.can_write() && partition.needs_flush_or_trim() {
                effects.push(flush_and_trim(*id, partition));
            }
        }
    }

    /// Completes the indexes and snapshots of all partitions, for a clean shutdown. All records are in segment
    /// files by then.
    pub fn seal_all(&mut self, effects: &mut Vec<Effect>) {
        self.save_high_watermarks(effects);
        for slot in self.partitions.values_mut() {
            let PartitionState::Open(partition) = slot else { continue };
            // The file may have corrupt data after its known end, which must not be truncated.
            let is_known = partition.unrecoverable_tail.is_none();
            if !self.is_offline && is_known && !partition.needs_flush_or_trim() {
                let (dir, seal) = (partition.dir.clone(), partition.seal_active());
                effects.push(Effect::Run(Job::Seal { dir, seal }));
            }
        }
    }

    /// Whether a commit or an append has to finish before the shard can stop. Records that a full disk blocks do
    /// not count, as their appends have been rejected.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let is_moving = self.commits.dirty().any(|id| !self.full_disk.blocks(id));
        let has_waiting = self.commits.has_queued() || self.replication.is_waiting();
        let is_dirty = !self.is_offline && (is_moving || has_waiting);
        self.commits.is_running() || is_dirty
    }

    /// Whether all records are in segment files, and these files contain nothing else, so that the next start needs no recovery.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        !self.is_offline
            && self.directory_removals.quarantining().is_empty()
            && self.partitions.values().all(|slot| match slot {
                PartitionState::Open(partition) => !partition.needs_flush_or_trim(),
                PartitionState::Opening(_) | PartitionState::Failed => false,
                PartitionState::Offline => true,
            })
    }

    /// The end offsets of all partitions, which become the recovery points after a clean shutdown.
    #[must_use]
    pub fn log_end_offsets(&self) -> Vec<NamedOffset> {
        let open = self.partitions.keys().filter_map(|id| {
            let partition = self.partition(*id)?;
            let end = partition.unrecoverable_tail.unwrap_or(partition.offsets.log_end());
            Some((Arc::clone(&partition.topic), partition.log_id(), end))
        });
        open.collect()
    }

    /// The high watermarks of all partitions.
    #[must_use]
    pub fn high_watermarks(&self) -> Vec<NamedOffset> {
        let open = self.partitions.keys().filter_map(|id| self.partition(*id));
        let named = |partition: &Partition<PendingAppend>| {
            let high_watermark = partition.offsets.high_watermark();
            (Arc::clone(&partition.topic), partition.log_id(), high_watermark)
        };
        open.map(named).collect()
    }

    /// Log start offsets that differ from the base offset of the first segment.
    #[must_use]
    pub fn log_start_offsets(&self) -> Vec<NamedOffset> {
        self.named(self.log_starts.offsets())
    }

    /// For compacted logs, the offset up to which each is clean.
    #[must_use]
    pub fn clean_offsets(&self) -> Vec<NamedOffset> {
        self.named(self.cleaner.clean_offsets())
    }

    /// The offsets of the current generations of open logs, with their names.
    fn named(&self, offsets: &LogOffsets) -> Vec<NamedOffset> {
        let open = offsets.iter().filter_map(|(log, offset)| {
            let partition = self.partition(log.partition)?;
            let is_current = partition.log_id() == *log;
            is_current.then(|| (Arc::clone(&partition.topic), *log, *offset))
        });
        open.collect()
    }
}
