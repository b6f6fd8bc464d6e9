//! Tests of the share coordinator with a log in memory.

use StateOperation::{Delete, Read, Summarize};
use millrace_base::limits::SHARE_STATE_BATCHES_MAX;
use millrace_formats::record::batch::stamp_leader;
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::splitmix::SplitMix64;
use millrace_formats::types::{TopicPartition, Uuid};
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::record as metadata;
use record::StateValue;

use super::*;
use crate::coordinator::to_batch;
use crate::share::state::{DeliveryState, StateBatch, StateUpdate};

const JOBS: TopicPartition = TopicPartition { topic_id: Uuid(7), partition: 0 };
const INTERVAL_MS: u64 = 300_000;

fn key(group: &str) -> ShareKey {
    ShareKey { group: group.into(), partition: JOBS }
}

fn range(first: Offset, last: Offset, state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first, last, state: DeliveryState::from_code(state).unwrap(), delivery_count }
}

fn initialize(state_epoch: i32, start_offset: Offset) -> StateOperation {
    StateOperation::Initialize { state_epoch, start_offset }
}

fn write(
    (state_epoch, leader_epoch): (i32, i32),
    start_offset: Offset,
    batches: &[StateBatch],
) -> StateOperation {
    let (delivery_complete_count, batches) = (batches.len() as i32, batches.to_vec());
    StateOperation::Write(StateUpdate {
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
        batches,
    })
}

fn image() -> Arc<MetadataImage> {
    let (mut builder, topic_id) = (ImageBuilder::new(&MetadataImage::default()), JOBS.topic_id);
    builder.apply(metadata::Topic { name: "jobs".into(), topic_id }.into()).unwrap();
    builder
        .apply(metadata::Partition { topic_id, partition_id: 0, ..Default::default() }.into())
        .unwrap();
    Arc::new(builder.image().clone())
}

fn replayed(log: &[Vec<u8>]) -> ShareCoordinator {
    let config = ShareCoordinatorConfig { updates_per_snapshot: 5, ..Default::default() };
    let mut coordinator = ShareCoordinator::new(config, StateBudget::default());
    // With one record in each batch, offsets are indexes into the log.
    coordinator.set_batch_bytes_max(0);
    for batch in RecordBatches::new(&log.concat()) {
        assert_eq!(coordinator.replay(&batch.unwrap()), 0);
    }
    coordinator
}

fn states(of: &ShareCoordinator) -> Vec<(ShareKey, StateValue)> {
    of.summaries_after(None)
        .map(|(key, _)| (key.clone(), of.store.get(key).unwrap().clone()))
        .collect()
}

struct Host {
    coordinator: ShareCoordinator,
    clock: Clock,
    log: Vec<Vec<u8>>,
    start: usize,
    committed: usize,
    /// The end of the log when the coordinator was loaded.
    loaded: usize,
}

impl Host {
    fn new() -> Self {
        let (coordinator, clock) = (replayed(&[]), Clock::default());
        let mut host =
            Self { coordinator, clock, log: Vec::new(), start: 0, committed: 0, loaded: 0 };
        host.reload(&image());
        host
    }

    fn reload(&mut self, image: &Arc<MetadataImage>) {
        (self.coordinator, self.loaded) = (replayed(&self.log[self.start..]), self.log.len());
        self.run(|it, clock, actions| it.on_loaded(clock, image, actions));
    }

    fn run(
        &mut self,
        event: impl FnOnce(&mut ShareCoordinator, Clock, &mut Actions),
    ) -> Option<StateResult> {
        let (mut actions, mut reply) = (Vec::new(), None);
        event(&mut self.coordinator, self.clock, &mut actions);
        for action in actions {
            match action {
                Action::Append { records, .. } if reply.is_none() => {
                    let mut batch = to_batch(&records).to_vec();
                    stamp_leader(batch.first_chunk_mut().unwrap(), self.log.len() as i64, 0);
                    self.log.push(batch);
                }
                Action::ReplyWhenCommitted(_, result) => reply = Some(result),
                Action::DeleteBefore(start) => {
                    let from = |start| states(&replayed(&self.log[start..self.committed]));
                    assert_eq!(from(start as usize), from(self.start));
                    self.start = start as usize;
                }
                other => panic!("{other:?}"),
            }
        }
        reply
    }

