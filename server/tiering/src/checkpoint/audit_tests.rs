//! A broker whose objects disappear from the bucket.

use bytes::Bytes;
use millrace_engine::shard::call::Reply;
use millrace_engine::shard::tiering::TieringReply;
use millrace_formats::types::Uuid;
use millrace_metadata::broker_config::RETENTION_SUSPENDED;
use millrace_metadata::record::Config;
use millrace_store::format::{ChunkIndex, Indexes, ObjectKeys, StoredManifest};

use super::*;
use crate::catalog::{REWRITER, RemoteSegment};
use crate::test_host::{self, MemoryStore, TestHost};
use crate::test_log::{finished, log, objects};

struct Broker {
    host: Rc<TestHost>,
    store: Rc<MemoryStore>,
    tiering: Rc<Tiering>,
    partition: TopicPartition,
}

impl Broker {
    /// It leads a log whose offsets up to 1,000 are remote.
    fn new() -> Self {
        let (host, store) = (TestHost::new(), Rc::new(MemoryStore::default()));
        let log = log(&[(0, 0)], &[1_000]);
        let partition = log.version.partition;
        host.create_topic("orders", partition.topic_id, 1);
        host.apply(Config {
            resource_type: ResourceKind::TOPIC.0,
            resource_name: "orders".into(),
            name: "remote.storage.enable".into(),
            value: Some("true".into()),
        });
        let reply = move || TieringReply::DescribeLog(Ok(Box::new(log.clone())));
        host.on_call(move |_| Reply::Tiering(Box::new(reply())));
        let tiering = test_host::tiering(&host, store.clone());
        tiering.host.spawn(run(Rc::clone(&tiering)));
        let broker = Self { host, store, tiering, partition };
        broker.wait_minutes(2);
        broker
    }

    fn wait_minutes(&self, minutes: u64) {
        self.host.run(self.tiering.host.sleep_ms(minutes * 60_000));
    }

    fn upload(&self, offset: i64, broker: i32) -> ObjectKeys {
        let id = Uuid(1_000 + offset as u128);
        let segment =
            RemoteSegment { id, broker, bytes: 9, ..finished(&[(0, offset)], offset + 1) };
        let files = Indexes {
            offset: Bytes::new(),
            timestamp: "times".into(),
            producer_snapshot: "producers".into(),
            leader_epoch: "epochs".into(),
            transaction: Some("aborted".into()),
        };
        let log = (vec![0; 9], ChunkIndex::plain(self.tiering.config.chunk_bytes, 9));
        let summary = segment.summary(self.partition, "orders");
        let keys = self.tiering.keys(self.partition, "orders", &segment).unwrap();
        self.store.objects.borrow_mut().extend(objects(&keys, log, files, Some(summary)));
        let catalog = &self.tiering.catalog;
        self.host.run(catalog.add(self.partition, "orders", &segment)).unwrap();
        self.host.run(catalog.finish(self.partition, id, None)).unwrap();
        keys
    }

    fn remove(&self, key: &str) -> Bytes {
        self.store.objects.borrow_mut().remove(key).unwrap()
    }

    fn indexes(&self, keys: &ObjectKeys) -> impl PartialEq + std::fmt::Debug + use<> {
        let stored = self.host.run(StoredManifest::download(&*self.store, keys)).unwrap();
        let (manifest, checksums) = stored.decode().unwrap();
        (manifest.chunks, manifest.indexes, checksums)
    }
}

#[test]
fn an_idle_broker_writes_removed_checkpoints_again() {
    let broker = Broker::new();
    let count = |end| broker.store.objects.borrow().keys().filter(|it| it.ends_with(end)).count();
    broker.wait_minutes(30);
    let before = broker.store.objects.borrow().clone();
    broker.wait_minutes(30);
    assert_eq!(*broker.store.objects.borrow(), before);
    broker.store.objects.borrow_mut().retain(|key, _| !key.contains("/clusters/"));
    broker.wait_minutes(11);
    assert_eq!([".metadata", ".checkpoint"].map(count), [1, 1]);
}

#[test]
fn lost_manifests_are_written_again_and_other_losses_are_reported() {
    let broker = Broker::new();
    let keys: Vec<_> = (0..300).map(|offset| broker.upload(offset, 1)).collect();
    let foreign = (0..2_000).map(|n| (format!("{}.{n}.bak", keys[5].log), Bytes::new()));
    broker.store.objects.borrow_mut().extend(foreign);
    let before = broker.indexes(&keys[299]);
    broker.remove(&keys[299].manifest);
    broker.remove(&keys[7].checksums);
    let batches = broker.remove(&keys[0].log);
    let manifest = broker.remove(&keys[250].manifest);
    broker.store.objects.borrow_mut().insert(keys[250].indexes.clone(), "corrupt".into());
    broker.wait_minutes(15);
    assert_eq!(broker.indexes(&keys[299]), before);
    let stats = broker.tiering.current_stats();
    assert_eq!(stats.missing_objects.count, 2);
    assert!(stats.problem().unwrap().contains(&keys[250].manifest));
    let put_back = [(keys[0].log.clone(), batches), (keys[250].manifest.clone(), manifest)];
    broker.store.objects.borrow_mut().extend(put_back);
    broker.wait_minutes(65);
    assert_eq!(broker.tiering.current_stats().problem(), None);
}

#[test]
fn a_missing_plan_is_reported_while_rewritten_segments_need_it() {
    let broker = Broker::new();
    broker.upload(0, REWRITER);
    broker.wait_minutes(15);
    assert!(broker.tiering.current_stats().problem().unwrap().contains("cluster/plan"));
}

#[test]
fn a_manifest_can_be_put_back_after_it_was_written_again() {
    let broker = Broker::new();
    let keys = broker.upload(0, 1);
    let (before, lost) = (broker.indexes(&keys), broker.remove(&keys.manifest));
    broker.wait_minutes(15);
    assert_eq!(broker.indexes(&keys), before);
    let replaced = broker.store.objects.borrow_mut().insert(keys.manifest.clone(), lost.clone());
    assert_ne!(replaced, Some(lost));
    assert_eq!(broker.indexes(&keys), before);
}

#[test]
fn compressed_segments_without_manifests_cost_few_reads_in_each_interval() {
    let broker = Broker::new();
    for keys in (0..400).map(|offset| broker.upload(offset, 1)) {
        broker.remove(&keys.manifest);
        broker.store.objects.borrow_mut().insert(keys.log, b"\x28\xb5\x2f\xfdframe"[..].into());
    }
    for _ in 0..20 {
        let before = broker.store.requests.get();
        broker.wait_minutes(1);
        assert!(broker.store.requests.get() - before < 300);
    }
    assert_eq!(broker.tiering.current_stats().missing_objects.count, 400);
}

#[test]
fn checkpoints_have_the_limits_that_apply_after_a_suspension_of_all_brokers() {
    let broker = Broker::new();
    let saved_ms = |suspended_on: &str| {
        broker.host.apply(Config {
            resource_type: ResourceKind::BROKER.0,
            resource_name: suspended_on.to_owned().into(),
            name: RETENTION_SUSPENDED.into(),
            value: Some("true".into()),
        });
        broker.wait_minutes(2);
        let objects = broker.store.objects.borrow();
        let (_, last) = objects.iter().rfind(|(key, _)| key.ends_with(".checkpoint")).unwrap();
        format::decode::<Checkpoint>(last).unwrap().logs[0].retention_ms
    };
    assert_eq!(["1", ""].map(saved_ms), [-1, TopicConfig::default().retention_ms]);
}
