//! Runs a small transaction coordinator on the runtime.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use millrace_base::limits::{LOADING_CALLS_MAX, STALLED_WRITE_MS};
use millrace_formats::record::builder::BatchOptions;
use millrace_formats::record::control::{
    ControlRecord, EndTransactionMarker, end_transaction_batch,
};
use millrace_formats::types::{TopicPartition, Uuid};

use super::*;

const RETRY_MS: u64 = 100;
const HOME: TopicPartition = TopicPartition { topic_id: Uuid(50), partition: 0 };

fn data_partition(partition: i32) -> NamedPartition {
    ("data".into(), partition)
}

#[derive(Debug, Clone)]
enum TestCall {
    /// Commits a transaction. Answered when the decision is stored.
    Commit { producer_id: ProducerId, partitions: BTreeSet<i32> },
    /// Answered after so many milliseconds.
    Wait(u64),
    /// Reads how many transactions have partitions without a marker.
    CountOpen,
    /// The same, but answered when the state is committed.
    CountCommitted,
}

/// Stores the decision to commit a transaction, sends a marker to each of its partitions, and stores that the
/// transaction is complete when all of them have committed it.
#[derive(Debug, Default)]
struct TestCoordinator {
    /// Partitions that have no marker yet.
    open: BTreeMap<ProducerId, BTreeSet<i32>>,
    /// Pending appends, and the transaction if the append stores a decision.
    appends: VecDeque<Option<ProducerId>>,
    sends: BTreeMap<Token, (ProducerId, i32)>,
    next_token: u64,
    retry: BTreeSet<ProducerId>,
    waiting: Vec<(Nanos, Token)>,
    deadline: Option<Nanos>,
    stalls_ms: Vec<u64>,
    /// Producer id of each replayed batch, and the marker of each control batch.
    replayed: Vec<(ProducerId, Option<EndTransactionMarker>)>,
}

impl TestCoordinator {
    fn send_markers(&mut self, producer_id: ProducerId, actions: &mut Vec<Action<usize>>) {
        for partition in self.open.get(&producer_id).into_iter().flatten() {
            let token = Token(self.next_token);
            self.next_token += 1;
            self.sends.insert(token, (producer_id, *partition));
            let end = EndTransactionMarker { commit: true, coordinator_epoch: 1 };
            let producer = ProducerIdAndEpoch { id: producer_id, epoch: 0 };
            let partitions = vec![data_partition(*partition)];
            let markers =
                Markers { producer, end, transaction_version: 0, decided_ms: None, partitions };
            actions.push(Action::Send { markers, token });
        }
    }
}

impl Coordinator for TestCoordinator {
    type Call = TestCall;
    type Reply = usize;
    type Metadata = ();
    type Delta = ();

    const NAME: &'static str = "test coordinator";

    fn is_write(call: &TestCall) -> bool {
        matches!(call, TestCall::Commit { .. })
    }

    fn replay(&mut self, batch: &RecordBatch<'_>) -> usize {
        let mut marker = None;
        for record in batch.records() {
            let record = record.unwrap();
            if batch.header.is_control() {
                let Ok(ControlRecord::EndTransaction(end)) = ControlRecord::parse(&record) else {
                    return 1;
                };
                marker = Some(end);
                continue;
            }
            let producer_id = i64::from_be_bytes(record.key.unwrap().try_into().unwrap());
            match record.value {
                Some(partitions) => {
                    let partitions = partitions.iter().map(|partition| i32::from(*partition));
                    self.open.insert(producer_id, partitions.collect());
                }
                None => drop(self.open.remove(&producer_id)),
            }
        }
        self.replayed.push((batch.header.producer_id, marker));
        0
    }

    fn on_loaded(&mut self, _clock: Clock, (): &(), actions: &mut Vec<Action<usize>>) {
        for producer_id in self.open.keys().copied().collect::<Vec<_>>() {
            self.send_markers(producer_id, actions);
        }
    }

    fn on_metadata(&mut self, _clock: Clock, (): &(), (): &(), _actions: &mut Vec<Action<usize>>) {}

    fn on_marker(&mut self, _producer_id: ProducerId, _is_commit: bool) {
        self.appends.push_back(None);
    }

