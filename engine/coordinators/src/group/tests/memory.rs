//! The limit of the memory for groups.

use millrace_metadata::record::RemoveTopic;

use super::consumer::host::{Host, ORDERS, names};
use super::harness::{commit, commit_of, dynamic_member, sync};
use super::share::host::joining;
use super::streams::host::counting;
use crate::coordinator::budget::{BudgetExceeded, StateBudget};
use crate::group::call::*;
use crate::group::consumer::call::ConsumerHeartbeatCall;
use crate::group::share::call::{ShareAlterOffsetsCall, ShareHeartbeatCall};
use crate::group::streams::call::StreamsHeartbeatCall;

const LIMIT: usize = 256 << 10;
const REFUSED: Result<(), GroupError> = Err(GroupError::Memory(BudgetExceeded));

type Create = fn(&mut Host, String) -> Result<(), GroupError>;

/// The ways to create a group.
const KINDS: [Create; 6] = [
    |host, group_id| host.commit(OffsetCommitCall { group_id, ..commit("", -1, 1) }),
    |host, group_id| host.join(JoinCall { group_id, ..dynamic_member("a") }).map(drop),
    |host, group_id| join_consumer(host, group_id, "a".into()),
    |host, group_id| {
        let (member_id, topology) = ("a".into(), Some(counting()));
        let call = StreamsHeartbeatCall { group_id, member_id, topology, ..Default::default() };
        host.ask(Box::new(call)).map(drop)
    },
    |host, group_id| host.ask(ShareHeartbeatCall { group_id, ..joining("a") }).map(drop),
    |host, group_id| {
        let start_offsets = joining("a").start_offsets.unwrap();
        host.ask(ShareAlterOffsetsCall { group_id, start_offsets }).map(drop)
    },
];

fn join_consumer(host: &mut Host, group_id: String, member_id: String) -> Result<(), GroupError> {
    let topics = Some(names(&["orders"]));
    host.ask(ConsumerHeartbeatCall { group_id, member_id, topics, ..Default::default() }).map(drop)
}

fn limited(budget: &StateBudget) -> Host {
    Host::with_any(|config| config.budget = budget.clone())
}

/// Repeats a step until it is refused, and returns the number of successes.
fn fill(mut step: impl FnMut(i32) -> Result<(), GroupError>) -> i32 {
    let (count, result) = (0..5_000).map(|it| (it, step(it))).find(|it| it.1.is_err()).unwrap();
    assert_eq!(result, REFUSED);
    count
}

#[test]
fn groups_of_each_kind_are_limited_and_return_all_their_memory() {
    for create in KINDS {
        let budget = StateBudget::new(LIMIT);
        let mut host = limited(&budget);
        let count = fill(|index| create(&mut host, index.to_string()));
        assert!(budget.used().abs_diff(LIMIT) < LIMIT / 16, "{budget:?}");
        assert_eq!(host.coordinator.group_count(), count as usize);
        host.advance(70_000);
        let abandoned = budget.used();
        host.reload();
        assert_eq!(budget.used(), abandoned);
        host.publish([RemoveTopic { topic_id: ORDERS }.into()]);
        host.ask(DeleteCall {
            group_ids: (0..count).chain([0]).map(|it| it.to_string()).collect(),
        });
        assert_eq!(budget.used(), 0);
    }
}

#[test]
fn one_of_many_coordinators_can_use_the_whole_limit() {
    let budget = StateBudget::new(LIMIT);
    let mut hosts: Vec<_> = (0..63).map(|_| limited(&budget)).collect();
    let alone = fill(|index| KINDS[0](&mut hosts[62], index.to_string()));
    assert_eq!(KINDS[0](&mut hosts[0], "g".into()), REFUSED);
    hosts.pop();
    assert_eq!(fill(|index| KINDS[0](&mut hosts[index as usize % 62], index.to_string())), alone);
}

#[test]
fn existing_group_commits_and_rebalances_after_others_have_taken_all_they_can() {
    let budget = StateBudget::new(LIMIT);
    let mut host = limited(&budget);
    host.commit(commit("", -1, 1)).unwrap();
    fill(|index| KINDS[0](&mut host, index.to_string()));
    assert!(fill(|index| host.commit(commit_of("orders", index, ("", -1), 1))) > 50);
    let member_id = host.stable_one();
    assert!(fill(|index| join_consumer(&mut host, "0".into(), index.to_string())) > 10);
    let joined = host.join(JoinCall { member_id, ..dynamic_member("a") }).unwrap();
    let assignments = vec![(joined.member_id.clone(), vec![0; LIMIT].into())];
    assert_eq!(host.sync(SyncCall { assignments, ..sync(&joined, &[]) }).map(drop), REFUSED);
    host.sync(sync(&joined, &[(&joined.member_id, "a longer assignment")])).unwrap();

    let mut call = commit(&joined.member_id, joined.generation, 7);
    let partition = |(partition, length)| OffsetCommitPartition {
        partition,
        offset: 7,
        leader_epoch: 0,
        metadata: Some("m".repeat(length)),
    };
    call.topics[0].partitions = [(9_999, 0), (0, 100), (1, 4_000)].map(partition).into();
    assert_eq!(
        host.ask(call).unwrap()[0].partitions,
        [(9_999, REFUSED), (0, Ok(())), (1, REFUSED)]
    );
    assert_eq!(host.offsets()[..2], [("orders".into(), 0, 7), ("orders".into(), 1, 1)]);
    assert!(budget.used() <= LIMIT * 3 / 2);
}

#[test]
fn stored_groups_beyond_the_limit_load_and_keep_working() {
    let mut host = Host::new();
    host.commit(commit("", -1, 1)).unwrap();
    (0..300).for_each(|index| KINDS[0](&mut host, index.to_string()).unwrap());
    host.config.budget = StateBudget::new(LIMIT);
    // As in a failover, the broker has groups already.
    let mut other = limited(&host.config.budget);
    fill(|index| KINDS[0](&mut other, index.to_string()));
    host.reload();
    assert!(host.config.budget.used() > 2 * LIMIT);
    assert_eq!(KINDS.map(|create| create(&mut host, "new".into())), [REFUSED; 6]);
    let member_id = host.stable_one();
    host.commit(commit_of("orders", 5, (&member_id, 1), 2)).unwrap();
    assert_eq!((host.coordinator.group_count(), host.offsets().len()), (301, 2));
}