    fn call(&mut self, group: &str, operation: StateOperation) -> StateResult {
        let call = StateCall { key: key(group), operation };
        self.run(|it, clock, actions| it.call(clock, Token(0), call, actions)).unwrap()
    }

    /// Commits the next append of the coordinator, if there is one.
    fn commit(&mut self) -> bool {
        let next = self.committed.max(self.loaded) + 1;
        if next <= self.log.len() {
            self.committed = next;
            self.run(ShareCoordinator::on_committed);
        }
        self.committed == next
    }

    fn tick(&mut self) {
        self.clock.monotonic = self.clock.monotonic.plus_ms(INTERVAL_MS);
        self.run(ShareCoordinator::tick);
    }

    fn settle(&mut self) {
        for _ in 0..10 {
            self.tick();
            while self.commit() {}
        }
        assert_eq!(self.coordinator.next_deadline(), Nanos::NEVER);
    }
}

fn random_ranges(below: &mut impl FnMut(u64) -> i64) -> Vec<StateBatch> {
    let count = below(5);
    let one = |_| {
        let first = below(30);
        range(first, first + below(10), below(5) as i8, below(3) as i16)
    };
    (0..count).map(one).collect()
}

#[test]
fn each_offset_gets_the_highest_count_and_then_the_highest_state() {
    let mut random = SplitMix64::new(1);
    let mut below = |bound| (random.next_u64() % bound) as i64;
    let rank = |it: &StateBatch| (it.delivery_count, it.state);
    let at = |all: &[StateBatch], offset| {
        all.iter().filter(|it| (it.first..=it.last).contains(&offset)).map(rank).max()
    };
    for _ in 0..2_000 {
        let (old, new, start) = (random_ranges(&mut below), random_ranges(&mut below), below(20));
        let combined = batches::combine(&batches::combine(&[], &old, -1), &new, start);
        assert!(combined.is_sorted_by(|a, b| a.last + i64::from(rank(a) == rank(b)) < b.first));
        for offset in 0..40 {
            let expected = at(&old, offset).max(at(&new, offset)).filter(|_| offset >= start);
            assert_eq!(at(&combined, offset), expected, "{old:?} {new:?}");
        }
    }
    let endless = range(0, Offset::MAX, 0, 1);
    assert_eq!(batches::combine(&[endless], &[range(9, 3, 2, 1), endless], -1), [endless]);
}

#[test]
fn earlier_epochs_are_fenced_also_by_the_next_coordinator() {
    use StateError::{FencedLeaderEpoch, FencedStateEpoch, Uninitialized};
    let mut host = Host::new();
    for (operation, expected) in [
        (Summarize, Ok((-1, -1))),
        (Read(0), Err(Uninitialized)),
        (initialize(2, -1), Ok((-1, -1))),
        (Read(5), Ok((-1, -1))),
        (Read(4), Err(FencedLeaderEpoch)),
        (write((2, 4), 9, &[]), Err(FencedLeaderEpoch)),
        (write((1, 5), 9, &[]), Err(FencedStateEpoch)),
        (write((2, 5), 9, &[range(12, 12, 2, 1)]), Ok((9, 1))),
        (write((2, 5), 9, &[]), Ok((9, 1))),
        (write((2, 5), 3, &[]), Ok((9, 1))),
        (Read(5), Ok((9, 1))),
        (write((2, 5), 13, &[]), Ok((13, 0))),
        (initialize(1, 0), Err(FencedStateEpoch)),
        (initialize(2, 3), Ok((3, 0))),
        (write((2, 4), 9, &[]), Err(FencedLeaderEpoch)),
        (Delete, Ok((-1, -1))),
        (write((2, 5), 9, &[]), Err(Uninitialized)),
        (initialize(0, 1), Ok((1, 0))),
    ] {
        let (records, is_change) = (host.log.len(), !matches!(operation, Summarize));
        let summary = host.call("g", operation.clone()).map(|reply| reply.summary);
        assert_eq!(
            summary.map(|it| (it.start_offset, it.delivery_complete_count)),
            expected,
            "{operation:?}"
        );
        let needs_proof = is_change && matches!(expected, Ok(_) | Err(Uninitialized));
        assert_eq!(host.log.len() - records, usize::from(needs_proof));
        host.reload(&image());
    }
}

