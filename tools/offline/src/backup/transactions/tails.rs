//! What transactional producers have written at the ends of the logs, and which decision of their coordinator each marker belongs to.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use millrace_coordinators::transaction::{EPOCH_PER_TRANSACTION, Transaction, TransactionState};
use millrace_engine::partition::producer_snapshot::has_transactions;
use millrace_engine::partition::producers::ProducerStates;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{Offset, ProducerEpoch, ProducerId, TimestampMs};

use super::logs::{Log, Logs, Name};
use crate::backup::manifest::FileName;

/// By producer, and by the index of the log.
#[derive(Default)]
pub(super) struct Tails(BTreeMap<ProducerId, BTreeMap<usize, Tail>>);

/// One producer in one log.
#[derive(Default)]
pub(super) struct Tail {
    /// Its epoch at the end of the log.
    pub epoch: ProducerEpoch,
    pub coordinator_epoch: i32,
    /// Whether its last records have no marker.
    pub is_open: bool,
    /// The markers that no decision has been found for yet. They begin with the last one before the recovery point.
    markers: VecDeque<Marker>,
    /// The first decision whose marker is beyond the end of the log.
    pub missing: Option<MissingMarker>,
    /// Whether any of those is a commit.
    pub lacks_commit: bool,
    /// Whether it has a commit that cannot be matched, because the clock was set back.
    pub has_doubtful_commit: bool,
}

struct Marker {
    epoch: ProducerEpoch,
    timestamp: TimestampMs,
    /// Whether its records have a lower epoch. Then no other transaction has a marker with this one.
    has_raised_epoch: bool,
    /// None unless it commits records, and may be newer than the backup.
    commit: Option<Commit>,
}

/// The place of a commit marker.
#[derive(Clone, Copy)]
pub(super) struct Commit {
    pub segment: Offset,
    pub position: u64,
    /// Whether the transaction begins before the last segment, so that compaction may have seen it.
    pub has_sealed_records: bool,
}

#[derive(Clone, Copy)]
pub(super) struct MissingMarker {
    pub is_commit: bool,
    /// Whether the coordinator has completed the transaction, and so will not write the marker.
    is_complete: bool,
}

/// The record with which a coordinator has completed a transaction.
#[derive(Clone, Copy)]
pub(super) struct Completion {
    pub timestamp: TimestampMs,
    /// Whether it is known to be older than the backup. Then all logs have the marker, or have had it.
    pub is_before_backup: bool,
}

impl Tails {
    /// Also returns the logs that have transactions and are corrupt. `is_plain` says which are known to have no transactional batch.
    pub fn read(
        logs: &mut Logs,
        is_plain: impl Fn(&FileName) -> bool,
        is_mirrored: impl Fn(&str) -> bool,
    ) -> io::Result<(Self, BTreeSet<usize>)> {
        let (mut tails, mut corrupt) = (Self::default(), BTreeSet::new());
        for (index, log) in logs.all.iter_mut().enumerate() {
            let Some(&last) = log.bases().last() else { continue };
            let snapshot = log.snapshot(last)?.unwrap_or_default();
            if is_mirrored(&log.name.0) || (is_plain(&log.dir) && !has_transactions(&snapshot)) {
                continue;
            }
            // The marker before an open transaction tells which decisions are not about that transaction.
            let open = snapshot.iter().filter_map(|entry| entry.transaction_first_offset);
            let (found, is_intact) = read_log(log, open.fold(log.recovery_point, Ord::min))?;
            for (producer_id, tail) in found {
                if is_intact {
                    tails.0.entry(producer_id).or_default().insert(index, tail);
                } else {
                    corrupt.insert(index);
                }
            }
        }
        Ok((tails, corrupt))
    }

    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, usize, &Tail)> {
        self.0.iter().flat_map(|(id, tails)| tails.iter().map(|(log, tail)| (*id, *log, tail)))
    }

    pub fn of(&self, producer_id: ProducerId) -> impl Iterator<Item = (usize, &Tail)> {
        self.0.get(&producer_id).into_iter().flatten().map(|(log, tail)| (*log, tail))
    }

    /// Matches the next decision of a producer with its marker in one of its logs. A marker is written between the start of its
    /// transaction and its completion, and the markers of a producer are in the order of the decisions.
    pub fn match_decision(&mut self, log: usize, decided: &Transaction, end: Option<Completion>) {
        let is_before_backup = end.is_some_and(|end| end.is_before_backup);
        let (producer_id, epoch) = (decided.producer.id, decided.producer.epoch);
        if is_before_backup && !self.0.get(&producer_id).is_some_and(|it| it.contains_key(&log)) {
            return;
        }
        let absent = || Tail { epoch: -1, ..Tail::default() };
        let tail = self.0.entry(producer_id).or_default().entry(log).or_insert_with(absent);
        tail.drop_markers(|it| (it.epoch, it.timestamp) < (epoch, decided.start_ms));
        let has_own_epoch = decided.transaction_version >= EPOCH_PER_TRANSACTION;
        if let Some(next) = tail.markers.front() {
            if next.epoch == epoch && end.is_none_or(|end| next.timestamp <= end.timestamp) {
                tail.markers.pop_front();
            }
        } else if !is_before_backup
            && (tail.epoch < epoch || (tail.epoch == epoch && !has_own_epoch))
        {
            let is_commit = decided.state == TransactionState::PrepareCommit;
            tail.missing.get_or_insert(MissingMarker { is_commit, is_complete: end.is_some() });
            tail.lacks_commit |= is_commit;
        }
    }

    /// Accepts the markers of the transactions that a producer had completed when its coordinator had this epoch, at this time.
    pub fn accept_until(&mut self, producer_id: ProducerId, until: (ProducerEpoch, TimestampMs)) {
        for tail in self.0.get_mut(&producer_id).into_iter().flat_map(BTreeMap::values_mut) {
            tail.drop_markers(|it| {
                (it.epoch, it.timestamp) <= until || (it.epoch == until.0 && it.has_raised_epoch)
            });
        }
    }

    /// Accepts the remaining markers of an epoch, because their timestamps prove nothing.
    pub fn accept_with_doubt(&mut self, producer_id: ProducerId, epoch: ProducerEpoch) {
        for tail in self.0.get_mut(&producer_id).into_iter().flat_map(BTreeMap::values_mut) {
            tail.has_doubtful_commit =
                tail.markers.iter().any(|it| it.epoch <= epoch && it.commit.is_some());
            tail.drop_markers(|it| it.epoch <= epoch);
        }
    }

    /// Accepts the markers up to a time of the producers that no coordinator has. Their transactional ids have expired or have a new
    /// producer id.
    pub fn accept_unknown(&mut self, is_known: impl Fn(ProducerId) -> bool, until: TimestampMs) {
        for (_, tails) in self.0.iter_mut().filter(|(id, _)| !is_known(**id)) {
            tails.values_mut().for_each(|tail| tail.drop_markers(|it| it.timestamp <= until));
        }
    }
}

