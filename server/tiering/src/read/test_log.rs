//! A log whose segments are in a slow store, and a consumer of it.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::log::index::{IndexRules, SegmentIndex};
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::partition::epochs::{EpochStart, LeaderEpochs};
use millrace_engine::partition::producer_snapshot;
use millrace_engine::shard::call::{Isolation, ReadError, ReadItem, ReadPart};
use millrace_engine::shard::tiering::{LogVersion, RemoteRead};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs, TopicPartition, Uuid};
use millrace_store::format::{ChunkIndex, Indexes, ObjectKeys, compress_chunk};
use millrace_store::{Condition, Listed, Object, Pending, Store, Upload, Version};

use super::{FetchLimits, RemoteFetch};
use crate::catalog::RemoteSegment;
use crate::settings::TieringSettings;
use crate::test_host::{self, MemoryStore, TestHost};
use crate::test_log::{objects, producer};
use crate::{Host, Tiering};

pub const ID: TopicPartition = TopicPartition { topic_id: Uuid(700), partition: 0 };
pub const LATENCY_MS: u64 = 30;
pub const UNLIMITED: FetchLimits = FetchLimits { bytes: usize::MAX, pinned_bytes: usize::MAX };

/// Timestamps go up and down.
pub const fn timestamp(offset: Offset) -> TimestampMs {
    offset * 7_919 % 1_009
}