#[test]
fn offsets_refer_to_the_log_of_the_last_leader_that_has_written() {
    let mut host = Host::new();
    for (operation, expected) in [
        (initialize(1, 4), -1),
        (Summarize, -1),
        (Read(2), 2),
        (Read(3), 2),
        (write((1, 3), 9, &[]), 3),
        (Read(4), 3),
        (Read(5), 3),
        (Summarize, 3),
        (initialize(2, 50), -1),
        (Read(6), 6),
    ] {
        assert_eq!(host.call("g", operation.clone()).unwrap().log_epoch, expected, "{operation:?}");
        host.reload(&image());
    }
}

#[test]
fn first_summary_of_replayed_state_waits_for_a_commit() {
    let mut host = Host::new();
    let stored = host.call("g", initialize(2, 5));
    host.reload(&image());
    for _ in 0..2 {
        assert_eq!(host.call("g", Summarize), stored);
        assert_eq!(host.log.len(), 2);
    }
}

#[test]
fn invalid_operations_change_nothing() {
    let mut host = Host::new();
    host.call("g", initialize(0, 0)).unwrap();
    let many = (0..=SHARE_STATE_BATCHES_MAX as i64).map(|at| range(2 * at, 2 * at, 2, 1));
    for (group, operation) in [
        (&*"g".repeat(40_000), initialize(0, 0)),
        ("g", initialize(-1, 0)),
        ("g", initialize(0, -2)),
        ("g", Read(-1)),
        ("g", write((0, 0), 1, &[range(5, 4, 2, 1)])),
        ("g", write((0, 0), 1, &[range(5, Offset::MAX, 2, 1)])),
        ("g", write((0, 0), 0, &many.collect::<Vec<_>>())),
    ] {
        assert!(matches!(host.call(group, operation), Err(StateError::Invalid(_))));
    }
    assert_eq!((host.log.len(), states(&host.coordinator)), (1, states(&replayed(&host.log))));
}

#[test]
fn pruning_keeps_the_committed_state_whichever_records_are_lost() {
    let (mut host, mut random) = (Host::new(), SplitMix64::new(2));
    let mut below = |bound| (random.next_u64() % bound) as i64;
    for step in 0..3_000 {
        let group = below(4).to_string();
        match below(20) {
            0 => drop(host.call(&group, Delete)),
            1 | 2 => drop(host.call(&group, initialize(step, below(5) - 1))),
            3 => drop(host.call(&group, Read(step))),
            4..=8 => {
                drop(host.call(&group, write((step, step), below(20), &random_ranges(&mut below))))
            }
            9..=11 => host.tick(),
            12 => {
                assert_eq!(states(&host.coordinator), states(&replayed(&host.log[host.start..])));
                host.log.truncate(host.committed + below(5) as usize);
                host.reload(&image());
            }
            _ => _ = host.commit() && host.commit(),
        }
    }
    host.call("last", initialize(0, 0)).unwrap();
    host.settle();
    assert!(host.start > 500 && host.log.len() - host.start <= 10, "{}", host.start);
}

