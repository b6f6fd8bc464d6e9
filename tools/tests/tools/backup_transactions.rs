//! Tests of transactions in backups. The logs are written up to different steps of their producers, as a backup finds them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use millrace_coordinators::transaction::record::{self, TransactionRecord};
use millrace_coordinators::transaction::{Transaction, TransactionState};
use millrace_engine::boot::METADATA_DIR;
use millrace_engine::log::clean_shutdown::{CLEAN_SHUTDOWN, format_clean_shutdown};
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::log::text_file::{format_header, with_checksum};
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerStates;
use millrace_engine::storage::write::checkpoint_files::{
    CLEAN_SHUTDOWN_RECOVERY_POINTS, format_checkpoint,
};
use millrace_formats::record::batch::{BatchHeader, stamp_leader};
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::record::control::{
    ControlRecord, EndTransactionMarker, LeaderChange, control_batch, end_transaction_batch,
};
use millrace_formats::types::{LogId, TopicPartition, Uuid};
use millrace_offline::backup::{Options, backup, check, restore};
use millrace_offline::directory::PartitionFiles;
use millrace_offline::segment::SegmentReader;

use crate::backup::{Before, VERBOSE};
use crate::test_log_dir::{TestLogDir, segment_file_name};

const TOPICS: [&str; 3] = ["__transaction_state", "__consumer_offsets", "output"];
const STATE: usize = 0;
/// Which of the transactions of each producer commit.
const OUTCOMES: [bool; 3] = [true, true, false];
/// A producer gets its epoch. Each transaction then begins, writes to two logs, is decided, gets two markers, and is completed.
const STEPS: usize = 1 + 7 * OUTCOMES.len();

/// The number of steps after which a transaction is decided.
const fn decided_after(number: usize) -> usize {
    1 + 7 * number + 4
}

#[derive(Debug, Clone, Copy)]
struct Producer {
    /// The version of the transaction protocol.
    version: i16,
    /// How many steps it had made when each of the logs was copied.
    steps: [usize; 3],
}

impl Producer {
    /// The batch of each step, with its log. Three steps share a millisecond.
    fn batches(self, id: i64) -> Vec<(usize, Bytes)> {
        let mut batches: Vec<(usize, Bytes)> = Vec::new();
        let now = |batches: &Vec<_>| 1000 + batches.len() as i64 / 3;
        // In a key and a value of version 0, zeros are an id without a transaction.
        let Ok(TransactionRecord::State(_, mut state)) = record::decode(&[0; 4], Some(&[0; 37]))
        else {
            panic!("zeros are no state");
        };
        (state.producer.id, state.transaction_version) = (id, self.version);
        let store = |batches: &mut Vec<_>, state: &Transaction, name| {
            let (state, now) = (Transaction { state: name, ..state.clone() }, now(batches));
            let stored = record::encode(&id.to_string(), Some(&state), 2, now);
            let (key, value) = (stored.key.as_deref(), stored.value.as_deref());
            batches.push((STATE, single_record(BatchOptions::default(), now, key, value).unwrap()));
        };
        store(&mut batches, &state, TransactionState::Empty);
        state.partitions = TOPICS[1..].iter().map(|it| (Arc::from(*it), [0].into())).collect();
        for (number, commit) in OUTCOMES.into_iter().enumerate() {
            state.start_ms = now(&batches);
            store(&mut batches, &state, TransactionState::Ongoing);
            let options = BatchOptions {
                producer_id: id,
                producer_epoch: state.producer.epoch,
                transactional: true,
                ..BatchOptions::default()
            };
            // The timestamps of clients mean nothing.
            let data = single_record(options, 5, None, Some(&[number as u8])).unwrap();
            batches.extend([(1, data.clone()), (2, data)]);
            state.producer.epoch += i16::from(self.version >= 2);
            let [decided, completed] = match commit {
                true => [TransactionState::PrepareCommit, TransactionState::CompleteCommit],
                false => [TransactionState::PrepareAbort, TransactionState::CompleteAbort],
            };
            store(&mut batches, &state, decided);
            for log in [1, 2] {
                let end = EndTransactionMarker { commit, coordinator_epoch: 0 };
                let marker = end_transaction_batch(id, state.producer.epoch, now(&batches), end);
                batches.push((log, marker.unwrap()));
            }
            store(&mut batches, &state, completed);
        }
        batches
    }

