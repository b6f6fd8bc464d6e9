//! Looks for each acknowledged batch: as a consumer, and then in all segment files and in the bucket.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use millrace_formats::types::{Offset, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::FetchResponsePartition;
use millrace_store::format::{Manifest, ObjectKeys};

use super::super::clients::{Clients, Route, fetch_request};
use super::super::tiering::KEY_PREFIX;
use super::super::tiering::expected::Batch;
use super::ledger::{Acknowledged, Promise};
use super::{Operator, TIERED};

const READ_COMMITTED: i8 = 1;
const FETCH_BYTES: i32 = 1 << 20;
/// The leader sets the offset and the epoch before this position of a batch.
const CONTENT_AT: usize = 16;

/// Batches, wherever they are in a log.
#[derive(Default)]
pub struct Contents(BTreeSet<Bytes>);

impl Contents {
    fn add_segment(&mut self, mut bytes: Bytes) {
        while let Some(batch) = Batch::take(&mut bytes) {
            self.0.insert(batch.bytes.slice(CONTENT_AT..));
        }
    }

    pub fn has(&self, acknowledged: &Acknowledged) -> bool {
        self.0.contains(&acknowledged.batch[CONTENT_AT..])
    }
}

/// A consumer of one partition.
#[derive(Default)]
struct Consumer {
    position: Offset,
    last_error: Option<ErrorCode>,
    received: BTreeMap<Offset, Bytes>,
}

impl Consumer {
    /// Returns whether it has reached the end.
    fn receive(&mut self, part: FetchResponsePartition) -> bool {
        self.last_error = ErrorCode::from_code(part.error_code);
        if self.last_error != Some(ErrorCode::None) {
            self.position = self.position.max(part.log_start_offset);
            return false;
        }
        let mut aborted = part.aborted_transactions.unwrap_or_default();
        let mut records = part.records.unwrap_or_default().into_bytes();
        while let Some(batch) = Batch::take(&mut records) {
            let header = batch.header;
            let own = aborted.iter().position(|it| {
                it.producer_id == header.producer_id && it.first_offset <= header.base_offset
            });
            match (own, batch.aborts()) {
                (Some(index), Some(true)) => drop(aborted.remove(index)),
                (None, None) => {
                    drop(self.received.insert(header.base_offset, batch.bytes.slice(CONTENT_AT..)))
                }
                _ => {}
            }
            self.position = header.next_offset();
        }
        self.position >= part.high_watermark
    }
}

async fn consume(clients: Rc<Clients>, id: TopicPartition, consumer: Rc<RefCell<Consumer>>) {
    let mut route = Route::default();
    loop {
        let mut request = fetch_request(id, consumer.borrow().position, &clients.context.rng);
        request.isolation_level = READ_COMMITTED;
        request.topics[0].partitions[0].partition_max_bytes = FETCH_BYTES;
        if let Some(leader) = clients.find_leader(&mut route, id).await
            && let Some(mut response) = clients.call(&mut route, leader, &request).await
            && let Some(part) = response.responses.pop().and_then(|mut it| it.partitions.pop())
        {
            if consumer.borrow_mut().receive(part) {
                return;
            }
            if consumer.borrow().last_error == Some(ErrorCode::None) {
                continue;
            }
        }
        route = Route::default();
        clients.back_off().await;
    }
}

