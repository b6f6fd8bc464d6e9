//! A broker and a store in memory, with simulated time.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use futures_lite::future::{ready, yield_now};
use millrace_engine::shard::call::{Call, Reply};
use millrace_formats::record::batch::{BatchHeader, stamp_leader};
use millrace_formats::types::{
    Nanos, NodeId, Offset, ShardId, TimestampMs, TopicId, TopicPartition,
};
use millrace_io::Env;
use millrace_io::sim::Sim;
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record::{self, MetadataRecord};
use millrace_metadata::topic_config::TopicConfig;
use millrace_store::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreConfig, StoreError, Upload, Version,
};

use crate::host::{Bound, Found, Led, Local, Urgency, Work};
use crate::settings::TieringSettings;
use crate::{Host, Tiering, TieringError};

const NODE: NodeId = 1;

type CallHandler = Box<dyn FnMut(Call) -> Reply>;

pub(crate) struct TestHost {
    sim: Rc<Sim>,
    env: Env,
    pub image: RefCell<Arc<MetadataImage>>,
    on_call: RefCell<Option<CallHandler>>,
    pub settings: Cell<TieringSettings>,
    /// The batches of each partition, by the offset after them.
    pub logs: RefCell<BTreeMap<TopicPartition, BTreeMap<Offset, Bytes>>>,
    pub files: RefCell<BTreeMap<String, Bytes>>,
    /// Counts the requests to leaders.
    pub requests: Cell<usize>,
    pub are_leaders_down: Cell<bool>,
    pub is_single_node: Cell<bool>,
    pub is_stopping: Cell<bool>,
}

pub(crate) fn tiering(host: &Rc<TestHost>, store: Rc<dyn Store>) -> Rc<Tiering> {
    let config = StoreConfig::parse(&[("storage.root".to_owned(), "/unused".to_owned())].into());
    Tiering::new(host.clone(), store, config.unwrap())
}

impl TestHost {
    pub fn new() -> Rc<Self> {
        Self::within(Rc::new(Sim::new(1)))
    }

    /// A node with a copy of this one's disks, in the same simulation.
    pub fn copy(&self) -> Rc<Self> {
        let copy = Self::within(Rc::clone(&self.sim));
        copy.image.replace(self.image());
        copy.logs.replace(self.logs.borrow().clone());
        copy.files.replace(self.files.borrow().clone());
        copy.is_single_node.set(self.is_single_node.get());
        copy
    }

    fn within(sim: Rc<Sim>) -> Rc<Self> {
        Rc::new(Self {
            env: sim.env(0),
            sim,
            image: RefCell::default(),
            on_call: RefCell::default(),
            settings: Cell::default(),
            logs: RefCell::default(),
            files: RefCell::default(),
            requests: Cell::new(0),
            are_leaders_down: Cell::new(false),
            is_single_node: Cell::new(false),
            is_stopping: Cell::new(false),
        })
    }

    /// Runs all tasks until `future` completes.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        let (mut future, woken) = (pin!(future), Arc::new(Woken(true.into())));
        let waker = Waker::from(Arc::clone(&woken));
        loop {
            if woken.0.swap(false, Ordering::Relaxed)
                && let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker))
            {
                return result;
            }
            if !woken.0.load(Ordering::Relaxed) || self.sim.next_event() == Some(self.now()) {
                assert_eq!(self.sim.run_steps(1), 1, "the future waits for ever");
            }
        }
    }

    pub fn on_call(&self, handler: impl FnMut(Call) -> Reply + 'static) {
        self.on_call.replace(Some(Box::new(handler)));
    }

    pub fn apply(&self, record: impl Into<MetadataRecord>) {
        let mut builder = ImageBuilder::new(&self.image());
        builder.apply(record.into()).unwrap();
        let mut image = builder.image().clone();
        image.provenance.offset += 1;
        self.image.replace(Arc::new(image));
    }

    pub fn create_topic(&self, name: &str, topic_id: TopicId, partitions: i32) {
        self.apply(record::Topic { name: name.into(), topic_id });
        for partition_id in 0..partitions {
            let (replicas, isr) = (vec![NODE], vec![NODE]);
            let led = record::Partition { leader: NODE, leader_epoch: 0, ..Default::default() };
            self.apply(record::Partition { partition_id, topic_id, replicas, isr, ..led });
        }
    }

    pub fn delete_topic(&self, topic_id: TopicId) {
        self.apply(record::RemoveTopic { topic_id });
    }

    fn ask<T>(
        &self,
        id: TopicPartition,
        answer: impl FnOnce(&mut BTreeMap<Offset, Bytes>) -> T + 'static,
    ) -> Local<'_, Result<T, String>> {
        self.requests.update(|count| count + 1);
        Box::pin(async move {
            if self.are_leaders_down.get() {
                return Err("no leader".to_owned());
            }
            let result = answer(self.logs.borrow_mut().entry(id).or_default());
            yield_now().await;
            Ok(result)
        })
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn offsets(log: &BTreeMap<Offset, Bytes>) -> Range<Offset> {
    let start = log.values().next().map_or(0, |it| BatchHeader::parse(it).unwrap().base_offset);
    start..log.keys().next_back().copied().unwrap_or(0)
}