    fn call(
        &mut self,
        clock: Clock,
        token: Token,
        call: TestCall,
        actions: &mut Vec<Action<usize>>,
    ) {
        match call {
            TestCall::Commit { producer_id, partitions } => {
                let value = partitions.iter().map(|partition| u8::try_from(*partition).unwrap());
                let records = vec![record(producer_id, Some(value.collect()))];
                let replies = vec![(token, partitions.len())];
                self.open.insert(producer_id, partitions);
                self.appends.push_back(Some(producer_id));
                actions.push(Action::Append { records, producer: None, replies });
            }
            TestCall::Wait(ms) => self.waiting.push((clock.monotonic.plus_ms(ms), token)),
            TestCall::CountOpen => actions.push(Action::Reply(token, self.open.len())),
            TestCall::CountCommitted => {
                actions.push(Action::ReplyWhenCommitted(token, self.open.len()));
            }
        }
    }

    fn on_committed(&mut self, _clock: Clock, actions: &mut Vec<Action<usize>>) {
        if let Some(producer_id) = self.appends.pop_front().unwrap() {
            self.send_markers(producer_id, actions);
        }
    }

    fn on_sent(
        &mut self,
        clock: Clock,
        token: Token,
        result: Result<(), SendError>,
        actions: &mut Vec<Action<usize>>,
    ) {
        let (producer_id, partition) = self.sends.remove(&token).unwrap();
        if result.is_err() {
            self.retry.insert(producer_id);
            self.deadline = Some(clock.monotonic.plus_ms(RETRY_MS));
            return;
        }
        let partitions = self.open.get_mut(&producer_id).unwrap();
        partitions.remove(&partition);
        if partitions.is_empty() {
            self.open.remove(&producer_id);
            self.appends.push_back(None);
            let records = vec![record(producer_id, None)];
            actions.push(Action::Append { records, producer: None, replies: Vec::new() });
        }
    }

    fn on_stall_ended(&mut self, _clock: Clock, stall_ms: u64) {
        self.stalls_ms.push(stall_ms);
    }

    fn next_deadline(&self) -> Nanos {
        let waiting = self.waiting.iter().map(|(at, _)| *at);
        waiting.chain(self.deadline).min().unwrap_or(Nanos::NEVER)
    }

    fn tick(&mut self, clock: Clock, actions: &mut Vec<Action<usize>>) {
        let is_due = |at: &Nanos| *at <= clock.monotonic;
        for (_, token) in self.waiting.extract_if(.., |(at, _)| is_due(at)) {
            actions.push(Action::Reply(token, 0));
        }
        if self.deadline.take_if(|at| is_due(at)).is_some() {
            for producer_id in std::mem::take(&mut self.retry) {
                self.send_markers(producer_id, actions);
            }
        }
    }

    fn unload(&mut self, actions: &mut Vec<Action<usize>>) {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        actions.extend(waiting.map(|(_, token)| Action::Reply(token, usize::MAX)));
    }
}

fn record(producer_id: ProducerId, value: Option<Bytes>) -> CoordinatorRecord {
    let key = Some(Bytes::copy_from_slice(&producer_id.to_be_bytes()));
    CoordinatorRecord { timestamp_ms: 0, key, value }
}

/// A runtime with the one coordinator of [`HOME`], and what a shard does for it.
#[derive(Default)]
struct Host {
    runtime: CoordinatorRuntime<TestCoordinator>,
    clock: Clock,
    /// Committed batches of the coordinator's log.
    log: Vec<Bytes>,
    /// Appended batches that are not committed yet.
    appends: VecDeque<Bytes>,
    /// Markers without a result.
    sends: Vec<(SendId, Markers)>,
    replies: Vec<(u64, Result<usize, CoordinatorError>)>,
}

impl Host {
    fn loaded() -> Self {
        let mut host = Self::default();
        host.runtime.load(HOME, TestCoordinator::default());
        host.finish_loading();
        host
    }