impl Tail {
    /// The commits that no coordinator has decided, each with its timestamp.
    pub fn unmatched_commits(&self) -> impl Iterator<Item = (Commit, TimestampMs)> {
        self.markers.iter().filter_map(|marker| Some((marker.commit?, marker.timestamp)))
    }

    /// Whether a coordinator with this state knows all transactions in the partition, and would end the open one correctly.
    pub fn agrees_with(&self, state: &Transaction, partition: &Name) -> bool {
        let is_known = match self.missing {
            Some(missing) => !missing.is_complete,
            None => state.state == TransactionState::Ongoing && state.contains(partition),
        };
        (is_known || !self.is_open) && self.unmatched_commits().next().is_none()
    }

    fn drop_markers(&mut self, is_dropped: impl Fn(&Marker) -> bool) {
        while self.markers.front().is_some_and(&is_dropped) {
            self.markers.pop_front();
        }
    }
}

/// Reads a log from the last producer snapshot at or before an offset. Also returns whether that part of it is intact.
fn read_log(log: &mut Log, from: Offset) -> io::Result<(BTreeMap<ProducerId, Tail>, bool)> {
    let (bases, recovery_point) = (log.bases(), log.recovery_point);
    let (mut producers, mut first) = (ProducerStates::default(), 0);
    for (index, base) in bases.iter().enumerate().rev().filter(|(at, it)| **it <= from || *at == 0)
    {
        if let Some(snapshot) = log.snapshot(*base)? {
            producers.load(&snapshot);
            first = index;
            break;
        }
    }
    let mut tails = BTreeMap::<ProducerId, Tail>::new();
    for (id, producer) in producers.iter() {
        if producer.coordinator_epoch() >= 0 && producer.transaction_first_offset().is_none() {
            let (epoch, timestamp) = (producer.epoch(), producer.last_timestamp());
            let marker = Marker { epoch, timestamp, has_raised_epoch: false, commit: None };
            tails.entry(id).or_default().markers.push_back(marker);
        }
    }
    let (mut is_intact, last) = (true, bases.last().copied().unwrap_or_default());
    for &segment in &bases[first..] {
        // Compaction may have removed a marker.
        if producers.has_open_transactions()
            && let Some(snapshot) = log.snapshot(segment)?
        {
            producers.retain_open_transactions(&snapshot);
        }
        is_intact &= log.scan(segment, |batch| {
            let header = batch.header;
            let end = EndTransactionMarker::from_batch(header, batch.bytes);
            let before = end.and_then(|_| producers.get(header.producer_id)).map(|it| it.epoch());
            let ended = producers.replay(header, end);
            if end.is_none() {
                return;
            }
            let markers = &mut tails.entry(header.producer_id).or_default().markers;
            let is_recent = header.base_offset >= recovery_point;
            if !is_recent {
                markers.clear();
            }
            markers.push_back(Marker {
                epoch: header.producer_epoch,
                timestamp: header.max_timestamp,
                has_raised_epoch: before.is_some_and(|epoch| epoch < header.producer_epoch),
                commit: ended.filter(|ended| is_recent && !ended.aborted).map(|ended| Commit {
                    segment,
                    position: batch.position,
                    has_sealed_records: ended.first_offset < last,
                }),
            });
        })?;
    }
    for (id, producer) in producers.iter() {
        let is_open = producer.transaction_first_offset().is_some();
        if is_open || tails.contains_key(&id) {
            let tail = tails.entry(id).or_default();
            (tail.epoch, tail.is_open) = (producer.epoch(), is_open);
            tail.coordinator_epoch = producer.coordinator_epoch();
        }
    }
    Ok((tails, is_intact))
}