impl Host for TestHost {
    fn node_id(&self) -> NodeId {
        NODE
    }

    fn cluster_id(&self) -> &str {
        "cluster"
    }

    fn is_single_node(&self) -> bool {
        self.is_single_node.get()
    }

    fn settings(&self) -> TieringSettings {
        self.settings.get()
    }

    fn topic_defaults(&self) -> Arc<TopicConfig> {
        Arc::default()
    }

    fn sensitive_settings(&self) -> fn(&str) -> bool {
        |name| name != "log.retention.ms"
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.image.borrow().clone()
    }

    fn barrier(&self) -> Local<'_, Result<(), TieringError>> {
        Box::pin(ready(Ok(())))
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    fn now(&self) -> Nanos {
        self.env.now()
    }

    fn wall_ms(&self) -> TimestampMs {
        self.env.wall_ms()
    }

    fn random(&self) -> u64 {
        self.env.random()
    }

    fn sleep_until(&self, deadline: Nanos) -> Local<'_, ()> {
        // The simulation pauses only for tasks, and the future of `run` is none.
        let env = self.env.clone();
        self.env.spawn(async move { env.sleep_until(deadline).await });
        Box::pin(self.env.sleep_until(deadline))
    }

    fn spawn_boxed(&self, task: Local<'static, ()>) {
        self.env.spawn(task);
    }

    fn compute_boxed(&self, _: Urgency, work: Work) -> Local<'_, io::Result<Box<dyn Any + Send>>> {
        Box::pin(ready(Ok(work())))
    }

    fn shards(&self) -> ShardId {
        1
    }

    fn owner(&self, _: TopicPartition) -> ShardId {
        0
    }

    fn call_boxed(&self, _: ShardId, call: Call) -> Local<'static, Reply> {
        Box::pin(ready(self.on_call.borrow_mut().as_mut().expect("the test handles calls")(call)))
    }

    fn read_file(&self, name: String, _: usize) -> Local<'_, io::Result<Vec<u8>>> {
        let file = self.files.borrow().get(&name).map(|it| it.to_vec());
        Box::pin(ready(file.ok_or(io::ErrorKind::NotFound.into())))
    }

    fn write_file(&self, name: String, bytes: Bytes) -> Local<'_, io::Result<()>> {
        self.files.borrow_mut().insert(name, bytes);
        Box::pin(ready(Ok(())))
    }

    fn create_metadata_topic(&self) -> Local<'_, Result<(), String>> {
        if self.image().topics.by_name(REMOTE_LOG_METADATA).is_none() {
            self.create_topic(REMOTE_LOG_METADATA, (self as &dyn Host).random_id(), 3);
        }
        Box::pin(ready(Ok(())))
    }

    fn append(&self, partition: TopicPartition, batch: Bytes) -> Local<'_, Result<(), String>> {
        self.ask(partition, move |log| {
            let mut batch = batch.to_vec();
            stamp_leader(batch.first_chunk_mut().unwrap(), offsets(log).end, 0);
            log.insert(BatchHeader::parse(&batch).unwrap().next_offset(), batch.into());
        })
    }

    fn bound(&self, log: Led, bound: Bound) -> Local<'_, Result<Offset, String>> {
        self.ask(log.partition, move |log| {
            if bound == Bound::End { offsets(log).end } else { offsets(log).start }
        })
    }

    fn fetch(&self, log: Led, offset: Offset) -> Local<'_, Result<Found, String>> {
        self.ask(log.partition, move |log| {
            if offset < offsets(log).start || offset > offsets(log).end {
                return Found::OutOfRange;
            }
            // Like Kafka, it ends with a part of a batch.
            let mut batches = log.range(offset + 1..).map(|(_, it)| it.clone());
            let parts =
                [batches.next(), batches.next(), batches.next().map(|it| it.slice(..it.len() - 1))];
            Found::Batches(parts.map(Option::unwrap_or_default).concat().into())
        })
    }
}

