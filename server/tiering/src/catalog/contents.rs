//! The state that follows from the records of one partition of `__remote_log_metadata`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use millrace_formats::types::{Offset, TopicPartition, Uuid};

use super::record::{Change, PartitionKey, UpdateRecord};
use super::{RemoteSegment, SegmentState, Segments};

/// How many ids of deleted segments are kept.
const DELETED_IDS_MAX: usize = 256;
/// An empty list of segments, and its entry.
const PARTITION_OVERHEAD_BYTES: usize = 384;

/// What a snapshot stores. Clones share the segments.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    /// The offset of the next record to apply.
    pub next: Offset,
    /// The base offset and the checksum of the last batch, which tell whether a new leader has the same log.
    pub last_batch: Option<(Offset, u32)>,
    pub partitions: BTreeMap<TopicPartition, Arc<Segments>>,
    /// A duplicate of their first records must not bring these segments back.
    pub deleted_ids: VecDeque<Uuid>,
}

#[derive(Debug, Default)]
pub struct Contents {
    pub stored: Stored,
    segment_count: usize,
    memory_bytes: usize,
}

impl Contents {
    pub fn new(stored: Stored) -> Self {
        let lists = || stored.partitions.values();
        Self {
            segment_count: lists().map(|it| it.count()).sum(),
            memory_bytes: lists().map(|it| list_bytes(it)).sum(),
            stored,
        }
    }

    pub const fn segment_count(&self) -> usize {
        self.segment_count
    }

    pub const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn segments(&self, partition: TopicPartition) -> Arc<Segments> {
        self.stored.partitions.get(&partition).cloned().unwrap_or_default()
    }

    pub fn get(&self, partition: TopicPartition, id: Uuid) -> Option<RemoteSegment> {
        self.stored.partitions.get(&partition)?.by_id(id)
    }

    /// Drops the partitions without segments that `exists` does not know.
    pub fn prune(&mut self, exists: impl Fn(TopicPartition) -> bool) {
        let is_gone = |id: &TopicPartition, it: &mut Arc<Segments>| it.count() == 0 && !exists(*id);
        for (_, segments) in self.stored.partitions.extract_if(.., is_gone) {
            self.memory_bytes -= list_bytes(&segments);
        }
    }

    /// States only advance, so duplicates and late records have no effect.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Add(key, segment) => self.add(&key, segment),
            Change::Update(record, state) => self.update(&record, state),
        }
    }

    fn add(&mut self, key: &PartitionKey, segment: RemoteSegment) {
        if self.stored.deleted_ids.contains(&segment.id) {
            return;
        }
        let known = self.stored.partitions.entry(key.id()).or_insert_with(|| {
            let empty = Segments::new(&key.topic, []);
            self.memory_bytes += list_bytes(&empty);
            Arc::new(empty)
        });
        if known.get(segment.start, segment.id).is_none() {
            self.change(key.id(), |segments| segments.put(segment));
        }
    }

    fn update(&mut self, record: &UpdateRecord, state: SegmentState) {
        let (partition, id) = (record.key.partition.id(), record.key.id);
        let Some(old) = self.get(partition, id).filter(|it| it.state < state) else { return };
        if state == SegmentState::DeleteFinished {
            self.stored.deleted_ids.truncate(DELETED_IDS_MAX - 1);
            self.stored.deleted_ids.push_front(id);
        }
        self.change(partition, |segments| {
            segments.deleted_end = segments.deleted_end.max(old.is_finished().then_some(old.end));
            if state == SegmentState::DeleteFinished {
                return segments.remove(old.start, id);
            }
            let plugin_data = record.plugin_data.as_deref().map(Box::from).or(old.plugin_data);
            let changed_ms = record.event_timestamp;
            segments.put(RemoteSegment { state, changed_ms, plugin_data, ..old });
        });
    }

    fn change(&mut self, partition: TopicPartition, edit: impl FnOnce(&mut Segments)) {
        let Some(segments) = self.stored.partitions.get_mut(&partition) else { return };
        self.segment_count -= segments.count();
        self.memory_bytes -= list_bytes(segments);
        edit(Arc::make_mut(segments));
        self.segment_count += segments.count();
        self.memory_bytes += list_bytes(segments);
    }
}

fn list_bytes(segments: &Segments) -> usize {
    PARTITION_OVERHEAD_BYTES + segments.memory_bytes()
}
