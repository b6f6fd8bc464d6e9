//! The states of a coordinator's share partitions, and the records that change them.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use millrace_base::limits::{SHARE_STATE_BATCHES_MAX, SHARE_STATE_BYTES};
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs, TopicId};

use super::batches::combine;
use super::call::StateError;
use super::record::{self, StateRecord, StateValue};
use crate::coordinator::CoordinatorRecord;
use crate::share::state::{ShareKey, StateBatch, StateSummary, StateUpdate, UNSET_START};

/// When and where the next record is appended.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogEnd {
    pub offset: Offset,
    pub now_ms: TimestampMs,
}

/// What a leader does with a state.
#[derive(Debug, Clone, Copy)]
pub(super) enum Access<'a> {
    /// With -1, it changes nothing.
    Read(LeaderEpoch),
    Write(&'a StateUpdate),
}

#[derive(Debug)]
struct Entry {
    value: StateValue,
    /// The state depends on no record before this offset.
    snapshot_offset: Offset,
    /// The records since the snapshot.
    updates: u32,
}

impl Entry {
    /// Its estimated memory.
    fn bytes(&self, key: &ShareKey) -> usize {
        SHARE_STATE_BYTES + key.group.len() + size_of_val(&*self.value.batches)
    }

    /// Returns the batches for its record. Updates can arrive in any order, so no field moves back.
    fn write(&mut self, update: &StateUpdate) -> Result<Vec<StateBatch>, StateError> {
        let StateValue { summary, batches, log_epoch, .. } = &mut self.value;
        let start_offset = summary.start_offset.max(update.start_offset);
        let changes = combine(&[], &update.batches, start_offset);
        let combined = combine(batches, &changes, start_offset);
        if combined.len().max(changes.len()) > SHARE_STATE_BATCHES_MAX.max(batches.len()) {
            return Err(StateError::Invalid("number of state batches"));
        }
        *batches = combined.into();
        summary.delivery_complete_count = match update.start_offset.cmp(&summary.start_offset) {
            Ordering::Less => summary.delivery_complete_count,
            Ordering::Equal => summary.delivery_complete_count.max(update.delivery_complete_count),
            Ordering::Greater => update.delivery_complete_count,
        };
        summary.start_offset = start_offset;
        // As in Kafka, only a read raises the epoch that fences leaders.
        *log_epoch = update.leader_epoch.max(*log_epoch);
        Ok(changes)
    }

    fn snapshot(&mut self, key: &ShareKey, end: LogEnd) -> CoordinatorRecord {
        self.value.snapshot_epoch = self.value.snapshot_epoch.wrapping_add(1);
        (self.snapshot_offset, self.updates) = (end.offset, 0);
        record::snapshot(key, &self.value, end.now_ms)
    }
}

#[derive(Debug, Default)]
pub(super) struct StateStore {
    entries: BTreeMap<ShareKey, Entry>,
    /// The sum of [`Entry::bytes`].
    bytes: usize,
}