    fn update(
        &mut self,
        update: impl FnOnce(&mut CoordinatorRuntime<TestCoordinator>, Clock, &mut Vec<Operation<usize>>),
    ) {
        let mut operations = Vec::new();
        update(&mut self.runtime, self.clock, &mut operations);
        for operation in operations {
            match operation {
                Operation::Reply(token, result) => self.replies.push((token.0, result)),
                Operation::Append { partition, batch } => {
                    assert_eq!(partition, HOME);
                    self.appends.push_back(batch);
                }
                Operation::DeleteBefore(..) => panic!("this coordinator deletes nothing"),
                Operation::Send { id, markers } => self.sends.push((id, markers)),
            }
        }
    }

    fn finish_loading(&mut self) {
        for batch in &self.log {
            self.runtime.replay(HOME, batch);
        }
        self.update(|runtime, clock, operations| runtime.on_loaded(clock, HOME, &(), operations));
    }

    fn call(&mut self, token: u64, call: TestCall) {
        self.update(|runtime, clock, operations| {
            runtime.call(clock, HOME, Token(token), call, operations);
        });
    }

    fn commit_transaction(&mut self, token: u64, producer_id: ProducerId, partitions: &[i32]) {
        let partitions = partitions.iter().copied().collect();
        self.call(token, TestCall::Commit { producer_id, partitions });
    }

    /// The oldest append is committed.
    fn commit_append(&mut self) {
        self.log.push(self.appends.pop_front().expect("a pending append"));
        self.update(|runtime, clock, operations| runtime.on_committed(clock, HOME, operations));
    }

    fn complete_send(&mut self, index: usize, result: Result<(), SendError>) {
        let (id, ..) = self.sends.remove(index);
        self.update(|runtime, clock, operations| runtime.on_sent(clock, id, result, operations));
    }

    fn unload(&mut self) {
        self.update(|runtime, _, operations| runtime.unload(HOME, operations));
    }

    fn advance(&mut self, ms: u64) {
        self.clock.monotonic = self.clock.monotonic.plus_ms(ms);
        if self.runtime.next_deadline(self.clock.monotonic) <= self.clock.monotonic {
            self.update(|runtime, clock, operations| runtime.tick(clock, operations));
        }
    }

    fn take_replies(&mut self) -> Vec<(u64, Result<usize, CoordinatorError>)> {
        std::mem::take(&mut self.replies)
    }

    /// Lets every coordinator report a property of itself.
    fn inspect<T>(&mut self, read: impl Fn(&TestCoordinator) -> T) -> Vec<T> {
        let mut values = Vec::new();
        self.update(|runtime, clock, operations| {
            runtime.update_all(clock, operations, |coordinator, _| values.push(read(coordinator)));
        });
        values
    }
}

#[test]
fn replies_wait_for_the_commit() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0, 1]);
    host.commit_transaction(2, 8, &[0]);
    assert_eq!(host.take_replies(), []);
    assert_eq!(host.appends.len(), 2);
    host.commit_append();
    assert_eq!(host.take_replies(), [(1, Ok(2))]);
    host.commit_append();
    assert_eq!(host.take_replies(), [(2, Ok(1))]);
}

#[test]
fn reply_that_depends_on_earlier_appends_waits_for_them_and_for_markers() {
    let mut host = Host::loaded();
    host.call(1, TestCall::CountCommitted);
    assert_eq!(host.take_replies(), [(1, Ok(0))]);
    host.runtime.on_marker(host.clock, HOME, 9, true);
    host.appends.push_back(Bytes::new());
    host.commit_transaction(2, 7, &[0]);
    host.call(3, TestCall::CountCommitted);
    host.commit_append();
    assert_eq!(host.take_replies(), [], "only the marker is committed");
    host.commit_append();
    assert_eq!(host.take_replies(), [(2, Ok(1)), (3, Ok(1))]);
    host.commit_transaction(4, 8, &[0]);
    host.update(|runtime, _, operations| runtime.on_replicas_changed(HOME, false, operations));
    host.call(5, TestCall::CountCommitted);
    let refused = Err(CoordinatorError::NotReplicated);
    assert_eq!(host.take_replies(), [(4, refused), (5, refused)]);
}

