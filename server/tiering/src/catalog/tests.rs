//! Tests of the catalog against a topic and a store in memory.

use std::ops::Range;

use bytes::Bytes;
use millrace_engine::partition::epochs::EpochStart;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Offset, Uuid};
use millrace_metadata::record::PartitionChange;
use millrace_store::format::{ChunkIndex, Indexes, ObjectKeys};

use super::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use super::*;
use crate::Tiering;
use crate::settings::TieringSettings;
use crate::test_host::{self, MemoryStore, TestHost};
use crate::test_log::objects;

const P: TopicPartition = TopicPartition { topic_id: Uuid(777), partition: 0 };

fn epochs(starts: &[(i32, Offset)]) -> Box<[EpochStart]> {
    starts.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }).collect()
}

fn segment(Range { start, end }: Range<Offset>, starts: &[(i32, Offset)]) -> RemoteSegment {
    let (id, epochs) = (Uuid((start as u128) << 64 | end as u128), epochs(starts));
    RemoteSegment { id, start, end, epochs, bytes: 9, state: CopyFinished, ..Default::default() }
}

/// Has only the offset `n`.
fn nth(n: Offset) -> RemoteSegment {
    segment(n..n + 1, &[(0, n)])
}

struct Node {
    host: Rc<TestHost>,
    store: Rc<MemoryStore>,
    tiering: Rc<Tiering>,
}

impl Node {
    fn new() -> Self {
        let (host, store) = (TestHost::new(), Rc::new(MemoryStore::default()));
        host.create_topic("t", P.topic_id, 1);
        let node = Self { tiering: test_host::tiering(&host, store.clone()), host, store };
        assert!(node.tiering.catalog.cached(P).is_none());
        assert_eq!(node.list(), []);
        node
    }

    fn restarted(&self) -> Self {
        self.sleep_ms(1);
        let (host, store) = (self.host.clone(), self.store.clone());
        host.requests.set(0);
        Self { tiering: test_host::tiering(&host, store.clone()), host, store }
    }

    fn sleep_ms(&self, ms: u64) {
        self.host.run(self.tiering.host.sleep_ms(ms));
    }

    fn log(&self) -> TopicPartition {
        self.tiering.catalog.log_of(P).unwrap()
    }

    /// Writes one batch, as another broker would.
    fn append(&self, values: impl IntoIterator<Item = Bytes>) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        values.into_iter().for_each(|value| batch.push(0, None, Some(&value), &[]).unwrap());
        self.host.run(self.host.append(self.log(), batch.finish())).unwrap();
    }

    fn announce(&self, offsets: Range<Offset>) {
        offsets.for_each(|n| self.append(finished_values(P, "t", &nth(n))));
    }

    fn keep_batches(&self, keep: impl Fn(Offset) -> bool) {
        self.host.logs.borrow_mut().get_mut(&self.log()).unwrap().retain(|end, _| keep(*end));
    }

    fn set(&self, n: Offset, state: SegmentState) {
        self.host.run(self.tiering.catalog.set_state(P, &[nth(n).id], state)).unwrap();
    }

    fn current(&self) -> Result<Arc<Segments>, TieringError> {
        self.host.run(self.tiering.catalog.current(P))
    }

    fn list(&self) -> Vec<(Offset, SegmentState)> {
        self.current().unwrap().iter().map(|it| (it.start, it.state)).collect()
    }

    fn put_objects(&self, n: Offset) -> ObjectKeys {
        let keys = self.tiering.keys(P, "t", &nth(n)).unwrap();
        let (log, summary) = ((vec![0; 9], ChunkIndex::plain(9, 9)), nth(n).summary(P, "t"));
        let objects = objects(&keys, log, Indexes::default(), Some(summary));
        self.store.objects.borrow_mut().extend(objects);
        keys
    }
}