    /// The transactions that its coordinator has committed.
    fn committed(self) -> Vec<u8> {
        let is_committed = |it: &usize| OUTCOMES[*it] && self.steps[STATE] >= decided_after(*it);
        (0..OUTCOMES.len()).filter(is_committed).map(|number| number as u8).collect()
    }
}

/// Producers of both protocols for all moments at which the logs can be copied in an order.
fn producers_for_order(order: [usize; 3]) -> Vec<Producer> {
    let mut producers = Vec::new();
    for first in 0..=STEPS {
        for second in first..=STEPS {
            for third in BTreeSet::from([second, STEPS.min(second + 3), STEPS]) {
                let mut steps = [0; 3];
                [steps[order[0]], steps[order[1]], steps[order[2]]] = [first, second, third];
                producers.extend([0, 2].map(|version| Producer { version, steps }));
            }
        }
    }
    producers
}

/// A single node that is running.
struct Node {
    data: TestLogDir,
    room: TestLogDir,
}

impl Node {
    fn new(producers: &[Producer]) -> Self {
        let node = Self { data: TestLogDir::new(), room: TestLogDir::new() };
        node.data.remove_clean_shutdown_marker();
        fs::remove_dir_all(node.data.partition_dir()).unwrap();
        let change = LeaderChange { leader_id: 1, voters: Vec::new(), granting_voters: Vec::new() };
        let options = BatchOptions { partition_leader_epoch: 1, ..BatchOptions::default() };
        let first = control_batch(options, 0, &[ControlRecord::LeaderChange(change)]).unwrap();
        fs::create_dir(node.data.path.join(METADATA_DIR)).unwrap();
        fs::write(node.metadata_segment(), first).unwrap();
        for log in 0..TOPICS.len() {
            fs::create_dir(log_path(&node.data.path, log)).unwrap();
            node.write_metadata(log, PartitionMetadata::new(topic_id(log), 0));
        }
        node.write_logs(producers);
        node
    }

    fn metadata_segment(&self) -> PathBuf {
        self.data.path.join(METADATA_DIR).join(segment_file_name(0, FileKind::Log))
    }

    fn write_metadata(&self, log: usize, metadata: PartitionMetadata) {
        let path = log_path(&self.data.path, log).join(PARTITION_METADATA);
        fs::write(path, metadata.to_text()).unwrap();
    }

    /// Writes the logs in the order of the steps. A data log gets a new segment for the second and the third transaction.
    fn write_logs(&self, producers: &[Producer]) {
        let batches: Vec<_> = (0..).zip(producers).map(|(id, it)| it.batches(id)).collect();
        for log in 0..TOPICS.len() {
            let path =
                |base, kind| log_path(&self.data.path, log).join(segment_file_name(base, kind));
            let (mut states, mut bytes, mut base, mut offset) =
                (ProducerStates::default(), Vec::new(), 0, 0);
            for step in 0..STEPS {
                let written = producers.iter().zip(&batches).filter(|(it, _)| step < it.steps[log]);
                for (_, batch) in written.map(|(_, all)| &all[step]).filter(|(to, _)| *to == log) {
                    let mut batch = batch.to_vec();
                    stamp_leader(batch.first_chunk_mut().unwrap(), offset, 0);
                    let header = BatchHeader::parse(&batch).unwrap();
                    states.replay(&header, EndTransactionMarker::from_batch(&header, &batch));
                    bytes.extend(batch);
                    offset += 1;
                }
                let is_reached = producers.iter().any(|it| step < it.steps[log]);
                if log != STATE && step % 7 == 0 && step + 1 < STEPS && is_reached && offset > base
                {
                    fs::write(path(base, FileKind::Log), std::mem::take(&mut bytes)).unwrap();
                    fs::write(path(base, FileKind::TransactionIndex), []).unwrap();
                    let snapshot = producer_snapshot::encode(&states.snapshot());
                    fs::write(path(offset, FileKind::ProducerSnapshot), snapshot).unwrap();
                    base = offset;
                }
            }
            fs::write(path(base, FileKind::Log), bytes).unwrap();
        }
    }

