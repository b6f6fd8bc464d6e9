//! The state that follows from the records of one partition of `__remote_log_metadata`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use millrace_engine::types::{Offset, TopicPartition, Uuid};

use super::record::{Change, PartitionKey, UpdateRecord};
use super::{RemoteSegment, SegmentState, Segments};

/// How many ids of deleted segments are kept.
const DELETED_IDS_MAX: usize = 256;
/// The reference counts of a segment, and its entries in the list and in the index.
const SEGMENT_OVERHEAD_BYTES: usize = 72;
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
    /// The first offset of each segment, because updates have only the id.
    starts: BTreeMap<Uuid, Offset>,
    memory_bytes: usize,
}

impl Contents {
    pub fn new(stored: Stored) -> Self {
        let segments = || stored.partitions.values().flat_map(|it| it.iter());
        let lists = stored.partitions.values().map(|it| list_bytes(it.topic()));
        let memory_bytes = segments().map(|it| segment_bytes(it)).chain(lists).sum();
        let starts = segments().map(|it| (it.id, it.start)).collect();
        Self { stored, starts, memory_bytes }
    }

    pub fn segment_count(&self) -> usize {
        self.starts.len()
    }

    pub const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn segments(&self, partition: TopicPartition) -> Arc<Segments> {
        self.stored.partitions.get(&partition).cloned().unwrap_or_default()
    }

    pub fn get(&self, partition: TopicPartition, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.stored.partitions.get(&partition)?.get(*self.starts.get(&id)?, id)
    }

    /// Drops the partitions without segments that `exists` does not know.
    pub fn prune(&mut self, exists: impl Fn(TopicPartition) -> bool) {
        let is_gone =
            |id: &TopicPartition, it: &mut Arc<Segments>| it.iter().len() == 0 && !exists(*id);
        for (_, segments) in self.stored.partitions.extract_if(.., is_gone) {
            self.memory_bytes -= list_bytes(segments.topic());
        }
    }

    /// States only advance, so duplicates and late records have no effect.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Add(key, segment) => self.add(&key, segment),
            Change::Update(record, state) => self.update(&record, state).unwrap_or_default(),
        }
    }

    fn add(&mut self, key: &PartitionKey, segment: RemoteSegment) {
        if self.starts.contains_key(&segment.id) || self.stored.deleted_ids.contains(&segment.id) {
            return;
        }
        let segments = self.stored.partitions.entry(key.id()).or_insert_with(|| {
            self.memory_bytes += list_bytes(&key.topic);
            Arc::new(Segments::new(&key.topic, []))
        });
        self.memory_bytes += segment_bytes(&segment);
        self.starts.insert(segment.id, segment.start);
        Arc::make_mut(segments).insert(segment);
    }

    fn update(&mut self, record: &UpdateRecord, state: SegmentState) -> Option<()> {
        let (id, start) = (record.key.id, *self.starts.get(&record.key.id)?);
        let segments = Arc::make_mut(self.stored.partitions.get_mut(&record.key.partition.id())?);
        let segment = segments.get_mut(start, id).filter(|it| it.state < state)?;
        let deleted_end = segment.is_finished().then_some(segment.end);
        self.memory_bytes -= segment_bytes(segment);
        if state == SegmentState::DeleteFinished {
            segments.remove(start, id);
            self.starts.remove(&id);
            self.stored.deleted_ids.truncate(DELETED_IDS_MAX - 1);
            self.stored.deleted_ids.push_front(id);
        } else {
            (segment.state, segment.changed_ms) = (state, record.event_timestamp);
            if let Some(data) = record.plugin_data.as_deref() {
                segment.plugin_data = Some(data.into());
            }
            self.memory_bytes += segment_bytes(segment);
        }
        segments.deleted_end = segments.deleted_end.max(deleted_end);
        Some(())
    }
}

fn segment_bytes(segment: &RemoteSegment) -> usize {
    let plugin_data = segment.plugin_data.as_deref().map_or(0, <[u8]>::len);
    SEGMENT_OVERHEAD_BYTES + size_of_val(segment) + size_of_val(&*segment.epochs) + plugin_data
}

const fn list_bytes(topic: &str) -> usize {
    PARTITION_OVERHEAD_BYTES + topic.len()
}
