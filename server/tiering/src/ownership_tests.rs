//! Which clusters may write to a place.

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::shard::call::Reply;
use millrace_engine::shard::tiering::{TieredLogError, TieringReply};
use millrace_formats::types::{TopicPartition, Uuid};
use millrace_metadata::image::Provenance;
use millrace_metadata::record;

use super::*;
use crate::holder::{Claim, TOKEN_FILE, tokens_of_copy};
use crate::test_host::{self, MemoryStore, TestHost};
use crate::test_log::{config, finished, log};

const ORDERS: TopicPartition = TopicPartition { topic_id: Uuid(700), partition: 0 };

/// The disks of a node with a tiered topic.
fn node(is_single_node: bool) -> Rc<TestHost> {
    let host = TestHost::new();
    host.is_single_node.set(is_single_node);
    create_tiered(&host, "orders", ORDERS.topic_id, 1);
    let elsewhere = || TieringReply::DescribeLog(Err(TieredLogError::Changed));
    host.on_call(move |_| Reply::Tiering(Box::new(elsewhere())));
    host
}

fn create_tiered(host: &TestHost, name: &str, id: Uuid, partitions: i32) {
    host.create_topic(name, id, partitions);
    host.apply(record::Config {
        resource_type: 2,
        resource_name: name.into(),
        name: "remote.storage.enable".into(),
        value: Some("true".into()),
    });
}

/// Changes the metadata as the `number`th `recover-quorum` does.
fn recover_quorum(host: &TestHost, number: i64) {
    let mut image = host.image.borrow_mut();
    let image = Arc::make_mut(&mut image);
    image.provenance.offset = number * Provenance::RECOVERY_MARGIN;
    image.next_producer_id = image.provenance.offset;
}

struct Process(Rc<TestHost>, Rc<Tiering>);

impl Process {
    fn start(host: &Rc<TestHost>, store: &Rc<MemoryStore>) -> Self {
        Self(Rc::clone(host), test_host::tiering(host, store.clone()))
    }

    /// Also registers the broker, and lets it watch for copies.
    fn register(host: &Rc<TestHost>, store: &Rc<MemoryStore>) -> Self {
        let process = Self::start(host, store);
        let (broker_id, incarnation_id) = (process.1.host.node_id(), process.1.host.random_id());
        let broker_epoch = process.1.host.image().provenance.offset + 1;
        host.apply(record::RegisterBroker {
            broker_id,
            incarnation_id,
            broker_epoch,
            ..Default::default()
        });
        host.is_stopping.set(false);
        process.1.host.spawn(watch(Rc::clone(&process.1)));
        process
    }

    fn stop(self) {
        self.0.is_stopping.set(true);
        self.0.run(self.1.host.sleep_ms(LEASE_MS_MAX));
    }

    /// The refusal that it gets when its lease has passed.
    fn refusal(&self) -> Option<String> {
        self.0.run(self.1.host.sleep_ms(2 * LEASE_MS_MAX));
        let refusal = self.0.run(ensure(&self.1)).err().map(|error| error.to_string());
        assert_eq!(refusal, self.1.current_stats().store_problem);
        refusal
    }

    /// Adds a finished segment to the catalog, and returns the key of its manifest.
    fn record_upload(&self, id: TopicPartition, topic: &str) -> String {
        let segment = finished(&[(0, 0)], 10);
        let started =
            crate::catalog::RemoteSegment { state: Default::default(), ..segment.clone() };
        self.0.run(self.1.catalog.add(id, topic, &started)).unwrap();
        self.0.run(self.1.catalog.finish(id, segment.id, None)).unwrap();
        self.1.keys(id, topic, &segment).unwrap().manifest
    }

    fn take_over(&self) {
        let refusal = self.refusal().unwrap();
        let claim = refusal.split("--claim ").nth(1).unwrap().trim_end_matches(['`', ')']);
        let claim: Claim = claim.parse().unwrap();
        let (store, holder) = (&*self.1.store, Holder::taking_over(&claim, self.1.host.random()));
        let (_, condition) = self.0.run(Holder::read(store, "", &claim.cluster_id)).unwrap();
        self.0.run(holder.write(store, ("", &claim.cluster_id), condition)).unwrap();
        assert_eq!(self.refusal(), None);
    }
}

/// The copy changes nothing, also after a restart, until it takes the place of the original.
fn expect_harmless(original: &Process, copy: &Rc<TestHost>, store: &Rc<MemoryStore>) {
    let before = store.objects.borrow().clone();
    for _ in 0..2 {
        assert!(Process::start(copy, store).refusal().unwrap().contains("another copy"));
    }
    assert_eq!(*store.objects.borrow(), before);
    assert_eq!(original.refusal(), None);
    Process::start(copy, store).take_over();
    assert!(original.refusal().is_some() && Process::start(&original.0, store).refusal().is_some());
    assert_eq!(Process::start(copy, store).refusal(), None);
}

