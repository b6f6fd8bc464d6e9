//! Runs the rounds with the real catalog, a model of a shard, and a store in memory.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::partition::producer_snapshot;
use millrace_engine::shard::call::{Call, Reply};
use millrace_engine::shard::tiering::{SegmentExport, TieredLog, TieringCall, TieringReply};
use millrace_formats::types::Offset;
use millrace_metadata::record;
use millrace_store::format::StoredManifest;
use millrace_store::{
    Condition, ErrorKind, Listed, Object, Pending, Store, StoreError, Upload, Version,
};

use crate::catalog::SegmentState;
use crate::ownership::Owner;
use crate::settings::TieringSettings;
use crate::test_host::{self, MemoryStore, TestHost};
use crate::test_log::{batches, config, log, producer, sealed, set_tiered};
use crate::{Host, Tiering};

/// Writes of some keys take effect, but time out after ten seconds.
struct StuckStore {
    memory: MemoryStore,
    host: Rc<dyn Host>,
    is_stuck: Cell<fn(&str) -> bool>,
}

impl Store for StuckStore {
    fn put(&self, key: &str, pieces: Vec<Bytes>) -> Pending<()> {
        let (host, written) = (Rc::clone(&self.host), self.memory.put(key, pieces));
        if !self.is_stuck.get()(key) {
            return written;
        }
        Box::pin(async move {
            host.sleep_ms(10_000).await;
            Err(StoreError::new(ErrorKind::Unavailable, "timeout"))
        })
    }
    fn get(&self, key: &str, bytes_max: u64) -> Pending<Object> {
        self.memory.get(key, bytes_max)
    }
    fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        self.memory.get_range(key, range)
    }
    fn put_if(&self, key: &str, bytes: Bytes, condition: Condition) -> Pending<Version> {
        self.memory.put_if(key, bytes, condition)
    }
    fn start_upload(&self, key: &str) -> Pending<Box<dyn Upload>> {
        self.memory.start_upload(key)
    }
    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        self.memory.delete(keys)
    }
    fn list(&self, folder: &str, after: Option<&str>, count_max: usize) -> Pending<Vec<Listed>> {
        self.memory.list(folder, after, count_max)
    }
}

fn answer(logs: &mut [TieredLog], call: TieringCall) -> TieringReply {
    match call {
        TieringCall::ListTieredLogs(call) => {
            let next =
                logs.iter().filter(|it| it.is_tiered && Some(it.version.partition) > call.after);
            TieringReply::ListTieredLogs(next.take(2).cloned().collect())
        }
        TieringCall::DescribeLog(call) => {
            TieringReply::DescribeLog(Ok(Box::new(logs[call.0.partition as usize].clone())))
        }
        TieringCall::ExportSegment(_) => TieringReply::ExportSegment(Ok(SegmentExport {
            offset_index: Bytes::new(),
            time_index: Bytes::new(),
            transaction_index: Bytes::new(),
            producer_snapshot: producer_snapshot::encode(
                &[producer(7, Some(3)), producer(8, Some(4))][..=logs[0].has_transactions.into()],
            )
            .into(),
            epochs: logs[0].epochs.clone(),
        })),
        TieringCall::ReadSegment(call) => TieringReply::ReadSegment(Ok(batches(
            call.segment.base_offset..call.segment.next_offset,
        ))),
        TieringCall::MeasureRecords(call) => {
            let local = logs[call.log.partition.partition as usize].sealed.iter();
            let within = local.filter(|it| {
                call.offsets.start <= it.base_offset && it.next_offset <= call.offsets.end
            });
            TieringReply::MeasureRecords(Ok(within.map(|it| it.bytes).sum()))
        }
        TieringCall::RestoreProducers(call) => {
            assert_eq!(call.producers, [producer(7, Some(3))]);
            logs[0].lacks_remote_producers = false;
            TieringReply::RestoreProducers(Ok(true))
        }
        TieringCall::ConfirmUploaded(call) => {
            logs[call.log.partition.partition as usize].uploaded_end = call.uploaded_end;
            TieringReply::ConfirmUploaded(Ok(()))
        }
        TieringCall::RaiseLogStart(call) => {
            let log = &mut logs[call.log.partition.partition as usize];
            log.offsets.advance_log_start(call.offset);
            (log.local_start, log.settled_start) = (call.offset, call.offset);
            TieringReply::RaiseLogStart(Ok(call.offset))
        }
        other => panic!("unexpected {other:?}"),
    }
}