/// Transactional batches of two records each, with the even ones of these base offsets.
pub fn batches(
    offsets: impl IntoIterator<Item = Offset>,
    epoch: LeaderEpoch,
    value_bytes: usize,
) -> Vec<Bytes> {
    let batch = |base_offset| {
        let options = BatchOptions {
            base_offset,
            partition_leader_epoch: epoch,
            transactional: true,
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(options);
        for offset in [base_offset, base_offset + 1] {
            batch
                .push(timestamp(offset), None, Some(&vec![offset as u8; value_bytes]), &[])
                .unwrap();
        }
        batch.finish()
    };
    offsets.into_iter().filter(|offset| offset % 2 == 0).map(batch).collect()
}

#[derive(Default)]
pub struct Segment {
    pub offsets: Range<Offset>,
    pub batches: Vec<Bytes>,
    pub epoch: LeaderEpoch,
    pub index_interval: u32,
    pub compressed_chunk: Option<u32>,
    pub aborted: Vec<AbortedTransaction>,
    /// The first offset of a transaction that is open at the end.
    pub open_since: Option<Offset>,
}

impl Segment {
    pub fn new(offsets: Range<Offset>, epoch: LeaderEpoch) -> Self {
        Self { batches: batches(offsets.clone(), epoch, 200), offsets, epoch, ..Self::default() }
    }

    fn index(&self) -> SegmentIndex {
        let rules = IndexRules { interval_bytes: self.index_interval, file_bytes_max: 1 << 20 };
        let (mut index, mut position) = (SegmentIndex::new(self.offsets.start, rules), 0);
        for batch in &self.batches {
            index.append(&BatchHeader::parse(batch).unwrap(), position);
            position += batch.len() as u32;
        }
        index.seal();
        index
    }

    fn log_object(&self) -> (Vec<u8>, ChunkIndex) {
        let file = self.batches.concat();
        let size = file.len() as u64;
        let Some(chunk) = self.compressed_chunk else {
            return (file, ChunkIndex::plain(4_096, size));
        };
        let chunks =
            Vec::from_iter(file.chunks(chunk as usize).map(|it| compress_chunk(it).unwrap()));
        let sizes = Vec::from_iter(chunks.iter().map(|it| it.len() as u32));
        (chunks.concat(), ChunkIndex::compressed(chunk, size, &sizes))
    }
}

pub struct TestLog {
    pub host: Rc<TestHost>,
    pub store: Rc<MemoryStore>,
    pub tiering: Rc<Tiering>,
    pub replica: RemoteRead,
    pub isolation: Isolation,
}

impl TestLog {
    /// Its blocks have 1/32 of `memory_bytes`.
    pub fn new(memory_bytes: u64) -> Self {
        let (host, store) = (TestHost::new(), Rc::new(MemoryStore::default()));
        host.create_topic("orders", ID.topic_id, 1);
        let usual = host.settings.replace(TieringSettings { memory_bytes, ..Default::default() });
        let tiering = test_host::tiering(&host, Rc::new(SlowStore(host.clone(), store.clone())));
        host.settings.set(usual);
        let log = LogVersion { partition: ID, generation: 1, leader_epoch: 9, tiering_changes: 0 };
        let replica = RemoteRead { log, local_start: 0, epochs: LeaderEpochs::default() };
        Self { host, store, tiering, replica, isolation: Isolation::Uncommitted }
    }

    /// Uploads a segment, which replaces any records of the log from its start on.
    pub fn add(&mut self, segment: &Segment) -> ObjectKeys {
        let (Range { start, end }, index) = (segment.offsets.clone(), segment.index());
        let (log, chunks) = segment.log_object();
        self.replica.epochs.assign(segment.epoch, start);
        self.replica.local_start = end;
        let remote = RemoteSegment {
            id: self.tiering.host.random_id(),
            start,
            end,
            max_timestamp: index.largest_timestamp().timestamp,
            bytes: chunks.segment_bytes() as u32,
            epochs: [EpochStart { epoch: segment.epoch, start_offset: start }].into(),
            ..RemoteSegment::default()
        };
        let files = Indexes {
            offset: index.offset_bytes().to_vec(),
            timestamp: index.time_bytes().to_vec(),
            producer_snapshot: producer_snapshot::encode(&[producer(1, segment.open_since)]),
            leader_epoch: self.replica.epochs.to_text().into_bytes(),
            transaction: Some(AbortedTransaction::encode_index(&segment.aborted))
                .filter(|it| !it.is_empty()),
        };
        let files = files.map(Bytes::from);
        let keys = self.tiering.keys(ID, "orders", &remote).unwrap();
        self.store.objects.borrow_mut().extend(objects(&keys, (log, chunks), files, None));
        self.host.run(self.tiering.catalog.add(ID, "orders", &remote)).unwrap();
        self.host.run(self.tiering.catalog.finish(ID, remote.id, None)).unwrap();
        keys
    }

    /// Changes an object, and returns what it was.
    pub fn change(&self, key: &str, change: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let mut objects = self.store.objects.borrow_mut();
        let mut bytes = objects[key].to_vec();
        change(&mut bytes);
        objects.insert(key.to_owned(), bytes.into()).unwrap()
    }

    pub fn request(&self, offset: Offset, bytes_max: usize) -> RemoteFetch {
        let item = ReadItem {
            partition: ID,
            offset,
            bytes_max,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            unflushed_offsets: 0,
        };
        let part = ReadPart {
            next_offset: offset,
            high_watermark: Offset::MAX,
            last_stable_offset: Offset::MAX,
            remote: Some(Box::new(self.replica.clone())),
            ..ReadPart::default()
        };
        RemoteFetch::new(&item, &part, self.isolation).unwrap()
    }

    /// Fetches until there is a result. Each attempt gives up before the store can answer.
    pub async fn read(&self, offset: Offset, bytes_max: usize) -> Result<ReadPart, ReadError> {
        let request = vec![self.request(offset, bytes_max)];
        for _ in 0..10_000 {
            match self.tiering.fetch(request.clone(), UNLIMITED).await.remove(0) {
                Ok(part) if part.remote.is_some() => {}
                result => return result,
            }
            self.tiering.wait_for_records(request.clone(), LATENCY_MS - 5).await;
        }
        panic!("the read of offset {offset} makes no progress");
    }

    /// Reads up to the local log or the first error.
    pub fn consume(&self, mut offset: Offset) -> (Vec<u8>, Option<ReadError>) {
        let mut bytes = Vec::new();
        while offset < self.replica.local_start {
            match self.host.run(self.read(offset, 5_000)) {
                Ok(part) => {
                    bytes.extend(part.records.concat());
                    offset = part.next_offset;
                }
                Err(error) => return (bytes, Some(error)),
            }
        }
        (bytes, None)
    }

    pub fn sleep_ms(&self, ms: u64) {
        self.host.run(self.tiering.host.sleep_ms(ms));
    }
}

struct SlowStore(Rc<dyn Host>, Rc<MemoryStore>);

impl SlowStore {
    fn delay<T: 'static>(&self, result: Pending<T>) -> Pending<T> {
        let host = Rc::clone(&self.0);
        Box::pin(async move {
            host.sleep_ms(LATENCY_MS).await;
            result.await
        })
    }
}

impl Store for SlowStore {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        self.delay(self.1.get(key, bytes_max))
    }
    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        self.delay(self.1.get_range(key, range))
    }
    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        self.1.put(key, pieces)
    }
    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        self.1.put_if(key, bytes, condition)
    }
    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        self.1.start_upload(key)
    }
    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        self.1.delete(keys)
    }
    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        self.1.list(folder, after, count_max)
    }
}