// The expected values are those of Kafka 4.4's serializer and partitioner.
#[test]
fn records_and_their_partitions_are_those_of_kafka() {
    let segment = RemoteSegment {
        max_timestamp: 3,
        broker: 2,
        changed_ms: 4,
        plugin_data: Some([7].into()),
        is_transaction_index_empty: true,
        ..segment(5..20, &[(1, 5), (6, 8)])
    };
    let values = finished_values(P, "t", &segment);
    let expected = [
        "01000002740000000000000000000000000000030900000000000000000000000005000000000000\
         00140000000000000000050000000000000013000000020000000000000003000000000000000403\
         00000001000000000000000500000000060000000000000008000000000902070001000101",
        "01010002740000000000000000000000000000030900000000000000000000000005000000000000\
         00140000000002000000000000000402070100",
    ];
    assert_eq!(values.iter().map(|it| format!("{it:x}")).collect::<Vec<_>>(), expected);
    let node = Node::new();
    node.append(values);
    assert_eq!(node.current().unwrap().get(5, segment.id).unwrap(), segment);
    let topic_id = "tW3xk9ZqRbK8m1Yv7cLp4Q".parse().unwrap();
    let place = |partition| metadata_partition(TopicPartition { topic_id, partition }, 50);
    assert_eq!([0, 1, 2, 3, 4].map(place), [2, 6, 47, 7, 5]);
}

#[test]
fn duplicate_and_late_records_do_not_bring_a_segment_back() {
    let node = Node::new();
    node.announce(0..1);
    assert_eq!(node.list(), [(0, CopyFinished)]);
    for (state, expected) in [(DeleteStarted, &[(0, DeleteStarted)][..]), (DeleteFinished, &[])] {
        node.set(0, state);
        node.announce(0..1);
        assert_eq!(node.list(), expected);
        assert_eq!(node.current().unwrap().deleted_end(), Some(1));
    }
}

#[test]
fn an_upload_does_not_finish_after_another_broker_has_begun_to_delete_it() {
    let node = Node::new();
    node.host.run(node.tiering.catalog.add(P, "t", &nth(0))).unwrap();
    assert_eq!(node.list(), [(0, CopyStarted)]);
    node.restarted().set(0, DeleteStarted);
    let finished = node.host.run(node.tiering.catalog.finish(P, nth(0).id, None));
    assert!(matches!(finished, Err(TieringError::SegmentDeleted)));
}

#[test]
fn unreadable_records_are_skipped() {
    let node = Node::new();
    let valid = finished_values(P, "t", &nth(9)).remove(0);
    node.append((0..valid.len()).map(|len| valid.slice(..len)));
    node.append(finished_values(P, "t", &segment(5..6, &[])));
    node.append(finished_values(P, "t", &segment(5..5, &[(0, 5)])));
    node.announce(0..1);
    assert_eq!(node.list(), [(0, CopyFinished)]);
}

#[test]
fn a_truncation_is_noticed_although_the_log_has_grown_again() {
    for (is_restarted, added) in [(false, 0), (false, 300), (true, 0), (true, 300)] {
        let node = Node::new();
        node.announce(0..200);
        assert_eq!(node.list().len(), 200);
        let node = if is_restarted { node.restarted() } else { node };
        node.keep_batches(|end| end <= 2);
        node.announce(1000..1000 + added);
        let TopicPartition { topic_id, partition: partition_id } = node.log();
        node.host.apply(PartitionChange {
            topic_id,
            partition_id,
            leader: 1,
            ..Default::default()
        });
        assert!(node.list().iter().map(|it| it.0).eq((0..1).chain(1000..1000 + added)));
    }
}

#[test]
fn segments_are_forgotten_if_retention_has_removed_unread_records() {
    let node = Node::new();
    node.announce(0..1);
    assert_eq!(node.list().len(), 1);
    node.restarted().set(0, DeleteStarted);
    node.announce(1..2);
    node.keep_batches(|end| end > 3);
    assert_eq!(node.list(), [(1, CopyFinished)]);
}

#[test]
fn complete_segments_are_recovered_after_the_topic_was_deleted() {
    let node = Node::new();
    let keys: Vec<_> = (0..300).map(|n| node.put_objects(n)).collect();
    node.announce(0..300);
    assert_eq!(node.list().len(), 300);
    node.store.objects.borrow_mut().remove(&keys[1].log);
    node.store.objects.borrow_mut().insert(keys[2].manifest.clone(), "{".into());
    let text = String::from_utf8(node.store.objects.borrow()[&keys[3].manifest].to_vec()).unwrap();
    let changed = text.replace("\"endOffset\":3", "\"endOffset\":7");
    node.store.objects.borrow_mut().insert(keys[3].manifest.clone(), changed.into());
    node.host.delete_topic(node.log().topic_id);
    assert!(node.tiering.catalog.cached(P).is_none());
    assert_eq!(node.restarted().list(), []);
    for (is_down, expected) in [(true, 0..0), (false, 4..290), (false, 4..290)] {
        node.store.is_down.set(is_down);
        assert!(!recover(&node.tiering, P, 1..290));
        node.sleep_ms(2_000);
        assert_eq!(node.list(), expected.map(|n| (n, CopyFinished)).collect::<Vec<_>>());
    }
    assert!(recover(&node.tiering, P, 1..3));
}