#[test]
fn a_place_without_the_uploaded_segments_is_left_alone_until_they_are_there() {
    let (host, [right, claimed, empty]) = (node(false), <[Rc<MemoryStore>; 3]>::default());
    assert_eq!(Process::start(&host, &claimed).refusal(), None);
    let process = Process::start(&host, &right);
    assert_eq!(process.refusal(), None);
    let manifest = process.record_upload(ORDERS, "orders");
    right.objects.borrow_mut().insert(manifest, "{}".into());
    for wrong in [&claimed, &empty] {
        let before = wrong.objects.borrow().clone();
        assert!(Process::start(&host, wrong).refusal().unwrap().contains("lacks the segments"));
        assert_eq!(*wrong.objects.borrow(), before);
    }
    Process::start(&host, &claimed).take_over();
    let process = Process::start(&host, &empty);
    assert!(process.refusal().is_some());
    empty.objects.replace(right.objects.take());
    assert_eq!(process.refusal(), None);
}

#[test]
fn a_recovered_copy_of_a_cluster_needs_a_take_over() {
    let (store, copy) = (Rc::default(), node(false));
    let original = Process::start(&node(false), &store);
    assert_eq!(original.refusal(), None);
    recover_quorum(&copy, 1);
    expect_harmless(&original, &copy, &store);
}

#[test]
fn a_recovery_needs_no_take_over_if_a_broker_has_held_the_prefix_since() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let running = Process::start(&host, &store);
    assert_eq!(running.refusal(), None);
    for number in [1, 2] {
        recover_quorum(&host, number);
        assert_eq!([running.refusal(), Process::start(&host, &store).refusal()], [None, None]);
    }
    store.objects.borrow_mut().retain(|key, _| key == NAME);
    assert!(Process::start(&host, &store).refusal().is_some());
    store.objects.borrow_mut().insert(holder::recovery_key(&running.1, 2), "{}".into());
    assert_eq!(Process::start(&host, &store).refusal(), None, "as after release 0.4");
    assert_eq!(Process::start(&host, &Rc::default()).refusal(), None, "the prefix is new");
}

#[test]
fn a_copied_restored_or_empty_disk_of_a_single_node_needs_a_take_over() {
    for kind in ["copied", "restored", "empty"] {
        let (store, copy) = (Rc::default(), node(true));
        let original = Process::start(&node(true), &store);
        assert_eq!(original.refusal(), None);
        match kind {
            "copied" => drop(copy.files.replace(original.0.files.borrow().clone())),
            "restored" => {
                drop(copy.files.borrow_mut().insert(TOKEN_FILE.into(), tokens_of_copy(1).into()))
            }
            _ => {}
        }
        // Both simulations have the same seed.
        (0..100).for_each(|_| _ = crate::Host::random(&*copy));
        assert_eq!(original.refusal(), None);
        expect_harmless(&original, &copy, &store);
    }
}

#[test]
fn a_single_node_keeps_the_prefix_if_a_new_token_does_not_reach_the_store() {
    let (host, store) = (node(true), Rc::<MemoryStore>::default());
    for _ in 0..5 {
        assert_eq!(Process::start(&host, &store).refusal(), None);
        let before = store.objects.borrow().clone();
        assert_eq!(Process::start(&host, &store).refusal(), None);
        store.objects.replace(before);
    }
    assert!(host.files.borrow()[TOKEN_FILE].len() < 50);
}

#[test]
fn a_single_node_keeps_the_prefix_while_the_bucket_is_full() {
    let (host, store) = (node(true), Rc::<MemoryStore>::default());
    assert_eq!(Process::start(&host, &store).refusal(), None);
    let before = store.objects.borrow().clone();
    store.is_full.set(true);
    assert_eq!(Process::start(&host, &store).refusal(), None);
    store.is_full.set(false);
    assert_eq!(Process::start(&host, &store).refusal(), None);
    assert_ne!(*store.objects.borrow(), before, "the token is replaced again");
}

#[test]
fn a_running_broker_writes_a_holder_again_that_has_disappeared() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    recover_quorum(&host, 1);
    let running = Process::start(&host, &store);
    assert_eq!(running.refusal(), None);
    store.objects.borrow_mut().retain(|key, _| key == NAME);
    assert_eq!([running.refusal(), Process::start(&host, &store).refusal()], [None, None]);
}

#[test]
fn the_lost_objects_of_many_topics_do_not_stop_the_uploads_of_the_others() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let process = Process::start(&host, &store);
    assert_eq!(process.refusal(), None);
    for topic_id in (600..640).map(Uuid) {
        let name = format!("archive{}", topic_id.0);
        create_tiered(&host, &name, topic_id, 2);
        for partition in 0..2 {
            process.record_upload(TopicPartition { topic_id, partition }, &name);
        }
    }
    let manifest = process.record_upload(ORDERS, "orders");
    store.objects.borrow_mut().insert(manifest, "{}".into());
    assert_eq!(Process::start(&host, &store).refusal(), None);
}