    fn backup_dir(&self) -> PathBuf {
        self.room.path.join("backup")
    }

    fn restored_dir(&self) -> PathBuf {
        self.room.path.join("restored")
    }

    fn back_up(&self, out: &mut dyn io::Write) -> BTreeSet<String> {
        let log_dirs = std::slice::from_ref(&self.data.path);
        backup(log_dirs, &self.backup_dir(), VERBOSE, out).unwrap().problems
    }

    /// Makes a backup as release 0.3 does, with the logs as they are.
    fn back_up_without_cut(&self) {
        let mut entries = vec!["log-dirs 1\n".to_owned()];
        let entries_of = |dir: &Path| fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
        for top in entries_of(&self.data.path) {
            let files = if top.is_dir() { entries_of(&top).collect() } else { vec![top] };
            for file in files {
                let name = file.strip_prefix(&self.data.path).unwrap();
                let (bytes, copy) =
                    (fs::read(&file).unwrap(), self.backup_dir().join("log-dir-0").join(name));
                let (len, crc) = (bytes.len(), crc32c::crc32c(&bytes));
                entries.push(format!("file 0 {} {len} {crc:08x}\n", name.display()));
                fs::create_dir_all(copy.parent().unwrap()).unwrap();
                fs::write(copy, bytes).unwrap();
            }
        }
        let text = with_checksum(format_header(0, entries.len()) + &entries.concat());
        fs::write(self.backup_dir().join("millrace-backup"), text).unwrap();
    }

    /// Returns the problems, which `--check` must predict.
    fn restore(&self) -> Vec<String> {
        let (from, to) = (self.backup_dir(), [self.restored_dir()]);
        let problems = restore(&from, &to, Options::default(), &mut io::sink()).unwrap().problems;
        assert_eq!(check(&from).unwrap().problems, problems);
        problems.into_iter().collect()
    }
}

fn topic_id(log: usize) -> Uuid {
    Uuid(100 + log as u128)
}

fn log_path(log_dir: &Path, log: usize) -> PathBuf {
    log_dir.join(format!("{}-0", TOPICS[log]))
}

/// What a broker finds in a log directory.
#[derive(Default)]
struct Content {
    coordinator: BTreeMap<i64, Transaction>,
    producers: [ProducerStates; 3],
    /// The transactions that each producer has committed in each log.
    committed: BTreeMap<(i64, usize), Vec<u8>>,
    /// The number of records, whether they are committed or not.
    records: usize,
}

impl Content {
    fn read(log_dir: &Path) -> Self {
        let mut content = Self::default();
        for (log, topic) in TOPICS.into_iter().enumerate() {
            let files = PartitionFiles::read(&log_path(log_dir, log), topic.to_owned(), 0).unwrap();
            let (mut open, mut next_offset) = (BTreeMap::<i64, Vec<u8>>::new(), 0);
            for &base in files.segments.keys() {
                let reader = SegmentReader::open(&files.file_path(base, FileKind::Log)).unwrap();
                let end = reader.scan(base, &[], |batch| {
                    let (header, id) = (batch.header, batch.header.producer_id);
                    assert_eq!(
                        std::mem::replace(&mut next_offset, header.next_offset()),
                        header.base_offset
                    );
                    let end = EndTransactionMarker::from_batch(header, batch.bytes);
                    content.producers[log].replay(header, end);
                    let decoded = RecordBatch::decode(header, batch.bytes, 1 << 20).unwrap();
                    let found = decoded.records().next().unwrap().unwrap();
                    if let Some(end) = end {
                        let ended = open.remove(&id).filter(|_| end.commit).unwrap_or_default();
                        content.committed.entry((id, log)).or_default().extend(ended);
                    } else if log != STATE {
                        open.entry(id).or_default().extend(found.value.unwrap());
                        content.records += 1;
                    } else if let Ok(TransactionRecord::State(_, state)) =
                        record::decode(found.key.unwrap(), found.value)
                    {
                        content.coordinator.insert(state.producer.id, state);
                    }
                });
                assert_eq!(end.unwrap().position, files.segments[&base]);
            }
        }
        content
    }