impl StateStore {
    pub fn get(&self, key: &ShareKey) -> Option<&StateValue> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    pub fn summaries_after<'a>(
        &'a self,
        after: Option<&ShareKey>,
    ) -> impl Iterator<Item = (&'a ShareKey, StateSummary)> + use<'a> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range((start, Bound::Unbounded)).map(|(key, entry)| (key, entry.value.summary))
    }

    pub fn oldest_snapshot(&self) -> Option<Offset> {
        self.entries.values().map(|entry| entry.snapshot_offset).min()
    }

    /// Applies a record of the batch at `offset`.
    pub fn replay(&mut self, record: StateRecord, offset: Offset) {
        match record {
            StateRecord::Snapshot(key, value) => self.replace(key, value, offset),
            StateRecord::Update(key, update) => {
                // Pruning leaves updates without their snapshot. A later snapshot or a tombstone replaces them.
                let Some(entry) = self.entries.get_mut(&key) else {
                    return self.replace(key, update, offset);
                };
                self.bytes -= entry.bytes(&key);
                let StateValue { summary, batches, .. } = &mut entry.value;
                summary.leader_epoch = summary.leader_epoch.max(update.summary.leader_epoch);
                if update.summary.start_offset != UNSET_START {
                    summary.start_offset = update.summary.start_offset;
                }
                summary.delivery_complete_count = update.summary.delivery_complete_count;
                *batches = combine(batches, &update.batches, summary.start_offset).into();
                entry.value.log_epoch = update.log_epoch;
                entry.updates = entry.updates.saturating_add(1);
                self.bytes += entry.bytes(&key);
            }
            StateRecord::Removed(key) => self.forget(&key),
            StateRecord::Unknown => {}
        }
    }

    fn replace(&mut self, mut key: ShareKey, mut value: StateValue, snapshot_offset: Offset) {
        if let Some(old) = self.get(&key) {
            // Kafka's initializations store leader epoch 0, but earlier leaders stay fenced.
            value.summary.leader_epoch = value.summary.leader_epoch.max(old.summary.leader_epoch);
        }
        value.batches = combine(&[], &value.batches, value.summary.start_offset).into();
        // The keys of a group share its id.
        let neighbours =
            [self.entries.range(..&key).next_back(), self.entries.range(&key..).next()];
        if let Some((other, _)) =
            neighbours.into_iter().flatten().find(|it| it.0.group == key.group)
        {
            key.group = Arc::clone(&other.group);
        }
        let entry = Entry { value, snapshot_offset, updates: 0 };
        self.forget(&key);
        self.bytes += entry.bytes(&key);
        self.entries.insert(key, entry);
    }

    fn forget(&mut self, key: &ShareKey) {
        self.bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes(key));
    }

    pub fn initialize(
        &mut self,
        key: &ShareKey,
        state_epoch: i32,
        start_offset: Offset,
        end: LogEnd,
    ) -> CoordinatorRecord {
        let old = self.get(key);
        let value = StateValue {
            snapshot_epoch: old.map_or(0, |old| old.snapshot_epoch.wrapping_add(1)),
            summary: StateSummary {
                state_epoch,
                leader_epoch: old.map_or(0, |old| old.summary.leader_epoch),
                start_offset,
                delivery_complete_count: if start_offset == UNSET_START { -1 } else { 0 },
            },
            batches: Box::default(),
            log_epoch: -1,
        };
        let record = record::snapshot(key, &value, end.now_ms);
        self.replace(key.clone(), value, end.offset);
        record
    }

    /// Applies an access whose epochs have been checked.
    pub fn update(
        &mut self,
        key: &ShareKey,
        access: Access<'_>,
        updates_per_snapshot: u32,
        end: LogEnd,
    ) -> Result<CoordinatorRecord, StateError> {
        let entry = self.entries.get_mut(key).ok_or(StateError::Uninitialized)?;
        let before = entry.bytes(key);
        let changes = match access {
            Access::Write(update) => entry.write(update)?,
            Access::Read(epoch) => {
                let StateValue { summary, log_epoch, .. } = &mut entry.value;
                summary.leader_epoch = summary.leader_epoch.max(epoch);
                if *log_epoch < 0 {
                    *log_epoch = epoch;
                }
                Vec::new()
            }
        };
        self.bytes = self.bytes - before + entry.bytes(key);
        if entry.updates >= updates_per_snapshot {
            return Ok(entry.snapshot(key, end));
        }
        entry.updates += 1;
        Ok(record::update(key, &entry.value, &changes, end.now_ms))
    }

    pub fn remove(&mut self, key: &ShareKey, now_ms: TimestampMs) -> CoordinatorRecord {
        self.forget(key);
        record::tombstone(key, now_ms)
    }

    pub fn remove_topics(
        &mut self,
        is_deleted: impl Fn(TopicId) -> bool,
        now_ms: TimestampMs,
    ) -> Vec<CoordinatorRecord> {
        let removed = self.entries.extract_if(.., |key, _| is_deleted(key.partition.topic_id));
        let tombstones = removed.map(|(key, entry)| {
            self.bytes -= entry.bytes(&key);
            record::tombstone(&key, now_ms)
        });
        tombstones.collect()
    }

    /// Repeats up to `count_max` of the states whose snapshots are before an offset.
    pub fn renew_snapshots(
        &mut self,
        before: Offset,
        count_max: usize,
        end: LogEnd,
    ) -> Vec<CoordinatorRecord> {
        let cold = self.entries.iter_mut().filter(|(_, entry)| entry.snapshot_offset < before);
        cold.take(count_max).map(|(key, entry)| entry.snapshot(key, end)).collect()
    }
}