/// Leads partitions with three sealed segments each. The methods are about the first partition.
struct Broker {
    host: Rc<TestHost>,
    store: Rc<StuckStore>,
    tiering: Rc<Tiering>,
    logs: Rc<RefCell<Vec<TieredLog>>>,
}

impl Broker {
    fn new(partitions: i32) -> Self {
        let host = TestHost::new();
        host.settings.update(|it| TieringSettings {
            task_interval_ms: 1_000,
            uploads_max: 2,
            ..it
        });
        let mut logs = vec![log(&[(0, 0)], &[0, 10, 20, 30]); partitions as usize];
        logs.iter_mut().zip(0..).for_each(|(log, index)| log.version.partition.partition = index);
        host.create_topic("orders", logs[0].version.partition.topic_id, partitions);
        let logs = Rc::new(RefCell::new(logs));
        let shard = Rc::clone(&logs);
        host.on_call(move |call| {
            let Call::Tiering(call) = call else { panic!("unexpected call") };
            Reply::Tiering(Box::new(answer(&mut shard.borrow_mut(), *call)))
        });
        let store = Rc::new(StuckStore {
            memory: MemoryStore::default(),
            host: host.clone(),
            is_stuck: Cell::new(|_| false),
        });
        let tiering = test_host::tiering(&host, store.clone());
        tiering.host.spawn(super::run(Rc::clone(&tiering)));
        Self { host, store, tiering, logs }
    }

    fn uploaded() -> Self {
        let broker = Self::new(1);
        assert_eq!(broker.after(2), (30, 12));
        broker
    }

    /// Returns the confirmed end and the number of objects after some seconds.
    fn after(&self, seconds: u64) -> (Offset, usize) {
        self.host.run(self.tiering.host.sleep_ms(seconds * 1_000 + 1));
        let objects = self.store.memory.objects.borrow();
        (self.logs.borrow()[0].uploaded_end, objects.keys().filter(|it| it.contains("/0/")).count())
    }

    fn change<T>(&self, change: impl FnOnce(&mut TieredLog) -> T) -> T {
        change(&mut self.logs.borrow_mut()[0])
    }
}

#[test]
fn long_outage_adds_one_record_and_ends_unaided() {
    let broker = Broker::new(1);
    broker.store.is_stuck.set(|key| key.ends_with("manifest"));
    assert_eq!(broker.after(300), (0, 4));
    broker.store.memory.is_down.set(true);
    broker.after(300);
    assert_eq!(broker.host.logs.borrow().values().flatten().count(), 1);
    let stats = broker.tiering.current_stats();
    assert!(stats.store_problem.is_some());
    assert!(stats.partitions.values().any(|it| it.is_failing && it.pending_bytes == 3_000));
    broker.store.is_stuck.set(|_| false);
    broker.store.memory.is_down.set(false);
    assert_eq!(broker.after(4), (30, 12));
    let stats = broker.tiering.current_stats();
    assert!(stats.store_problem.is_none());
    assert!(stats.partitions.values().any(|it| !it.is_failing && it.remote_bytes == 3_000));
}

// KAFKA-19425
#[test]
fn uploads_start_when_the_catalog_becomes_available() {
    let broker = Broker::new(1);
    broker.host.are_leaders_down.set(true);
    assert_eq!(broker.after(300), (0, 0));
    broker.host.are_leaders_down.set(false);
    assert_eq!(broker.after(20), (30, 12));
}

#[test]
fn stuck_partitions_do_not_delay_others() {
    let broker = Broker::new(7);
    broker.store.is_stuck.set(|key| !key.contains("/0/"));
    broker.change(|log| config(log).remote_log_copy_disable = true);
    assert_eq!(broker.after(65), (0, 0));
    broker.change(|log| config(log).remote_log_copy_disable = false);
    assert_eq!(broker.after(2), (30, 12));
}

#[test]
fn quota_limits_uploads_until_it_is_lifted() {
    let broker = Broker::new(1);
    broker.host.settings.update(|it| TieringSettings { upload_bytes_per_second: Some(100), ..it });
    assert_eq!([9, 3].map(|seconds| broker.after(seconds).0), [0, 10]);
    broker.host.settings.update(|it| TieringSettings { upload_bytes_per_second: None, ..it });
    assert_eq!(broker.after(2), (30, 12));
}