#[test]
fn calls_wait_while_the_log_is_replayed() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0]);
    host.commit_append();
    host.unload();
    host.runtime.load(HOME, TestCoordinator::default());
    host.take_replies();
    let calls_max = u64::try_from(LOADING_CALLS_MAX).unwrap();
    for token in 0..=calls_max {
        host.call(token, TestCall::CountOpen);
    }
    assert_eq!(host.take_replies(), [(calls_max, Err(CoordinatorError::LoadInProgress))]);
    host.finish_loading();
    let replies = host.take_replies();
    assert_eq!(replies.len(), LOADING_CALLS_MAX);
    assert!(replies.iter().all(|(_, reply)| *reply == Ok(1)), "they see the replayed state");
}

#[test]
fn replay_passes_producers_and_control_records() {
    let mut host = Host::default();
    let marker = EndTransactionMarker { commit: false, coordinator_epoch: 3 };
    let options = BatchOptions { producer_id: 9, transactional: true, ..BatchOptions::default() };
    let mut data = BatchBuilder::new(options);
    data.push(0, Some(&5_i64.to_be_bytes()), Some(&[1]), &[]).unwrap();
    let end = end_transaction_batch(9, 0, 0, marker).unwrap();
    // Both in one read.
    host.log = vec![Bytes::from([data.finish(), end].concat())];
    host.runtime.load(HOME, TestCoordinator::default());
    host.finish_loading();
    assert_eq!(host.inspect(|c| c.replayed.clone()), [[(9, None), (9, Some(marker))]]);
}

#[test]
fn failed_append_unloads_the_coordinator() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0]);
    host.commit_transaction(2, 8, &[0]);
    host.call(3, TestCall::Wait(5));
    host.update(|runtime, _, operations| runtime.on_append_failed(HOME, operations));
    let moved = Err(CoordinatorError::NotCoordinator);
    let expected = [(1, Err(CoordinatorError::Storage)), (3, Ok(usize::MAX)), (2, moved)];
    assert_eq!(host.take_replies(), expected);
    host.call(4, TestCall::CountOpen);
    assert_eq!(host.take_replies(), [(4, moved)]);
    assert_eq!(host.runtime.next_deadline(host.clock.monotonic), Nanos::NEVER);
}

#[test]
fn unloading_answers_calls_that_wait_for_loading() {
    let mut host = Host::default();
    host.runtime.load(HOME, TestCoordinator::default());
    host.call(1, TestCall::CountOpen);
    host.unload();
    assert_eq!(host.take_replies(), [(1, Err(CoordinatorError::NotCoordinator))]);
}

#[test]
fn deadlines_do_not_pass_while_the_disk_is_stalled() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0]);
    host.call(2, TestCall::Wait(STALLED_WRITE_MS + 10));
    host.advance(STALLED_WRITE_MS);
    host.advance(10);
    assert_eq!(host.take_replies(), []);
    assert_eq!(host.runtime.next_deadline(host.clock.monotonic), Nanos::NEVER);
    host.commit_append();
    assert_eq!(host.inspect(|c| c.stalls_ms.clone()), [[STALLED_WRITE_MS + 10]]);
    host.advance(0);
    assert_eq!(host.take_replies(), [(1, Ok(1)), (2, Ok(0))]);
    host.commit_transaction(3, 8, &[0]);
    host.commit_append();
    assert_eq!(
        host.inspect(|c| c.stalls_ms.clone()),
        [[STALLED_WRITE_MS + 10]],
        "a quick append is no stall"
    );
}

#[test]
fn deadlines_pass_while_every_append_is_slow() {
    let mut host = Host::loaded();
    host.call(0, TestCall::Wait(STALLED_WRITE_MS + 10));
    for producer_id in [7_i64, 8] {
        host.commit_transaction(producer_id.unsigned_abs(), producer_id, &[0]);
    }
    host.advance(2 * STALLED_WRITE_MS);
    host.commit_transaction(9, 9, &[0]);
    host.advance(2 * STALLED_WRITE_MS);
    assert_eq!(host.take_replies(), []);
    host.commit_append();
    host.commit_append();
    assert_eq!(host.inspect(|c| c.stalls_ms.clone()), [[4 * STALLED_WRITE_MS]]);
    // The last append is stalled too, but it began after the deadline.
    assert!(host.runtime.next_deadline(host.clock.monotonic) <= host.clock.monotonic);
    host.advance(0);
    assert_eq!(host.take_replies(), [(7, Ok(1)), (8, Ok(1)), (0, Ok(0))]);
}

