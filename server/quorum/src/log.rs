//! The part of the metadata log that is in memory: the newest snapshot, and the batches since shortly before it.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::Bytes;
use millrace_base::limits::METADATA_RETAINED_BYTES;
use millrace_formats::types::{LeaderEpoch, Offset};
use millrace_metadata::snapshot::SnapshotId;

use crate::batch::Batch;
use crate::voters::Voters;

/// The node writes the log, and the consensus library reads it.
pub type SharedLog = Rc<RefCell<Log>>;

/// A place between two batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The number of the batch before it in the consensus protocol.
    pub index: u64,
    /// The offset of the next record.
    pub offset: Offset,
    /// The epoch of the batch before it.
    pub epoch: LeaderEpoch,
}

impl Position {
    /// The log of a node that has joined a quorum and waits for its first snapshot.
    pub const NONE: Self = Self { index: 0, offset: 0, epoch: -1 };
    /// The start of a new cluster's log.
    pub const START: Self = Self { index: 1, offset: 0, epoch: 0 };

    pub const fn after(self, batch: &Batch) -> Self {
        Self { index: self.index + 1, offset: batch.next_offset, epoch: batch.epoch }
    }

    pub const fn is_continued_by(self, batch: &Batch) -> bool {
        batch.offset == self.offset && batch.epoch >= self.epoch
    }

    pub const fn snapshot_id(self) -> SnapshotId {
        SnapshotId { end_offset: self.offset, epoch: self.epoch }
    }

    /// The end of a snapshot whose index no other node depends on.
    pub const fn of_snapshot(id: SnapshotId) -> Self {
        Self { index: Self::START.index, offset: id.end_offset, epoch: id.epoch }
    }
}

/// A snapshot in Kafka's format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedSnapshot {
    pub position: Position,
    pub bytes: Bytes,
}

/// How a reader's log relates to this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuation {
    /// It is a prefix, which ends with the batch of this index.
    After(u64),
    /// It has other records. Their last common epoch may be this one, which ends here.
    Diverging { epoch: LeaderEpoch, end_offset: Offset },
    /// It ends before the start.
    Snapshot,
}

#[derive(Debug)]
pub struct Log {
    start: Position,
    batches: VecDeque<Batch>,
    snapshot: Option<EncodedSnapshot>,
}

impl Log {
    pub const fn new(start: Position) -> Self {
        Self { start, batches: VecDeque::new(), snapshot: None }
    }

    pub const fn after_snapshot(snapshot: EncodedSnapshot) -> Self {
        Self { start: snapshot.position, batches: VecDeque::new(), snapshot: Some(snapshot) }
    }

    pub const fn start(&self) -> Position {
        self.start
    }

    pub fn end(&self) -> Position {
        self.position(self.start.index + self.batches.len() as u64).unwrap_or(self.start)
    }

    pub const fn snapshot(&self) -> Option<&EncodedSnapshot> {
        self.snapshot.as_ref()
    }

    pub fn get(&self, index: u64) -> Option<&Batch> {
        self.batches.get(usize::try_from(index.checked_sub(self.start.index + 1)?).ok()?)
    }

    /// The position after the batch with this index.
    pub fn position(&self, index: u64) -> Option<Position> {
        if index == self.start.index {
            return Some(self.start);
        }
        self.get(index).map(|batch| Position {
            index,
            offset: batch.next_offset,
            epoch: batch.epoch,
        })
    }

    /// The last position that satisfies a condition which holds for a prefix of the batches, or the start.
    pub fn last_position(&self, is_within: impl Fn(&Batch) -> bool) -> Position {
        let count = self.batches.partition_point(is_within) as u64;
        self.position(self.start.index + count).unwrap_or(self.start)
    }

    /// The batches after the one with this index.
    pub fn after(&self, index: u64) -> impl DoubleEndedIterator<Item = &Batch> + ExactSizeIterator {
        let skipped = usize::try_from(index.saturating_sub(self.start.index)).unwrap_or(usize::MAX);
        self.batches.range(skipped.min(self.batches.len())..)
    }

    /// The changes of the voters after the batch with this index, newest first, with their indexes.
    pub fn voter_changes(&self, index: u64) -> impl Iterator<Item = (u64, &Voters)> {
        let first = index.max(self.start.index) + 1;
        let numbered = self.after(index).enumerate().rev();
        numbered.filter_map(move |(at, batch)| Some((first + at as u64, batch.voters.as_ref()?)))
    }

    pub fn append(&mut self, batch: Batch) {
        assert!(self.end().is_continued_by(&batch), "the log has no gaps");
        self.batches.push_back(batch);
    }

    /// Removes the batches after the one with this index.
    pub fn truncate(&mut self, index: u64) {
        let kept = index.saturating_sub(self.start.index);
        self.batches.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
    }

    /// Takes a snapshot of a prefix of this log, and drops most of that prefix.
    pub fn compact(&mut self, snapshot: EncodedSnapshot) {
        let covered = self.batches.len() - self.after(snapshot.position.index).len();
        let mut bytes: usize = self.batches.range(..covered).map(|batch| batch.bytes.len()).sum();
        while bytes > METADATA_RETAINED_BYTES.get()
            && let Some(batch) = self.batches.pop_front()
        {
            bytes -= batch.bytes.len();
            self.start = self.start.after(&batch);
        }
        self.snapshot = Some(snapshot);
    }

    /// Compares the end of a reader's log with this log up to `limit`, by the rules of KRaft.
    pub fn locate(&self, offset: Offset, epoch: LeaderEpoch, limit: Position) -> Continuation {
        let start = self.start;
        if offset == 0 && start.offset == 0 {
            return Continuation::After(start.index);
        }
        let is_before = offset < start.offset || (offset == start.offset && epoch != start.epoch);
        if start.offset > 0 && (is_before || epoch < start.epoch) {
            return Continuation::Snapshot;
        }
        let known = self.last_position(|it| it.epoch <= epoch && it.next_offset <= limit.offset);
        let reached = self.last_position(|it| it.next_offset <= offset.min(known.offset));
        match reached.offset == offset && known.epoch == epoch {
            true => Continuation::After(reached.index),
            false => Continuation::Diverging { epoch: known.epoch, end_offset: reached.offset },
        }
    }
}