// KAFKA-17428
#[test]
fn failed_upload_is_removed_even_if_its_requests_land_late() {
    let broker = Broker::new(1);
    broker.store.is_stuck.set(|key| key.ends_with("manifest"));
    assert_eq!(broker.after(5), (0, 4));
    let late = broker.store.memory.objects.borrow().clone();
    broker.store.is_stuck.set(|_| false);
    broker.change(|log| log.version.generation += 1);
    assert_eq!(broker.after(10), (30, 12));
    broker.store.memory.objects.borrow_mut().extend(late);
    assert_eq!([1, 30].map(|seconds| broker.after(seconds).1), [16, 12]);
    assert_eq!(broker.tiering.current_stats().catalog_segments, 3);
}

#[test]
fn upload_that_outlasts_its_deletion_leaves_no_objects() {
    let broker = Broker::new(1);
    broker.host.settings.update(|it| TieringSettings { upload_bytes_per_second: Some(10), ..it });
    broker.after(2);
    broker.change(|log| config(log).retention_bytes = 0);
    assert_eq!([50, 60].map(|seconds| broker.after(seconds).1), [0, 0]);
}

#[test]
fn deposed_leader_deletes_nothing() {
    let broker = Broker::uploaded();
    broker.change(|log| config(log).retention_bytes = 2_000);
    assert_eq!(broker.after(2).1, 8);
    let topic_id = broker.change(|log| log.version.partition.topic_id);
    broker.host.apply(record::PartitionChange {
        topic_id,
        partition_id: 0,
        leader: -1,
        ..Default::default()
    });
    broker.change(|log| config(log).retention_bytes = 0);
    assert_eq!(broker.after(100).1, 8);
}

#[test]
fn deleted_topic_loses_only_its_recorded_objects() {
    let broker = Broker::uploaded();
    let topic_id = broker.logs.take()[0].version.partition.topic_id;
    let unknown = format!("orders-{topic_id}/0/unknown.log");
    broker.store.memory.objects.borrow_mut().insert(unknown.clone(), Bytes::new());
    broker.host.delete_topic(topic_id);
    broker.host.run(broker.tiering.host.sleep_ms(40_000));
    let left = ["millrace/clusters/cluster/holder.json", "millrace/owner.json", &unknown];
    assert!(broker.store.memory.objects.borrow().keys().eq(left));
    assert_eq!(broker.tiering.current_stats().catalog_segments, 0);
}

#[test]
fn turning_tiering_off_deletes_and_turning_it_on_uploads_again() {
    let broker = Broker::uploaded();
    broker.change(|log| set_tiered(log, false));
    broker.change(|log| log.uploaded_end = 0);
    assert_eq!(broker.after(2), (0, 0));
    broker.change(|log| set_tiered(log, true));
    assert_eq!([2, 100].map(|seconds| broker.after(seconds)), [(30, 12); 2]);
}

#[test]
fn late_deletion_by_a_leader_that_saw_tiering_off_loses_nothing() {
    let broker = Broker::uploaded();
    broker.change(|log| [false, true].map(|is_tiered| set_tiered(log, is_tiered)));
    assert_eq!(broker.after(30), (0, 12));
    let (catalog, partition) =
        (&broker.tiering.catalog, broker.change(|log| log.version.partition));
    let ids: Vec<_> = catalog.cached(partition).unwrap().iter().take(2).map(|it| it.id).collect();
    broker.host.run(catalog.set_state(partition, &ids, SegmentState::DeleteStarted)).unwrap();
    assert_eq!(broker.after(40), (30, 12));
    assert_eq!(broker.tiering.current_stats().uploads.count, 5);
    assert_eq!(broker.change(|log| log.offsets.log_start()), 0);
}

