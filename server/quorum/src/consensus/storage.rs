//! Presents the log to the consensus library.

use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::types::LeaderEpoch;
use raft::eraftpb::{Entry, EntryType, Snapshot};
use raft::{GetEntriesContext, RaftState, StorageError};

use crate::batch::Batch;
use crate::log::SharedLog;

/// Term 0 means "no entry" to the library, while epoch 0 is that of an empty log.
pub fn term_of(epoch: LeaderEpoch) -> u64 {
    u64::try_from(i64::from(epoch) + 1).unwrap_or(0)
}

pub fn epoch_of(term: u64) -> LeaderEpoch {
    LeaderEpoch::try_from(term).unwrap_or(LeaderEpoch::MAX) - 1
}

/// The library expects its own encoding in the data of a change of voters, so the batch is in the context there.
pub fn to_entry(index: u64, batch: &Batch) -> Entry {
    let mut entry = Entry { index, term: term_of(batch.epoch), ..Entry::default() };
    if batch.voters.is_some() {
        (entry.entry_type, entry.context) = (EntryType::EntryConfChangeV2, batch.bytes.clone());
    } else {
        entry.data = batch.bytes.clone();
    }
    entry
}

/// The batch of an entry. It is empty for the one that the library appends for a new leader.
pub const fn batch_bytes(entry: &Entry) -> &Bytes {
    match entry.entry_type {
        EntryType::EntryNormal => &entry.data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => &entry.context,
    }
}

pub struct LogStorage {
    log: SharedLog,
    initial: RaftState,
}

impl LogStorage {
    pub fn new(log: &SharedLog, initial: RaftState) -> Self {
        Self { log: Rc::clone(log), initial }
    }
}

impl raft::Storage for LogStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let log = self.log.borrow();
        if low <= log.start().index {
            return Err(StorageError::Compacted.into());
        }
        let (bytes_max, mut bytes) = (max_size.into().unwrap_or(u64::MAX), 0);
        let fitting = (low..high).zip(log.after(low - 1)).take_while(|(index, batch)| {
            bytes += batch.bytes.len() as u64;
            *index == low || bytes <= bytes_max
        });
        Ok(fitting.map(|(index, batch)| to_entry(index, batch)).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let log = self.log.borrow();
        match log.position(index) {
            Some(position) => Ok(term_of(position.epoch)),
            None if index < log.start().index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.log.borrow().start().index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.log.borrow().end().index)
    }

    /// Only names the snapshot. The node sends its bytes in parts.
    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let position = self.log.borrow().snapshot().map(|snapshot| snapshot.position);
        let position = position.ok_or(StorageError::SnapshotTemporarilyUnavailable)?;
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (position.index, term_of(position.epoch));
        Ok(snapshot)
    }
}