#[test]
fn only_a_place_that_the_cluster_has_claimed_may_lack_its_expired_segments() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let process = Process::start(&host, &store);
    assert_eq!(process.refusal(), None);
    process.record_upload(ORDERS, "orders");
    for (retention_ms, is_refused) in [(-1, true), (1_000, false)] {
        let mut local = log(&[(0, 0)], &[10]);
        config(&mut local).retention_ms = retention_ms;
        let reply = move || TieringReply::DescribeLog(Ok(Box::new(local.clone())));
        host.on_call(move |_| Reply::Tiering(Box::new(reply())));
        assert_eq!(Process::start(&host, &store).refusal().is_some(), is_refused);
        assert!(Process::start(&host, &Rc::default()).refusal().is_some());
    }
}

#[test]
fn a_running_original_rejects_a_plain_copy_until_that_takes_over() {
    for is_single_node in [true, false] {
        let (host, store) = (node(is_single_node), Rc::<MemoryStore>::default());
        let original = Process::register(&host, &store);
        assert_eq!(original.refusal(), None);
        let disks = host.copy();
        let copy = Process::register(&disks, &store);
        assert!(copy.refusal().unwrap().contains("another copy"));
        assert_eq!(original.refusal(), None);
        copy.stop();
        original.stop();
        let copy = Process::register(&disks, &store);
        assert!(copy.refusal().is_some(), "the refusal survives a restart");
        let original = Process::register(&host, &store);
        assert_eq!(original.refusal(), None);
        copy.take_over();
        assert!(original.refusal().is_some());
        copy.stop();
        assert_eq!(Process::register(&disks, &store).refusal(), None);
    }
}

#[test]
fn an_original_that_could_not_reach_the_store_rejects_the_copy_of_a_cluster_later() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let own = Rc::new(MemoryStore { objects: Rc::clone(&store.objects), ..Default::default() });
    let original = Process::register(&host, &own);
    assert_eq!(original.refusal(), None);
    own.is_down.set(true);
    let copy = Process::register(&host.copy(), &store);
    assert_eq!(copy.refusal(), None);
    own.is_down.set(false);
    assert_eq!([original.refusal().is_some(), copy.refusal().is_some()], [false, true]);
}

#[test]
fn a_copy_whose_entry_is_throttled_is_not_admitted() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let original = Process::register(&host, &store);
    assert_eq!(original.refusal(), None);
    store.is_throttling.set(true);
    let copy = Process::register(&host.copy(), &store);
    for _ in 0..3 {
        assert!(copy.refusal().is_some());
    }
    store.is_throttling.set(false);
    assert!(copy.refusal().unwrap().contains("another copy"));
}

#[test]
fn restarts_need_no_operator_and_keep_the_holder_small() {
    for is_single_node in [true, false] {
        let (host, store) = (node(is_single_node), Rc::<MemoryStore>::default());
        for _ in 0..50 {
            let process = Process::register(&host, &store);
            assert_eq!(process.refusal(), None);
            process.stop();
        }
        assert!(store.objects.borrow().values().all(|it| it.len() < 1_000));
        store.is_full.set(true);
        let process = Process::register(&host, &store);
        assert_eq!([process.refusal().is_some(), process.refusal().is_some()], [true, false]);
    }
}

#[test]
fn a_broker_keeps_the_entries_of_its_own_cluster() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let process = Process::register(&host, &store);
    assert_eq!(process.refusal(), None);
    let read = || host.run(Holder::read(&*store, "", "cluster")).unwrap();
    let runs = [50, 60].map(|broker_epoch| {
        host.apply(record::RegisterBroker { broker_id: 2, broker_epoch, ..Default::default() });
        rivals::run_of(&process.1.host.image(), 2).unwrap()
    });
    let (mut holder, condition) = (read().0.unwrap(), read().1);
    holder.runs.extend(runs.clone());
    host.run(holder.write(&*store, ("", "cluster"), condition)).unwrap();
    assert_eq!(process.refusal(), None);
    let holder = read().0.unwrap();
    assert_eq!([&holder.rejected[..], &holder.runs[1..]].concat(), runs);
}

#[test]
fn a_copy_of_a_kafka_cluster_that_has_uploaded_since_needs_a_take_over() {
    let (host, store) = (node(false), Rc::<MemoryStore>::default());
    let process = Process::start(&host, &store);
    let known = process.record_upload(ORDERS, "orders");
    let later = process.1.keys(ORDERS, "orders", &finished(&[(0, 10)], 20)).unwrap().manifest;
    store.objects.borrow_mut().extend([known, later.clone()].map(|key| (key, "{}".into())));
    assert!(process.refusal().unwrap().contains("another copy"));
    assert_eq!(store.objects.borrow().len(), 2);
    store.objects.borrow_mut().remove(&later);
    assert_eq!(process.refusal(), None);
}