#[test]
fn deletion_that_is_recorded_after_the_local_one_loses_nothing() {
    let broker = Broker::uploaded();
    broker.change(|it| *it = log(&[(0, 0)], &[20, 30]));
    broker.after(2);
    let contents = || {
        let objects = broker.store.memory.objects.borrow();
        let has_id = |key: &str| key.ends_with("manifest") || key.ends_with("checksums");
        Vec::from_iter(objects.iter().filter(|it| !has_id(it.0)).map(|it| it.1.clone()))
    };
    let (before, catalog) = (contents(), &broker.tiering.catalog);
    let partition = broker.change(|log| log.version.partition);
    let ids: Vec<_> = catalog.cached(partition).unwrap().iter().map(|it| it.id).collect();
    broker.host.run(catalog.set_state(partition, &ids, SegmentState::DeleteStarted)).unwrap();
    broker.store.memory.is_down.set(true);
    broker.after(100);
    broker.change(|log| config(log).remote_log_copy_disable = true);
    broker.store.memory.is_down.set(false);
    assert_eq!(broker.after(40), (30, 12));
    assert_eq!(contents(), before);
    assert_eq!(catalog.cached(partition).unwrap().finished_from(0).count(), 3);
    for segment in catalog.cached(partition).unwrap().finished_from(0) {
        let keys = broker.tiering.keys(partition, "orders", &segment).unwrap();
        let stored = broker.host.run(StoredManifest::download(&*broker.store, &keys)).unwrap();
        assert!(stored.decode().unwrap().1.is_some());
    }
    assert_eq!(broker.change(|log| log.offsets.log_start()), 0);
}

#[test]
fn leader_that_has_recorded_a_deletion_late_leaves_the_objects() {
    let broker = Broker::uploaded();
    let (logs, catalog) = (Rc::clone(&broker.logs), Rc::clone(&broker.tiering.catalog));
    broker.host.on_call(move |call| {
        let Call::Tiering(call) = call else { panic!("unexpected call") };
        let mut logs = logs.borrow_mut();
        let segments = catalog.cached(logs[0].version.partition).unwrap();
        if !logs[0].is_tiered && segments.deleted_end().is_some() {
            logs[0] = log(&[(0, 0)], &[30]);
        }
        Reply::Tiering(Box::new(answer(&mut logs, *call)))
    });
    broker.change(|log| set_tiered(log, false));
    assert_eq!(broker.after(100), (30, 12));
    assert_eq!(broker.change(|log| log.offsets.log_start()), 0);
}

#[test]
fn lost_segments_are_uploaded_again_unless_the_bucket_may_be_the_wrong_one() {
    for (local, first_lost, expected) in
        [(10, 10, (30, 12)), (10, 0, (10, 0)), (0, 10, (30, 12)), (0, 0, (0, 0))]
    {
        let broker = Broker::uploaded();
        broker.change(|it| *it = log(&[(0, 0)], &Vec::from_iter((local..=30).step_by(10))));
        let first = format!("{first_lost:020}");
        let is_kept = |key: &str| key.split_once("/0/").is_none_or(|(_, name)| *name < *first);
        broker.store.memory.objects.borrow_mut().retain(|key, _| is_kept(key));
        assert_eq!(broker.after(60), expected);
    }
}

#[test]
fn only_an_accepted_gap_is_filled() {
    for (lost_end, objects) in [(Some(45), 16), (Some(44), 12), (None, 12)] {
        let broker = Broker::uploaded();
        broker.change(|it| *it = TieredLog { lost_end, uploaded_end: 45, ..log(&[(0, 0)], &[45]) });
        assert_eq!(broker.after(10).1, objects);
    }
}

#[test]
fn a_filler_aborts_the_transactions_whose_markers_it_replaces() {
    let broker = Broker::uploaded();
    let repaired = TieredLog { lost_end: Some(45), ..log(&[(0, 0)], &[45]) };
    broker.change(|it| *it = repaired.clone());
    broker.after(10);
    let segments = broker.tiering.catalog.cached(repaired.version.partition).unwrap();
    let filler = segments.finished_from(30).next().unwrap();
    // Only the transaction index can tell that it was open before the marker.
    let open = [30, 31].map(|offset| {
        let found = broker.host.run(broker.tiering.producers_at(&repaired, &filler, offset));
        found.unwrap()[0].transaction_first_offset
    });
    assert_eq!(open, [Some(3), None]);
}

#[test]
fn a_gap_with_too_few_offsets_for_its_abort_markers_is_not_filled() {
    for (end, objects) in [(31, 12), (32, 16)] {
        let broker = Broker::new(1);
        broker.change(|it| it.has_transactions = true);
        assert_eq!(broker.after(2), (30, 12));
        let lost_end = Some(end);
        broker
            .change(|it| *it = TieredLog { lost_end, uploaded_end: end, ..log(&[(0, 0)], &[end]) });
        assert_eq!(broker.after(10).1, objects);
    }
}

