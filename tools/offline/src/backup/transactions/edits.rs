//! Changes a copied log, and removes the files that describe its old content.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use millrace_coordinators::transaction::{Transaction, TransactionState, record};
use millrace_engine::log::file_names::{FileKind, LogFileName};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchOptions, BatchTooLarge, single_record};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};

use super::logs::Log;
use super::tails::Tail;
use crate::backup::output::Output;
use crate::markers::{abort_instead, join_batches};

/// The changes of one log.
#[derive(Default)]
pub(super) struct Edits {
    /// The segment and the position of each commit marker that becomes an abort marker.
    pub revoked: Vec<(Offset, u64)>,
    /// Batches of one record, which have no offset yet.
    appended: Vec<Result<Bytes, BatchTooLarge>>,
}

impl Edits {
    /// Appends the marker of an open transaction. It aborts, unless the coordinator has decided to commit.
    pub fn end_transaction(&mut self, producer_id: ProducerId, tail: &Tail, now_ms: TimestampMs) {
        let end = EndTransactionMarker {
            commit: tail.missing.is_some_and(|missing| missing.is_commit),
            coordinator_epoch: tail.coordinator_epoch.max(0),
        };
        self.appended.push(end_transaction_batch(producer_id, tail.epoch, now_ms, end));
    }

    /// Appends a state without a transaction, whose epoch is above the coordinator's and above `used`. `level` is that of
    /// `transaction.version`.
    pub fn fence(
        &mut self,
        id: &str,
        last: &Transaction,
        used: ProducerEpoch,
        level: i16,
        now_ms: TimestampMs,
    ) {
        let mut producer = last.next_producer();
        // After the highest epoch, the coordinator assigns a new producer id.
        producer.epoch = producer.epoch.max(used).saturating_add(1);
        let fenced = Transaction {
            producer,
            previous_producer_id: producer.id,
            next_producer_id: -1,
            last_epoch: -1,
            state: TransactionState::Empty,
            partitions: BTreeMap::new(),
            start_ms: -1,
            updated_ms: now_ms,
            ..last.clone()
        };
        let encoded = record::encode(id, Some(&fenced), level, now_ms);
        let (key, value) = (encoded.key.as_deref(), encoded.value.as_deref());
        self.appended.push(single_record(BatchOptions::default(), now_ms, key, value));
    }

    /// Appends a record without a key.
    pub fn append_value(&mut self, value: &[u8], now_ms: TimestampMs) {
        self.appended.push(single_record(BatchOptions::default(), now_ms, None, Some(value)));
    }

    /// The base offset of the first segment that changes.
    pub fn first_segment(&self, log: &Log) -> Option<Offset> {
        self.revoked.iter().map(|(segment, _)| *segment).chain(self.appends_to(log)).min()
    }

    fn appends_to(&self, log: &Log) -> Option<Offset> {
        log.bases().last().copied().filter(|_| !self.appended.is_empty())
    }

    pub fn apply(&self, log: &Log, output: &mut Output<'_>) -> io::Result<()> {
        let name = |base, kind| log.dir.join(&LogFileName::live(base, kind).to_string());
        let (bases, appends_to) = (log.bases(), self.appends_to(log));
        let mut positions: BTreeMap<_, _> =
            appends_to.map(|it| (it, Vec::new())).into_iter().collect();
        for (segment, position) in &self.revoked {
            positions.entry(*segment).or_default().push(*position);
        }
        let Some(first) = self.first_segment(log) else { return Ok(()) };
        // Recovery reads the log from the last snapshot that remains, and writes these files again.
        for &offset in log.files.producer_snapshots.iter().filter(|offset| **offset > first) {
            output.remove(&name(offset, FileKind::ProducerSnapshot))?;
        }
        for &base in bases.iter().filter(|base| **base >= first) {
            for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex] {
                output.remove(&name(base, kind))?;
            }
        }
        for (base, positions) in positions {
            output.edit(&name(base, FileKind::Log), |file| {
                positions.iter().try_for_each(|position| revoke(file, *position))?;
                if appends_to == Some(base) { self.append(file, log.end()) } else { Ok(()) }
            })?;
        }
        Ok(())
    }

    fn append(&self, file: &File, (first, epoch): (Offset, LeaderEpoch)) -> io::Result<()> {
        let bytes = join_batches(self.appended.iter().cloned(), first, epoch)?;
        file.write_all_at(&bytes, file.metadata()?.len())
    }
}

/// Replaces a commit marker by an abort marker, which has the same size.
fn revoke(file: &File, position: u64) -> io::Result<()> {
    let mut head = [0; HEADER_BYTES];
    file.read_exact_at(&mut head, position)?;
    let header = BatchHeader::parse(&head).map_err(io::Error::other)?;
    let mut old = vec![0; header.size_bytes()];
    file.read_exact_at(&mut old, position)?;
    file.write_all_at(&abort_instead(&header, &old)?, position)
}