#[test]
fn a_restart_reads_only_what_follows_an_intact_snapshot() {
    let node = Node::new();
    node.announce(0..1);
    node.restarted().set(0, DeleteStarted);
    node.announce(1..200);
    let before = format!("{:?}", node.current());
    assert_eq!(format!("{:?}", node.restarted().current()), before);
    assert_eq!(node.host.requests.get(), 2);
    for file in node.host.files.borrow_mut().values_mut() {
        *file = [&file[..500], &[!file[500]], &file[501..]].concat().into();
    }
    assert_eq!(format!("{:?}", node.restarted().current()), before);
    assert!(node.host.requests.get() > 50);
}

// KAFKA-19425
#[test]
fn loading_resumes_after_a_failed_start() {
    let node = Node::new().restarted();
    node.announce(0..1);
    node.host.are_leaders_down.set(true);
    assert!(node.current().is_err());
    assert!(node.tiering.catalog.cached(P).is_none() && !node.tiering.catalog.is_loaded());
    node.host.are_leaders_down.set(false);
    assert_eq!(node.list(), [(0, CopyFinished)]);
    assert!(node.tiering.catalog.is_loaded());
}

#[test]
fn callers_share_requests_and_an_idle_catalog_sends_none() {
    let node = Node::new().restarted();
    let (catalog, time) = (&node.tiering.catalog, node.host.now());
    node.sleep_ms(1);
    assert!(node.host.run(join_all((0..50).map(|_| catalog.current(P)))).iter().all(Result::is_ok));
    node.host.run(catalog.since(P, time)).unwrap();
    node.sleep_ms(3_600_000);
    assert_eq!(node.host.requests.get(), 2);
}

#[test]
fn deleted_topics_are_listed_until_their_segments_are_gone() {
    let node = Node::new();
    let unknown = || node.host.run(node.tiering.catalog.of_unknown_topics());
    node.announce(0..1);
    assert_eq!(unknown(), []);
    node.host.delete_topic(P.topic_id);
    assert_eq!(unknown(), [P]);
    node.set(0, DeleteStarted);
    node.set(0, DeleteFinished);
    assert_eq!(unknown(), []);
    assert_eq!(node.tiering.catalog.total(contents::Contents::memory_bytes), 0);
}

#[test]
fn without_memory_uploads_stop_before_deletions_do() {
    let node = Node::new();
    node.host.settings.set(TieringSettings { memory_bytes: 4_000, ..Default::default() });
    let add = |n: &Offset| node.host.run(node.tiering.catalog.add(P, "t", &nth(*n))).is_ok();
    let problem = || node.tiering.current_stats().problem();
    let warned = (0..500).take_while(|n| problem().is_none() && add(n)).count();
    assert!(problem().unwrap().contains("millrace.memory.bytes"));
    let stopped = warned + (warned as Offset..500).take_while(add).count();
    assert!(
        warned > 0 && warned * 5 < stopped && (100..200).contains(&stopped),
        "{warned} {stopped}"
    );
    node.set(0, DeleteStarted);
    node.announce(500..700);
    assert!(node.current().unwrap_err().to_string().contains("millrace.memory.bytes"));
}

// KAFKA-15241, KAFKA-16511
#[test]
fn lookups_follow_the_history_of_the_replica() {
    let all = [
        segment(0..100, &[(0, 0), (1, 40), (2, 40)]),
        segment(60..200, &[(2, 60)]),
        segment(200..300, &[(2, 200)]),
        RemoteSegment { state: CopyStarted, ..segment(150..250, &[(3, 150)]) },
    ];
    let segments = Segments::new("t", all);
    let history = History { epochs: &epochs(&[(0, 30), (2, 40), (3, 150)]), start: 30, end: 400 };
    let found =
        [29, 30, 70, 100, 150, 200].map(|it| segments.find(it, history).map(|(_, end)| end));
    assert_eq!(found, [None, Some(100), Some(100), Some(150), None, None]);
    assert_eq!([30, 120, 180].map(|local| segments.covered_end(history, local)), [100, 120, 150]);
    let forgetful = History { epochs: &history.epochs[2..], ..history };
    assert_eq!(segments.covered_end(forgetful, 150), 150);
}