    fn committed(&self, id: i64, log: usize) -> Vec<u8> {
        self.committed.get(&(id, log)).cloned().unwrap_or_default()
    }

    /// Expects that the coordinator ends every open transaction, and that its next epoch is accepted.
    fn expect_usable(&self, id: i64, producer: Producer) {
        let state = self.coordinator.get(&id);
        for found in self.producers.iter().filter_map(|producers| producers.get(id)) {
            assert!(state.is_none_or(|it| it.producer.epoch >= found.epoch()), "{producer:?}");
            let is_open = found.transaction_first_offset().is_some();
            assert!(!is_open || state.is_some_and(|it| it.state.is_open()), "{producer:?}");
        }
    }

    fn expect_cut(&self, producers: &[Producer]) {
        for (id, &producer) in (0..).zip(producers) {
            self.expect_usable(id, producer);
            assert!(self.coordinator.get(&id).is_none_or(|it| !it.state.is_open()), "{producer:?}");
            for log in [1, 2] {
                assert_eq!(self.committed(id, log), producer.committed(), "{producer:?}");
            }
        }
    }
}

#[test]
fn a_backup_commits_exactly_the_transactions_that_its_coordinators_have_decided() {
    // A producer that its coordinator does not know yet is newer than all others, so it has a test of its own.
    let mut producers = producers_for_order([0, 1, 2]);
    producers.retain(|producer| producer.steps[STATE] > 0);
    let node = Node::new(&producers);
    assert_eq!(node.back_up(&mut io::sink()), [].into());
    assert!(node.restore().is_empty());
    let restored = Content::read(&node.restored_dir());
    restored.expect_cut(&producers);
    assert_eq!(restored.records, Content::read(&node.data.path).records);
}

#[test]
fn transactions_that_end_while_the_coordinators_are_copied_are_aborted() {
    for (version, steps) in [(0, 0), (0, decided_after(0)), (2, decided_after(0) + 3)] {
        let [before, after] = [steps, STEPS].map(|it| [Producer { version, steps: [it; 3] }]);
        let node = Node::new(&before);
        let mut out = Before(TOPICS[STATE].to_owned(), Some(|| node.write_logs(&after)));
        assert_eq!(node.back_up(&mut out), [].into());
        assert!(out.1.is_none() && node.restore().is_empty());
        Content::read(&node.restored_dir()).expect_cut(&before);
    }
}

#[test]
fn a_producer_that_begins_during_the_backup_leaves_nothing_committed_or_open() {
    let producers = [[1, 1, 1], [0, 4, 11]].map(|steps| Producer { version: 0, steps });
    let node = Node::new(&producers);
    node.back_up(&mut io::sink());
    assert!(node.restore().is_empty());
    Content::read(&node.restored_dir()).expect_cut(&producers);
}

#[test]
fn indexes_and_snapshots_of_changed_records_are_left_out() {
    let node = Node::new(&[Producer { version: 2, steps: [8, STEPS, STEPS] }]);
    node.back_up(&mut io::sink());
    node.restore();
    let exists =
        |base, kind| log_path(&node.restored_dir(), 2).join(segment_file_name(base, kind)).exists();
    assert!(exists(0, FileKind::TransactionIndex) && exists(2, FileKind::ProducerSnapshot));
    assert!(!exists(2, FileKind::TransactionIndex) && !exists(4, FileKind::ProducerSnapshot));
}

