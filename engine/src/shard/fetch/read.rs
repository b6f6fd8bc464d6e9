//! Reads. Records in memory are returned at once; others are read from segment files by a job.

use bytes::Bytes;
use millrace_base::Few;
use millrace_base::limits::{BLOCK_BYTES, CHUNK_BYTES, READ_BYTES_MAX};
use millrace_formats::record::batches::whole_batches;
use millrace_formats::types::{Nanos, Offset, TopicPartition};

use super::log_state::Audience;
use crate::log::tail::is_copied;
use crate::log::transaction_index::{AbortedTransaction, sort_by_marker};
use crate::partition::Partition;
use crate::partition::append::Clock;
use crate::partition::epochs::EpochEnd;
use crate::partition::find::{DiskRead, Found};
use crate::partition::offsets::LogOffsets;
use crate::shard::call::{Isolation, Read, ReadError, ReadItem, ReadPart, Reader, ReplyTo};
use crate::shard::event::{DiskRecords, Effect, Job, StorageError};
use crate::shard::pending::CallItem;
use crate::shard::tiering::RemoteRead;
use crate::shard::{PartitionState, Shard};

/// A call may read so many partitions from disk, however few bytes it asks for.
const DISK_READS_MIN: usize = 64;

/// An item of a read whose records are being read from disk.
#[derive(Debug)]
pub struct PendingDiskRead {
    slot: usize,
    item: ReadItem,
    first_batch_bytes_max: usize,
    isolation: Isolation,
    /// The result without its records.
    part: ReadPart,
    /// The aborted transactions of open segments. These may be sealed before the read ends.
    aborted: Vec<AbortedTransaction>,
}

/// The result of reading one partition, or how to read it from disk.
enum ItemRead {
    Done(ReadPart),
    Disk(ReadPart, DiskRead),
}

impl Shard {
    pub(in crate::shard) fn on_read(
        &mut self,
        now: Clock,
        reply: ReplyTo<Read>,
        read: Read,
        effects: &mut Vec<Effect>,
    ) {
        let Read { mut items, bytes_max, mut first_batch_bytes_max, isolation, reader } = read;
        let audience = match reader {
            Reader::Consumer { .. } => Audience::Consumers,
            Reader::Follower(_) => Audience::Followers,
        };
        let call = self.reads.next();
        let mut bytes_left = bytes_max;
        let mut disk_reads = Vec::new();
        let mut results = Few::with_capacity(items.len());
        for (slot, item) in items.iter_mut().enumerate() {
            let is_held_back = item.bytes_max == 0 && audience == Audience::Followers;
            item.bytes_max = item.bytes_max.min(bytes_left);
            let referral = match &reader {
                Reader::Consumer { rack: None } => Ok(None),
                Reader::Consumer { rack: Some(rack) } => Ok(self.refer_consumer(rack, item)),
                Reader::Follower(follower) => {
                    self.record_follower_fetch(now, *follower, item, effects).map(|()| None)
                }
            };
            let result = match referral {
                Ok(None) if is_held_back => self.read_item(item, 0, isolation),
                Ok(None) => self.read_item(item, first_batch_bytes_max, isolation),
                Ok(Some(part)) => Ok(ItemRead::Done(part)),
                Err(error) => Err(error),
            };
            self.note_read(now.monotonic, item.partition, &result);
            if matches!(result, Ok(_) | Err(ReadError::Opening)) {
                self.log_changes.read.push((item.partition, reply.caller.shard, audience));
            }
            match result {
                Ok(ItemRead::Done(mut part)) => {
                    if let Reader::Follower(follower) = &reader {
                        self.note_follower_read(now, follower.broker, item, &mut part);
                    }
                    bytes_left = bytes_left.saturating_sub(part.bytes);
                    if part.bytes > 0 {
                        first_batch_bytes_max = 0;
                    }
                    results.push(Some(Ok(part)));
                }
                Ok(ItemRead::Disk(part, plan)) => {
                    // It is not known yet how much the disk read returns, so the others get what it is sure to leave.
                    let rest = plan.to.saturating_sub(plan.from.map_or(0, |it| it.position.into()));
                    let rest = usize::try_from(rest).unwrap_or(usize::MAX);
                    // After a gap, it continues in the next segment.
                    let rest =
                        if plan.limit < part.visible_end(isolation) { usize::MAX } else { rest };
                    bytes_left = bytes_left.saturating_sub(plan.bytes_max.min(rest).max(1));
                    let place = CallItem { call, slot };
                    let aborted = self.start_disk_read(place, item.partition, plan, effects);
                    let item = item.clone();
                    disk_reads.push(PendingDiskRead {
                        slot,
                        item,
                        first_batch_bytes_max,
                        isolation,
                        part,
                        aborted,
                    });
                    first_batch_bytes_max = 0;
                    // A read of a few bytes still needs a job and a block.
                    if disk_reads.len() >= (bytes_max / BLOCK_BYTES).max(DISK_READS_MIN) {
                        bytes_left = 0;
                    }
                    results.push(None);
                }
                Err(error) => results.push(Some(Err(error))),
            }
        }
        if let Some((reply, parts)) = self.reads.add(reply, disk_reads, results) {
            effects.push(reply.with(parts));
        }
    }

