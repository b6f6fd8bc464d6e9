//! A shard that may commit through the write-ahead log of another one.

use std::collections::VecDeque;

use millrace_base::Few;
use millrace_base::inject_fault;
use millrace_base::limits::{
    PIPELINED_PART_BYTES_MAX, PIPELINED_PARTS_MAX, SHARED_WAL_RETRY_MS_MAX, SHARED_WAL_RETRY_MS_MIN,
};
use millrace_formats::types::{Nanos, Offset, ShardId, TopicPartition};

use super::{CommitMessage, Logged, Part, Reclaim};
use crate::shard::event::Effect;
use crate::wal::allocator::Wal;
use crate::wal::part::EntryPart;

/// Partitions, each with the offset up to which a write makes it durable.
pub(in crate::shard::commit) type LogEnds = Few<(TopicPartition, Offset)>;

/// What a guest knows about the log of its host.
#[derive(Debug)]
pub(in crate::shard::commit) struct Guest {
    host: ShardId,
    /// The parts that have no result yet, oldest first, with their bytes.
    sent: VecDeque<(LogEnds, u64)>,
    /// Until then, the guest uses its own log, because that of the host had no room.
    retry_at: Nanos,
    /// The length of that pause, which grows while the host has no room. Each change of the log ends a file.
    retry_ms: u64,
    /// The sequence of the last file of its own log that it has written to, or 0.
    own_sequence: u64,
    /// The sequence in the last result.
    host_sequence: u64,
    /// The sequence in the last result of durable parts.
    durable_sequence: Option<u64>,
    /// The oldest file that the host may keep for this guest.
    oldest_held: Option<u64>,
    reclaim: Reclaim,
    /// The number of results to await before the host is asked for an erasure, because these parts may have deleted records.
    erases_after: Option<usize>,
}

impl Guest {
    pub fn new(host: ShardId) -> Self {
        Self {
            host,
            sent: VecDeque::new(),
            retry_at: Nanos::default(),
            retry_ms: 0,
            own_sequence: 0,
            host_sequence: 0,
            durable_sequence: None,
            oldest_held: None,
            reclaim: Reclaim::default(),
            erases_after: None,
        }
    }

    pub fn tell_host(&self, message: CommitMessage, effects: &mut Vec<Effect>) {
        effects.push(Effect::Tell(self.host, message));
    }

    /// Whether the log of the host probably has room.
    pub fn is_welcome(&self, now: Nanos) -> bool {
        self.retry_at <= now
    }

    /// Whether a part has no result yet.
    pub fn is_waiting(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether another part may follow those that have no result. Otherwise it would miss the host's next entry. With many bytes on
    /// their way, appends wait instead, so that they can become large enough for a direct write.
    pub fn may_pipeline(&self) -> bool {
        self.sent.len() < PIPELINED_PARTS_MAX
            && self.sent.iter().map(|(_, bytes)| bytes).sum::<u64>()
                < PIPELINED_PART_BYTES_MAX.get()
    }

    pub fn send(
        &mut self,
        records: EntryPart,
        ends: LogEnds,
        bytes: u64,
        wal: &Wal,
        effects: &mut Vec<Effect>,
    ) {
        let after_sequence = if inject_fault!(UnorderedSharedWal) { 0 } else { self.own_sequence };
        let is_needed = |sequence: &u64| wal.oldest_pin().is_some_and(|pin| pin <= *sequence);
        let needed_file = self.durable_sequence.filter(is_needed);
        let part = Part { records, after_sequence, is_pipelined: self.is_waiting(), needed_file };
        self.sent.push_back((ends, bytes));
        self.tell_host(CommitMessage::Part(part), effects);
    }

    /// The guest writes to the file of its own log that has this sequence.
    pub fn note_own_entry(&mut self, sequence: u64) {
        self.own_sequence = sequence;
    }

    pub fn own_sequence(&self) -> u64 {
        self.own_sequence
    }

    /// Whether a part with records of this partition has no result yet.
    pub fn has_sent(&self, id: TopicPartition) -> bool {
        self.sent.iter().flat_map(|(ends, _)| ends).any(|(partition, _)| *partition == id)
    }

    /// Asks the host to erase all records that this guest has sent.
    pub fn request_erasure(&mut self, effects: &mut Vec<Effect>) {
        self.erases_after = Some(self.sent.len()).filter(|parts| *parts > 0);
        if self.durable_sequence.is_some() {
            self.tell_host(CommitMessage::Erase, effects);
        }
    }

    /// Takes the parts that have this result.
    pub fn on_logged(
        &mut self,
        now: Nanos,
        logged: Logged,
        wal: &mut Wal,
        effects: &mut Vec<Effect>,
    ) -> LogEnds {
        self.erases_after = self.erases_after.map(|parts| parts.saturating_sub(logged.parts));
        if self.erases_after.take_if(|parts| *parts == 0).is_some() {
            self.tell_host(CommitMessage::Erase, effects);
        }
        if logged.is_crowded && self.is_welcome(now) {
            let is_repeated = now.ms_since(self.retry_at) < SHARED_WAL_RETRY_MS_MAX.get();
            let doubled = if is_repeated { 2 * self.retry_ms } else { 0 };
            self.retry_ms =
                doubled.clamp(SHARED_WAL_RETRY_MS_MIN.get(), SHARED_WAL_RETRY_MS_MAX.get());
            self.retry_at = now.plus_ms(self.retry_ms);
        }
        if !inject_fault!(UnorderedSharedWal) {
            wal.continue_after(logged.sequence);
        }
        self.oldest_held.get_or_insert(logged.sequence);
        self.host_sequence = logged.sequence;
        if logged.is_durable {
            self.durable_sequence = Some(logged.sequence);
        }
        self.sent.drain(..logged.parts).flat_map(|(ends, _)| ends).collect()
    }

    /// A partition was closed, so results do not apply to it.
    pub fn remove_partition(&mut self, id: TopicPartition) {
        for (ends, _) in &mut self.sent {
            ends.retain(|(partition, _)| *partition != id);
        }
    }

    /// Tells the host if it may reuse more files, and returns whether it may.
    pub fn release(&mut self, wal: &Wal, effects: &mut Vec<Effect>) -> bool {
        let Some(held) = self.oldest_held else { return false };
        // Parts get their pins with their result, and are in no earlier file than the last one.
        let unpinned = (self.is_waiting() && !inject_fault!(ReleaseSharedWalEarly))
            .then_some(self.host_sequence);
        let pinned = wal.oldest_pin().filter(|sequence| *sequence <= self.host_sequence);
        let needed = pinned.or(unpinned);
        let has_advanced = needed.is_none_or(|needed| needed > held);
        if has_advanced {
            self.oldest_held = needed;
            self.tell_host(CommitMessage::Release(needed), effects);
        }
        has_advanced
    }

    pub fn on_reclaim(&mut self, reclaim: Reclaim) {
        self.reclaim = reclaim;
    }

    /// The partitions that the host wants to be flushed now.
    pub fn to_reclaim(&self, wal: &Wal) -> Vec<TopicPartition> {
        wal.pinned_up_to(self.reclaim.sequence, self.reclaim.flushes)
    }

    /// Whether the host urgently needs a file that this guest pins.
    pub fn is_reclaim_urgent(&self, wal: &Wal) -> bool {
        self.reclaim.is_urgent && self.pins_wanted_file(wal)
    }

    /// Whether this guest pins a file that the host has asked for.
    pub fn pins_wanted_file(&self, wal: &Wal) -> bool {
        wal.oldest_pin().is_some_and(|pin| pin <= self.reclaim.sequence)
    }
}
