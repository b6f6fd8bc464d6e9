//! Bugs that Kafka's quorum has had. Those of its decisions about brokers and partitions are tested with the engine's controller.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_controller::QuorumSettings;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::NodeId;
use millrace_metadata::loader::MetadataLoader;
use millrace_metadata::record::{BeginTransaction, EndTransaction};
use millrace_metadata::snapshot::{self, SnapshotId};

use crate::clients::{fetch_request, new_topic};
use crate::cluster::{Cluster, LISTENER, LOG_DIR, running, settings};
use crate::kafka::{KAFKA, KafkaLeader, KafkaLog, topic};
use crate::migration::beside_kafka;

/// Where the checksum of a batch is, and where the bytes that it covers begin.
const CHECKSUM: std::ops::Range<usize> = 17..21;

/// The batches at the start of these bytes.
fn batches(mut bytes: &[u8]) -> Vec<(BatchHeader, Vec<u8>)> {
    let mut found = Vec::new();
    while let Ok(header) = BatchHeader::parse(bytes) {
        let (batch, rest) = bytes.split_at(header.size_bytes());
        found.push((header, batch.to_vec()));
        bytes = rest;
    }
    found
}

/// The files of a machine's log with this extension, in order.
fn files(cluster: &Cluster, host: NodeId, extension: &str) -> Vec<(String, Vec<u8>)> {
    let tree = cluster.machines[&host].sim.copy_tree(Path::new(LOG_DIR));
    let files = tree.into_iter().filter_map(|(path, file)| {
        let file = file.filter(|_| path.extension().is_some_and(|it| it == extension))?;
        let mut bytes = file.written_bytes();
        // The last record ends with a zero.
        bytes.resize(file.size().min(bytes.len() as u64 + 1_000) as usize, 0);
        Some((path.file_name()?.to_str()?.to_owned(), bytes))
    });
    files.collect()
}

fn stored_batches(cluster: &Cluster, host: NodeId) -> Vec<(BatchHeader, Vec<u8>)> {
    files(cluster, host, "log").iter().flat_map(|(_, bytes)| batches(bytes)).collect()
}

/// Checks that each snapshot has the metadata of the batches of `log` before its id. Returns the offsets of these ids.
fn check_snapshots(cluster: &Cluster, log: Vec<(BatchHeader, Vec<u8>)>) -> Vec<i64> {
    let (mut loader, mut images) = (MetadataLoader::new(), BTreeMap::new());
    for (header, batch) in log {
        loader.feed(&batch).expect("the log is valid");
        let id = (header.next_offset(), header.partition_leader_epoch);
        images.extend(loader.take_update().map(|update| (id, update.image)));
    }
    let check = |(name, bytes): (String, Vec<u8>)| {
        let id = SnapshotId::from_file_name(&name).expect("it is a snapshot");
        let read = snapshot::read(id, &bytes).expect("it is valid");
        let image = MetadataLoader::from_snapshot(id, read).finish().image;
        assert_eq!(Some(&image), images.get(&(id.end_offset, id.epoch)), "{name}");
        id.end_offset
    };
    files(cluster, 1, "checkpoint").into_iter().map(check).collect()
}

/// KAFKA-14618.
#[test]
fn the_id_of_a_snapshot_is_the_end_of_its_last_batch() {
    let mut only = settings(1, 1);
    only.snapshots.record_bytes_max = 500;
    let mut cluster = Cluster::new(0, [only]);
    cluster.start(1);
    // The first segment is removed once there are two snapshots.
    let mut log = BTreeMap::new();
    cluster.wait_for("writes", |cluster| {
        for _ in 0..100 {
            cluster.run_for(1);
            log.extend(stored_batches(cluster, 1).into_iter().map(|it| (it.0.base_offset, it)));
        }
        cluster.ledger.borrow().topics.len() >= 10
    });
    log.extend(stored_batches(&cluster, 1).into_iter().map(|it| (it.0.base_offset, it)));
    assert!(check_snapshots(&cluster, log.into_values().collect()).len() >= 3);
}

/// KAFKA-17713.
#[test]
fn a_snapshot_ends_neither_inside_a_batch_nor_inside_a_transaction() {
    let mut eager: QuorumSettings = beside_kafka(1);
    eager.snapshots.record_bytes_max = 1;
    let mut cluster = Cluster::new(0, [eager]);
    let mut log = KafkaLog::new(&[KAFKA]);
    let before = log.end;
    log.append(vec![topic("before"), BeginTransaction::default().into(), topic("first")]);
    log.append(vec![topic("second")]);
    log.append(vec![topic("third"), EndTransaction::default().into(), topic("after")]);
    cluster.network.kafka.replace(Some(KafkaLeader::new(log.clone())));
    cluster.start(1);
    cluster.run_for(3_000);
    assert_eq!(check_snapshots(&cluster, batches(&log.bytes())), [before, log.end]);
}

/// KAFKA-14275.
#[test]
fn a_standby_that_cannot_apply_a_record_stops() {
    let (mut cluster, leader) = running([]);
    let standby = leader % 3 + 1;
    cluster.run_for(2_000);
    cluster.kill(standby);
    cluster.edit_last_segment(standby, |segment| {
        segment.push(0);
        let mut stored = batches(segment);
        let (_, batch) = stored.last_mut().expect("there are batches");
        let name = batch.windows(6).position(|it| it == b"topic-").expect("it creates a topic");
        // The type of the record, which its version and the length of the name follow.
        batch[name - 3] = 99;
        let checksum = crc32c::crc32c(&batch[CHECKSUM.end..]);
        batch[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
        *segment = stored.into_iter().flat_map(|(_, batch)| batch).collect();
    });
    let leaders = cluster.ledger.borrow().leaders.clone();
    let message = cluster.failure_of(standby);
    assert!(message.contains("cannot apply the metadata log"), "{message}");
    cluster.check_convergence();
    assert_eq!(cluster.ledger.borrow().leaders, leaders);
}

/// KAFKA-15489: brokers that still reach it must not keep it as their controller.
#[test]
fn an_isolated_leader_resigns() {
    let (mut cluster, leader) = running([]);
    cluster.isolate(leader);
    cluster.run_for(2 * cluster.machines[&leader].settings.leader_timeout_ms + 500);
    let status = cluster.status(leader);
    assert_eq!((status.is_active, status.leader_id), (false, None));
    cluster.wait_for_writes(3);
    let leaders = cluster.ledger.borrow().leaders.clone();
    cluster.network.cuts.take();
    cluster.check_convergence();
    assert_eq!(cluster.ledger.borrow().leaders, leaders, "its return causes no election");
}

/// KAFKA-18723.
#[test]
fn truncation_does_not_change_a_response_that_is_being_sent() {
    let (mut cluster, leader) = running([]);
    cluster.isolate(leader);
    let response = cluster.on(leader, async |quorum| {
        drop(quorum.call(new_topic("uncommitted".to_owned())));
        let mut request = fetch_request(quorum.status().epoch, 0, 0);
        request.max_bytes = i32::MAX;
        quorum.fetch(request, LISTENER).await
    });
    let status = cluster.status(leader);
    assert!(status.log_end > status.high_watermark);
    cluster.wait_for_writes(3);
    cluster.network.cuts.take();
    cluster.check_convergence();
    assert!(cluster.image(leader).topics.by_name("uncommitted").is_none());
    let records = response.responses[0].partitions[0].records.clone().expect("it has records");
    let sent = batches(&records.slices().concat());
    assert!(sent.len() > 10 && stored_batches(&cluster, leader).starts_with(&sent));
}