    /// Reads for a consumer that has the view of the log, between two iterations. `None` if that needs the disk, or fails.
    pub(crate) fn read_from_memory(
        &mut self,
        now: Nanos,
        item: &ReadItem,
        needs_one: bool,
        isolation: Isolation,
    ) -> Option<ReadPart> {
        let result = self.read_item(item, usize::from(needs_one), isolation);
        self.note_read(now, item.partition, &result);
        let Ok(ItemRead::Done(part)) = result else { return None };
        Some(part)
    }

    fn note_read(&mut self, now: Nanos, id: TopicPartition, result: &Result<ItemRead, ReadError>) {
        if let Some(PartitionState::Open(partition)) = self.partitions.get_mut_unnoticed(&id) {
            partition.last_read = Some(now);
            match result {
                Ok(ItemRead::Done(part)) if part.bytes > 0 => {
                    partition.last_cache_hit = Some(now);
                    partition.work.read(now, part.bytes);
                }
                Ok(ItemRead::Disk(_, plan)) => {
                    partition.work.read(now, plan.bytes_max.min(READ_BYTES_MAX.get()));
                }
                _ => {}
            }
        }
    }

    fn read_item(
        &self,
        item: &ReadItem,
        first_batch_bytes_max: usize,
        isolation: Isolation,
    ) -> Result<ItemRead, ReadError> {
        let partition = self
            .partition(item.partition)
            .ok_or_else(|| self.unavailable_reason(item.partition))?;
        partition.check_reader(item.leader_epoch, isolation)?;
        // Any other answer would make consumers reset their position, and followers remove the records that are lost here.
        if partition.unrecoverable_tail.is_some() && item.offset >= partition.offsets.log_end() {
            return Err(ReadError::Corrupt);
        }
        if partition.awaits_remote_end() && item.offset > partition.offsets.log_end() {
            return Err(ReadError::Storage);
        }
        let mut part = ReadPart {
            diverging: partition.diverging(item.last_fetched_epoch, item.offset),
            is_in_older_segment: item.offset < partition.active().base_offset,
            end_position: partition.log_position(partition.visible_end(isolation)),
            ..ReadPart::empty(item.offset, &partition.offsets)
        };
        match part.diverging {
            // The reader has records of an epoch that this log has never had.
            Some(EpochEnd::UNKNOWN) => {
                return Err(ReadError::OutOfRange {
                    log_start_offset: part.log_start_offset,
                    log_end_offset: part.log_end_offset,
                });
            }
            Some(_) => return Ok(ItemRead::Done(part)),
            None => {}
        }
        let found = partition.find(item.offset, item.bytes_max, first_batch_bytes_max, isolation);
        if matches!(found, Err(ReadError::MovedToRemote)) {
            part.remote = Some(Box::new(RemoteRead::of(partition)));
            return Ok(ItemRead::Done(part));
        }
        match found? {
            Found::Memory { records, next_offset } => {
                part.set_records(records, next_offset, CHUNK_BYTES.get());
                if isolation == Isolation::Committed {
                    part.set_aborted(&partition.recently_aborted(item.offset..next_offset));
                }
                Ok(ItemRead::Done(part))
            }
            Found::Disk(plan) => Ok(ItemRead::Disk(part, plan)),
            Found::End => Ok(ItemRead::Done(part)),
        }
    }