#[test]
fn full_disk_refuses_writes_only() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0]);
    host.update(|runtime, _, operations| runtime.on_disk_full(HOME, operations));
    host.commit_transaction(2, 8, &[0]);
    host.call(3, TestCall::CountOpen);
    let refused = Err(CoordinatorError::Storage);
    assert_eq!(host.take_replies(), [(1, refused), (2, refused), (3, Ok(1))]);
    // Deadlines pass, unlike during a stall, although the append takes long.
    host.call(4, TestCall::Wait(1));
    host.advance(2 * STALLED_WRITE_MS);
    assert_eq!(host.take_replies(), [(4, Ok(0))]);
    // The append is committed after all, and the coordinator continues.
    host.runtime.on_disk_available(HOME);
    host.commit_append();
    host.commit_transaction(5, 9, &[0]);
    host.commit_append();
    assert_eq!(host.take_replies(), [(5, Ok(1))]);
}

#[test]
fn calls_fail_while_replicas_are_missing() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0]);
    host.advance(10);
    host.commit_transaction(2, 8, &[0]);
    let refused = Err(CoordinatorError::NotReplicated);
    host.update(|runtime, clock, operations| runtime.time_out(clock, HOME, 10, operations));
    assert_eq!(host.take_replies(), [(1, refused)]);
    host.update(|runtime, _, operations| runtime.on_replicas_changed(HOME, false, operations));
    host.commit_transaction(3, 9, &[0]);
    assert_eq!(host.take_replies(), [(2, refused), (3, refused)]);
    host.update(|runtime, _, operations| runtime.on_replicas_changed(HOME, true, operations));
    host.commit_append();
    host.commit_append();
    host.commit_transaction(4, 9, &[0]);
    host.commit_append();
    assert_eq!(host.take_replies(), [(4, Ok(1))]);
}

#[test]
fn failed_disk_and_shutdown_refuse_calls() {
    let mut host = Host::loaded();
    host.runtime.go_offline();
    host.call(1, TestCall::CountOpen);
    host.runtime.close();
    host.runtime.go_offline();
    host.call(2, TestCall::CountOpen);
    let expected =
        [(1, Err(CoordinatorError::Storage)), (2, Err(CoordinatorError::NotCoordinator))];
    assert_eq!(host.take_replies(), expected);
}

#[test]
fn sends_complete_when_the_partitions_have_committed_them() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0, 1]);
    assert_eq!(host.sends, [], "the decision is not stored yet");
    host.commit_append();
    let targets = host.sends.iter().map(|(_, sent)| sent.partitions[0].clone()).collect::<Vec<_>>();
    assert_eq!(targets, [data_partition(0), data_partition(1)]);
    host.complete_send(1, Ok(()));
    host.complete_send(0, Err(SendError { partitions: vec![data_partition(0)] }));
    assert_eq!((host.sends.len(), host.appends.len()), (0, 0));
    host.advance(RETRY_MS);
    assert_eq!(
        host.sends[0].1.partitions,
        [data_partition(0)],
        "only the failed one is sent again"
    );
    host.complete_send(0, Ok(()));
    host.commit_append();
    assert_eq!(host.inspect(|c| c.open.len()), [0]);
    assert_eq!(host.log.len(), 2);
}

#[test]
fn reloaded_coordinator_ignores_results_of_its_predecessor() {
    let mut host = Host::loaded();
    host.commit_transaction(1, 7, &[0]);
    host.commit_append();
    host.unload();
    host.runtime.load(HOME, TestCoordinator::default());
    host.finish_loading();
    assert_eq!(host.sends.len(), 2, "the log says that the marker is missing, so it is sent again");
    host.complete_send(0, Ok(()));
    assert_eq!(host.inspect(|c| c.open.len()), [1]);
    host.complete_send(0, Ok(()));
    assert_eq!(host.inspect(|c| c.open.len()), [0]);
}