type Objects = BTreeMap<String, Bytes>;

#[derive(Default)]
pub(crate) struct MemoryStore {
    pub objects: Rc<RefCell<Objects>>,
    pub is_down: Cell<bool>,
    /// Makes conditional writes fail.
    pub is_full: Cell<bool>,
    /// Throttles conditional writes.
    pub is_throttling: Cell<bool>,
    pub requests: Cell<usize>,
}

impl MemoryStore {
    fn answer<T: 'static>(
        &self,
        work: impl FnOnce(&mut Objects) -> Result<T, ErrorKind>,
    ) -> Pending<T> {
        self.requests.update(|count| count + 1);
        let result = if self.is_down.get() {
            Err(ErrorKind::Unavailable)
        } else {
            work(&mut self.objects.borrow_mut())
        };
        Box::pin(ready(result.map_err(|kind| StoreError::new(kind, format!("{kind:?}")))))
    }
}

fn version(bytes: &Bytes) -> Version {
    Version(format!("{bytes:x}"))
}

impl Store for MemoryStore {
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        self.answer(|all| match all.get(key).ok_or(ErrorKind::NotFound)? {
            bytes if bytes.len() as u64 > bytes_max => Err(ErrorKind::Corrupt),
            bytes => Ok(Object { bytes: bytes.clone(), version: version(bytes) }),
        })
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        self.answer(|all| {
            let part = all
                .get(key)
                .ok_or(ErrorKind::NotFound)?
                .get(range.start as usize..range.end as usize);
            part.map(Bytes::copy_from_slice).ok_or(ErrorKind::Corrupt)
        })
    }

    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        self.answer(|all| {
            all.insert(key.to_owned(), pieces.concat().into());
            Ok(())
        })
    }

    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        if self.is_throttling.get() {
            let error = StoreError::new(ErrorKind::Unavailable, StoreError::THROTTLING);
            return Box::pin(ready(Err(error)));
        }
        self.answer(|all| {
            if self.is_full.get() {
                return Err(ErrorKind::Misconfigured);
            }
            let found = all.get(key).map(version).map_or(Condition::Absent, Condition::Matches);
            if found != condition && all.get(key) != Some(&bytes) {
                return Err(ErrorKind::Conflict);
            }
            all.insert(key.to_owned(), bytes.clone());
            Ok(version(&bytes))
        })
    }

    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        let store = Self { objects: Rc::clone(&self.objects), ..Self::default() };
        self.answer(|_| {
            Ok(Box::new(MemoryUpload(store, key.to_owned(), Vec::new())) as Box<dyn Upload>)
        })
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        self.answer(|all| {
            all.retain(|key, _| !keys.contains(key));
            Ok(())
        })
    }

    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        self.answer(|all| {
            let found =
                all.iter().filter(|(key, _)| key.starts_with(folder) && Some(key.as_str()) > after);
            Ok(found
                .take(count_max)
                .map(|(key, it)| Listed { key: key.clone(), size: it.len() as u64 })
                .collect())
        })
    }
}

struct MemoryUpload(MemoryStore, String, Vec<Bytes>);

impl Upload for MemoryUpload {
    fn put_part(&mut self, pieces: Vec<Bytes>) -> Pending<()> {
        self.2.extend(pieces);
        Box::pin(ready(Ok(())))
    }

    fn complete(self: Box<Self>) -> Pending<()> {
        self.0.put(&self.1, self.2)
    }
}