    /// Returns the aborted transactions that the job does not find.
    fn start_disk_read(
        &self,
        place: CallItem,
        id: TopicPartition,
        plan: DiskRead,
        effects: &mut Vec<Effect>,
    ) -> Vec<AbortedTransaction> {
        let partition = self.partition(id).expect("the read was planned by the partition");
        let dir = partition.dir.clone();
        let CallItem { call: read, slot } = place;
        effects.push(Effect::Run(Job::Read { read, slot, dir, plan }));
        match plan.lists_aborted {
            true => partition.recently_aborted(plan.offset..plan.limit),
            false => Vec::new(),
        }
    }

    pub(in crate::shard) fn on_read_done(
        &mut self,
        place: CallItem,
        result: Result<DiskRecords, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(disk_reads) = self.reads.context_mut(place.call) else { return };
        let Some(at) = disk_reads.iter().position(|read| read.slot == place.slot) else { return };
        let mut read = disk_reads.swap_remove(at);
        let is_deleted = |log: &Partition<_>| {
            let offset = read.item.offset;
            offset < log.offsets.log_start() || (log.tier.is_on() && offset < log.local_start())
        };
        if result.is_err() && self.partition(read.item.partition).is_some_and(is_deleted) {
            // On a full disk or with a short `file.delete.delay.ms`, retention does not wait for readers.
            return self.continue_read(place, read, effects);
        }
        let result = match result {
            Ok(DiskRecords { slices, next_offset, .. })
                if slices.is_empty()
                    && next_offset > read.item.offset
                    && next_offset < read.part.visible_end(read.isolation) =>
            {
                // The reader's last epoch may end in the gap, which is no divergence.
                (read.item.offset, read.item.last_fetched_epoch) = (next_offset, -1);
                return self.continue_read(place, read, effects);
            }
            Ok(DiskRecords { next_offset, .. })
                if read
                    .aborted
                    .iter()
                    .any(|it| it.is_placeholder() && it.first_offset < next_offset) =>
            {
                Err(ReadError::Corrupt)
            }
            Ok(DiskRecords { mut slices, next_offset, unread_bytes, mut aborted }) => {
                for slice in
                    slices.iter_mut().filter(|it| is_copied(it.len(), READ_BYTES_MAX.get()))
                {
                    *slice = Bytes::copy_from_slice(slice);
                }
                read.part.is_from_disk = true;
                read.part.unread_bytes =
                    if read.first_batch_bytes_max > 0 { unread_bytes } else { 0 };
                read.part.set_records(slices.into(), next_offset, READ_BYTES_MAX.get());
                aborted.append(&mut read.aborted);
                sort_by_marker(&mut aborted);
                read.part.set_aborted(&aborted);
                Ok(read.part)
            }
            Err(error) => Err(self.on_read_error(&error, effects)),
        };
        self.complete_read(place, result, effects);
    }

    /// Plans a read again, because compaction or retention has removed its records from the segment.
    fn continue_read(&mut self, place: CallItem, read: PendingDiskRead, effects: &mut Vec<Effect>) {
        let PendingDiskRead { item, first_batch_bytes_max, isolation, .. } = read;
        match self.read_item(&item, first_batch_bytes_max, isolation) {
            Ok(ItemRead::Done(part)) => self.complete_read(place, Ok(part), effects),
            Ok(ItemRead::Disk(part, plan)) => {
                let aborted = self.start_disk_read(place, item.partition, plan, effects);
                if let Some(disk_reads) = self.reads.context_mut(place.call) {
                    let slot = place.slot;
                    disk_reads.push(PendingDiskRead {
                        slot,
                        item,
                        first_batch_bytes_max,
                        isolation,
                        part,
                        aborted,
                    });
                }
            }
            Err(error) => self.complete_read(place, Err(error), effects),
        }
    }