#[test]
fn lost_producers_come_from_the_store() {
    let broker = Broker::uploaded();
    broker.store.memory.is_down.set(true);
    broker
        .change(|it| *it = TieredLog { lacks_remote_producers: true, ..log(&[(0, 0)], &[15, 30]) });
    for is_down in [true, false] {
        broker.store.memory.is_down.set(is_down);
        broker.after(5);
        assert_eq!(broker.change(|log| log.lacks_remote_producers), is_down);
    }
}

#[test]
fn incomplete_objects_release_no_segment_and_are_uploaded_again() {
    let faults: [fn(&mut Bytes) -> bool; 2] = [|_| false, |it| !it.split_off(5).is_empty()];
    for (fault, suffix) in faults.into_iter().flat_map(|it| [(it, ".log"), (it, ".indexes")]) {
        let broker = Broker::uploaded();
        let is_hit = |key: &str| key.contains("000010-") && key.ends_with(suffix);
        broker.store.memory.objects.borrow_mut().retain(|key, it| !is_hit(key) || fault(it));
        broker.change(|log| (log.is_leader, log.uploaded_end) = (false, 0));
        assert_eq!(broker.after(10).0, 10);
        broker.change(|log| log.is_leader = true);
        assert_eq!(broker.after(60), (30, 12));
    }
}

#[test]
fn replica_keeps_records_that_an_upload_lacks_and_replaces_it_as_leader() {
    let broker = Broker::uploaded();
    let (catalog, partition) =
        (&broker.tiering.catalog, broker.change(|log| log.version.partition));
    let second = || catalog.cached(partition).unwrap().finished_from(10).next().unwrap().id;
    let before = second();
    broker.change(|log| {
        (log.is_leader, log.uploaded_end) = (false, 0);
        log.sealed[1].bytes += sealed(0..1).bytes;
    });
    assert_eq!((broker.after(10).0, second()), (10, before));
    broker.change(|log| (log.is_leader, config(log).remote_copy_lag_ms) = (true, -1));
    broker.after(2);
    assert_ne!(second(), before);
}

#[test]
fn a_failing_filler_adds_one_record() {
    let broker = Broker::uploaded();
    let records = || broker.host.logs.borrow().values().flatten().count();
    let before = records();
    broker.store.is_stuck.set(|key| key.ends_with("indexes"));
    broker.change(|it| *it = TieredLog { lost_end: Some(45), ..log(&[(0, 0)], &[45]) });
    broker.after(100);
    assert_eq!(records(), before + 1);
    broker.store.is_stuck.set(|_| false);
    assert_eq!(broker.after(20).1, 16);
}

#[test]
fn a_gap_is_not_filled_while_another_replica_may_have_its_records() {
    let broker = Broker::uploaded();
    let topic_id = broker.change(|log| log.version.partition.topic_id);
    let (replicas, leader) =
        (vec![broker.tiering.host.node_id(), 9], broker.tiering.host.node_id());
    broker.host.apply(record::Partition {
        topic_id,
        partition_id: 0,
        isr: replicas.clone(),
        replicas,
        leader,
        leader_epoch: 0,
        ..Default::default()
    });
    broker.change(|it| *it = TieredLog { lost_end: Some(45), ..log(&[(0, 0)], &[45]) });
    assert_eq!(broker.after(20).1, 12);
}

#[test]
fn follower_confirms_only_what_it_finds_in_the_store() {
    let broker = Broker::uploaded();
    broker.store.memory.objects.borrow_mut().retain(|key, _| !key.contains("000010-"));
    broker.change(|log| (log.is_leader, log.uploaded_end) = (false, 0));
    assert_eq!(broker.after(10), (10, 8));
}

#[test]
fn broker_stops_for_good_when_another_cluster_takes_the_prefix() {
    let broker = Broker::uploaded();
    let (old, version) = broker.host.run(Owner::read(&*broker.store, "")).unwrap().unwrap();
    let new = Owner { cluster_id: "new".into(), restored_from: Some(old.cluster_id), ..old };
    broker.host.run(new.write(&*broker.store, "", Condition::Matches(version))).unwrap();
    broker.after(new.lease_ms / 1_000);
    broker.store.memory.objects.borrow_mut().remove("millrace/owner.json").unwrap();
    let before = broker.store.memory.objects.borrow().clone();
    broker.change(|it| *it = log(&[(0, 10)], &[10, 20, 30, 40]));
    assert_eq!(broker.after(100).0, 10);
    assert_eq!(*broker.store.memory.objects.borrow(), before);
    assert!(
        broker.tiering.current_stats().store_problem.unwrap().contains("restored from this one")
    );
}