impl Operator {
    /// Checks every promise. What is served has to stay so.
    pub(super) fn audit(&self) -> Option<()> {
        let (cluster, mut served) = (self.cluster(), BTreeMap::new());
        let count = self.ledger.count();
        let topics: BTreeSet<_> =
            self.ledger.0.borrow().iter().map(|it| it.topic.clone()).collect();
        let mut stuck = None;
        for topic in topics.into_iter().filter(|it| cluster.first_partition(it).is_some()) {
            // Afterwards, the high watermark is beyond all earlier records.
            self.write(&topic, 1)?;
            for id in cluster.partitions_of(&topic) {
                let consumer = Rc::<RefCell<Consumer>>::default();
                let task = consume(Rc::clone(&cluster.clients), id, Rc::clone(&consumer));
                let has_ended = cluster.finish(task).is_some();
                let Consumer { position, last_error, received } = consumer.take();
                if !has_ended {
                    stuck = Some(format!(
                        "a consumer of {topic}-{} stays at offset {position}: {last_error:?}",
                        id.partition
                    ));
                }
                served.insert((topic.clone(), id.partition), received);
            }
        }
        let (no_batches, mut unserved) = (BTreeMap::new(), Vec::new());
        for (index, it) in self.ledger.0.borrow_mut().iter_mut().enumerate().take(count) {
            let log = served.get(&(it.topic.clone(), it.partition)).unwrap_or(&no_batches);
            let is_served =
                log.get(&it.offset).is_some_and(|found| *found == it.batch[CONTENT_AT..]);
            match (it.promise, is_served) {
                (Promise::Hidden, true) => {
                    cluster.context.fail(format!("{it} is aborted, but served"))
                }
                (Promise::Hidden, false) | (Promise::Nothing, _) => {}
                (_, true) => it.promise = Promise::Served,
                (_, false) => unserved.push(index),
            }
        }
        cluster.context.check(cluster.when_settled(|| self.find_copies(&unserved)));
        stuck.into_iter().for_each(|text| cluster.context.fail(text));
        let all = self.ledger.0.borrow();
        if let Some(hidden) =
            unserved.iter().map(|at| &all[*at]).find(|it| it.promise == Promise::Served)
        {
            cluster.context.fail(format!("{hidden} is stored, but no longer served"));
        }
        cluster.context.failure().is_none().then_some(())
    }

    /// Fails unless these entries of the ledger have an intact copy.
    fn find_copies(&self, wanted: &[usize]) -> Result<(), String> {
        if wanted.is_empty() {
            return Ok(());
        }
        let (mut contents, all) = (self.bucket_contents(), self.ledger.0.borrow());
        for machine in self.cluster().brokers() {
            for (path, file) in machine.sim.copy_tree(Path::new("/")) {
                let name = path.to_string_lossy();
                if let Some(file) =
                    file.filter(|_| name.ends_with(".log") && !name.contains("-delete/"))
                {
                    let mut bytes = file.written_bytes();
                    // A batch ends with a zero.
                    bytes.extend([0; CONTENT_AT]);
                    contents.add_segment(bytes.into());
                }
            }
        }
        let lost: Vec<_> =
            wanted.iter().map(|at| &all[*at]).filter(|it| !contents.has(it)).collect();
        lost.first().map_or(Ok(()), |first| {
            Err(format!(
                "the last copies of {} acknowledged batches are LOST, first {first}",
                lost.len()
            ))
        })
    }

    /// The batches of the complete segments below the cluster's prefix.
    pub(super) fn bucket_contents(&self) -> Contents {
        let (objects, mut contents) = (self.store.bucket.objects.borrow(), Contents::default());
        let segments = objects.iter().filter_map(|(key, object)| {
            let stem = key
                .strip_suffix(ObjectKeys::MANIFEST_SUFFIX)
                .filter(|it| it.starts_with(KEY_PREFIX))?;
            let chunks = Manifest::decode(&object.bytes).ok()?.chunks;
            let stored = objects.get(&format!("{stem}.log"))?.bytes.clone();
            chunks.span(0..chunks.segment_bytes()).decode(stored).ok()
        });
        segments.for_each(|segment| contents.add_segment(segment));
        contents
    }

    /// Waits until all replicas of the tiered topic have deleted the segments that they have now.
    pub(super) fn await_uploads(&self) -> Option<()> {
        self.write(TIERED, 1)?;
        let end = self.ledger.0.borrow().iter().rfind(|it| it.topic == TIERED)?.offset;
        self.await_local_start(TIERED, end)
    }

    /// Waits until the replicas of a topic have only segments after this offset.
    pub(super) fn await_local_start(&self, topic: &str, offset: Offset) -> Option<()> {
        let cluster = self.cluster();
        let (id, name) = (cluster.first_partition(topic)?, format!("{topic}-0"));
        let replicas = cluster.history.partition(id)?.replicas;
        let has_passed = |broker| {
            cluster.machine(broker).and_then(|it| it.first_segment(&name, id.topic_id))
                > Some(offset)
        };
        if !cluster.poll(|| replicas.iter().copied().all(has_passed)) {
            let states = Vec::from_iter(replicas.iter().map(|it| cluster.tiering_status(*it)));
            cluster
                .context
                .fail(format!("offset {offset} of {topic} does not leave the disks: {states:?}"));
        }
        cluster.context.failure().is_none().then_some(())
    }
}