    fn complete_read(
        &mut self,
        place: CallItem,
        result: Result<ReadPart, ReadError>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some((reply, _, parts)) = self.reads.complete_item(place, result) {
            effects.push(reply.with(parts));
        }
    }

    /// Handles a failed read, and returns the error for the caller. Corruption was logged when it was found.
    pub(super) fn on_read_error(
        &mut self,
        error: &StorageError,
        effects: &mut Vec<Effect>,
    ) -> ReadError {
        if error.is_corruption {
            tracing::debug!(%error, "a read found corrupt records");
            return ReadError::Corrupt;
        }
        tracing::error!(%error, "cannot read from a segment file");
        self.hand_over_unreadable(error, effects);
        ReadError::Storage
    }

    /// Takes the log directory offline if its disk cannot read and other brokers can lead all of its partitions. Otherwise it stays
    /// online: a single unreadable block does not prevent other reads, nor appends.
    pub(in crate::shard) fn hand_over_unreadable(
        &mut self,
        error: &StorageError,
        effects: &mut Vec<Effect>,
    ) {
        if error.is_read_error && self.others_have_log_dir() {
            self.on_failure(error, effects);
        }
    }

    /// Whether other brokers have in-sync replicas of all partitions in this log directory.
    fn others_have_log_dir(&self) -> bool {
        let node_id = self.settings.node_id;
        let log_dir = self.log_dirs.index_for_shard(self.settings.shard);
        let all = self.image.topics.iter_by_id().flat_map(|topic| &topic.partitions);
        let mut own = all
            .filter(|partition| partition.replicas.contains(&node_id))
            .filter(|partition| self.log_dirs.index_for_partition(partition) == Some(log_dir))
            .peekable();
        own.peek().is_some() && own.all(|partition| partition.is_in_sync_elsewhere(node_id))
    }

    /// Why a partition is not open.
    pub(in crate::shard) fn unavailable_reason(&self, id: TopicPartition) -> ReadError {
        match self.partitions.get(&id) {
            Some(PartitionState::Failed | PartitionState::Offline) => ReadError::Storage,
            Some(PartitionState::Opening(_)) => ReadError::Opening,
            Some(PartitionState::Open(_)) | None => ReadError::NotLeader,
        }
    }
}

impl ReadPart {
    /// A result without records.
    pub(in crate::shard) fn empty(next_offset: Offset, offsets: &LogOffsets) -> Self {
        Self {
            next_offset,
            high_watermark: offsets.high_watermark(),
            last_stable_offset: offsets.last_stable(),
            log_start_offset: offsets.log_start(),
            log_end_offset: offsets.log_end(),
            ..Self::default()
        }
    }

    /// Sets the records. Those that are not copies pin a memory block of `block_bytes`.
    fn set_records(&mut self, records: Few<Bytes>, next_offset: Offset, block_bytes: usize) {
        for len in records.iter().map(Bytes::len) {
            self.bytes += len;
            self.pinned_bytes +=
                if is_copied(len, block_bytes) { len } else { len.max(block_bytes) };
        }
        self.records = records;
        self.next_offset = next_offset;
    }

    /// Lists those of the transactions that begin before the end of the records.
    fn set_aborted(&mut self, aborted: &[AbortedTransaction]) {
        let begun = aborted.iter().filter(|entry| entry.first_offset < self.next_offset);
        self.aborted = begun.map(|entry| (entry.producer_id, entry.first_offset)).collect();
    }

    /// Removes the batches at the end that do not fit into `bytes_max`. `offset` is the one that was read from.
    pub fn truncate(&mut self, bytes_max: usize, offset: Offset) {
        let (bytes, next_offset) = whole_batches(&self.records, bytes_max);
        let mut left = bytes;
        for slice in self.records.iter_mut() {
            slice.truncate(left);
            left -= slice.len();
        }
        self.records.retain(|slice| !slice.is_empty());
        self.bytes = bytes;
        self.next_offset = next_offset.unwrap_or(offset);
        self.aborted.retain(|(_, first_offset)| *first_offset < self.next_offset);
        if bytes == 0 {
            self.pinned_bytes = 0;
        }
    }
}