#[test]
fn a_commit_before_the_recovery_point_is_never_revoked() {
    let node = Node::new(&[Producer { version: 0, steps: [1, STEPS, STEPS] }]);
    let id = |log| LogId {
        partition: TopicPartition { topic_id: topic_id(log), partition: 0 },
        generation: 0,
    };
    let points = format_checkpoint(&[(id(1), 2), (id(2), 2)].into());
    node.data.write_file(CLEAN_SHUTDOWN_RECOVERY_POINTS, points.as_bytes());
    node.back_up(&mut io::sink());
    node.restore();
    let restored = Content::read(&node.restored_dir());
    assert_eq!([1, 2].map(|log| restored.committed(0, log)), [[0], [0]]);
}

#[test]
fn the_open_transactions_of_a_stopped_broker_stay_open() {
    let producers = [4, decided_after(1)].map(|steps| Producer { version: 0, steps: [steps; 3] });
    let node = Node::new(&producers);
    node.data.write_file(CLEAN_SHUTDOWN, format_clean_shutdown(-1).as_bytes());
    node.back_up(&mut io::sink());
    assert!(node.restore().is_empty());
    let [before, after] = [&node.data.path, &node.restored_dir()].map(|dir| Content::read(dir));
    assert_eq!((after.coordinator, after.committed), (before.coordinator, before.committed));
    assert!(after.producers[2].has_open_transaction(0, 0));
}

#[test]
fn a_compaction_that_has_seen_a_revoked_commit_is_reported() {
    let node = Node::new(&[Producer { version: 2, steps: [8, STEPS, STEPS] }]);
    let metadata = PartitionMetadata::new(topic_id(2), 0);
    node.write_metadata(2, metadata.begin_replacement(0, 2).complete_change());
    let problems = node.back_up(&mut io::sink());
    assert!(
        problems.len() == 1
            && problems.iter().all(|it| it.contains("output-0: the broker has compacted"))
    );
}

#[test]
fn a_backup_of_an_earlier_release_is_repaired_and_its_partial_transactions_are_reported() {
    let producers = producers_for_order([1, 0, 2]);
    let node = Node::new(&producers);
    node.back_up_without_cut();
    let problems = node.restore();
    assert!(
        matches!(&problems[..], [it] if it.contains("may be partial in 2 partitions")),
        "{problems:?}"
    );
    let [before, after] = [&node.data.path, &node.restored_dir()].map(|dir| Content::read(dir));
    for (id, &producer) in (0..).zip(&producers) {
        after.expect_usable(id, producer);
        for log in [1, 2] {
            let committed = after.committed(id, log);
            assert!(committed.starts_with(&before.committed(id, log)), "{producer:?}");
            assert!(committed.iter().all(|number| OUTCOMES[usize::from(*number)]), "{producer:?}");
        }
        // The commit was acknowledged before the backup began, but its marker was not written yet.
        if producer.steps[1] == decided_after(0) && producer.steps[STATE] > decided_after(0) + 2 {
            assert_eq!(after.committed(id, 1), [0], "{producer:?}");
        }
    }
}

#[test]
fn a_consistent_backup_of_an_earlier_release_has_no_problem() {
    let producers =
        [4, 8, 11, STEPS].map(|it| [0, 2].map(|version| Producer { version, steps: [it; 3] }));
    let node = Node::new(producers.as_flattened());
    node.back_up_without_cut();
    assert!(node.restore().is_empty());
    assert_eq!(
        Content::read(&node.restored_dir()).coordinator,
        Content::read(&node.data.path).coordinator
    );
}

#[test]
fn the_replicas_of_a_broker_in_a_cluster_are_reported_but_not_changed() {
    let node = Node::new(&[Producer { version: 2, steps: [1, 3, STEPS] }]);
    fs::remove_file(node.metadata_segment()).unwrap();
    assert_eq!(node.back_up(&mut io::sink()), [].into());
    let problems = node.restore();
    assert!(
        matches!(&problems[..], [it] if it.contains("one broker of a cluster")),
        "{problems:?}"
    );
    let [before, after] = [&node.data.path, &node.restored_dir()].map(|dir| Content::read(dir));
    assert_eq!((after.coordinator, after.committed), (before.coordinator, before.committed));
    assert!(after.producers[1].has_open_transactions());
}