#[test]
fn few_writes_do_not_repeat_the_snapshots_of_many_idle_groups() {
    let mut host = Host::new();
    (0..12).for_each(|group| drop(host.call(&group.to_string(), initialize(0, 0))));
    for (writes, is_pruned, end) in [(12, false, 24), (1, true, 37)] {
        (0..writes).for_each(|offset| drop(host.call("5", write((0, 0), offset, &[]))));
        host.settle();
        assert!(host.log.len() <= end && (host.start > 0) == is_pruned, "{writes}");
    }
}

#[test]
fn state_of_a_deleted_topic_is_removed_also_if_no_coordinator_was_loaded() {
    for was_loaded in [true, false] {
        let (mut host, update) = (Host::new(), MetadataUpdate::between(&image(), Arc::default()));
        host.call("g", initialize(0, 0)).unwrap();
        host.settle();
        if was_loaded {
            host.run(|it, clock, actions| {
                it.on_metadata(clock, &update.image, &update.delta, actions)
            });
            assert!(states(&host.coordinator).is_empty());
        } else {
            host.reload(&update.image);
        }
        host.settle();
        assert_eq!((host.start, states(&replayed(&host.log))), (1, Vec::new()));
        assert_eq!(host.call("g", initialize(0, 0)), Err(StateError::UnknownPartition));
    }
}

#[test]
fn records_have_the_layout_of_kafka() {
    let summary = StateSummary {
        state_epoch: 2,
        leader_epoch: 3,
        start_offset: 4,
        delivery_complete_count: 5,
    };
    let state = StateValue {
        snapshot_epoch: 1,
        summary,
        batches: [range(6, 7, 2, 8)].into(),
        log_epoch: -1,
    };
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let end = "02 0000000000000006 0000000000000007 02 0008 00 01 00 04 00000005";
    for (kind, record, head) in [
        (
            0,
            record::snapshot(&key("g"), &state, 9),
            "00000002 00000003 0000000000000004 0000000000000009 0000000000000009",
        ),
        (1, record::update(&key("g"), &state, &state.batches, 9), "00000003 0000000000000004"),
    ] {
        let (key, value) = (record.key.unwrap(), record.value.unwrap());
        assert_eq!(hex(&key), format!("{kind:04x}000167{:032x}00000000", 7));
        assert_eq!(hex(&value), format!("0000 00000001 {head} {end}").replace(' ', ""));
        assert!(
            (0..value.len()).all(|len| record::decode(Some(&key), Some(&value[..len])).is_none())
        );
    }
}

#[test]
fn keys_of_groups_with_colons_are_parsed() {
    let text = "a:b:AAAAAAAAAAAAAAAAAAAABw:0";
    assert_eq!((&*key("a:b").to_string(), ShareKey::parse(text)), (text, Some(key("a:b"))));
    for invalid in
        ["", "g:0", "g:topic:0", " :AAAAAAAAAAAAAAAAAAAABw:0", "g:AAAAAAAAAAAAAAAAAAAABw:x"]
    {
        assert_eq!(ShareKey::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn full_budget_refuses_only_new_share_partitions() {
    let (mut host, budget) = (Host::new(), StateBudget::new(SHARE_STATE_BYTES));
    host.coordinator.charge = Charge::new(budget.clone());
    host.call("a", initialize(1, 0)).unwrap();
    assert!(matches!(host.call("b", initialize(1, 0)), Err(StateError::Memory(_))));
    host.call("a", initialize(2, 0)).unwrap();
    let before = budget.used();
    host.call("a", write((2, 0), 0, &[range(1, 1, 2, 1), range(3, 3, 2, 1)])).unwrap();
    assert!(budget.used() > before);
    assert_eq!(replayed(&host.log).store.bytes(), budget.used());
    host.call("a", Delete).unwrap();
    assert_eq!(budget.used(), 0);
    host.call("b", initialize(1, 0)).unwrap();
}
