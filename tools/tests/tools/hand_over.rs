//! Tests of the steps that move a quorum between Kafka's controllers and millrace's.

use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{NodeId, Uuid};
use millrace_offline::hand_over::Product::{Kafka, Millrace};
use millrace_offline::hand_over::Step::{Add, HandBack, RaiseKraftVersion, Remove};
use millrace_offline::hand_over::{Member, Position, Product, Step};

fn key(id: NodeId) -> VoterKey {
    VoterKey { id, directory_id: Uuid(1000 + u128::from(id.unsigned_abs())) }
}

/// Kafka's controllers have the ids below 10.
fn position(goal: Product, leader_id: NodeId, voters: &[NodeId], targets: &[NodeId]) -> Position {
    let member = |&id: &NodeId| {
        let product = if id < 10 { Kafka } else { Millrace };
        Member { key: key(id), product, is_in_sync: true }
    };
    let (voters, targets) =
        (voters.iter().map(member).collect(), targets.iter().map(member).collect());
    Position { goal, kraft_version: 1, leader_id, voters, targets }
}

/// Also checks that a run which begins after any step takes the remaining ones.
fn assert_steps(mut position: Position, expected: &[Step]) {
    for (index, step) in expected.iter().enumerate() {
        assert_eq!(position.clone().remaining_steps(), expected[index..]);
        position.apply(*step);
    }
    assert_eq!(position.next_step(), Step::Done);
}

#[test]
fn hand_over_adds_one_voter_and_removes_the_leader_last() {
    let start = Position { kraft_version: 0, ..position(Millrace, 2, &[1, 2, 3], &[11, 12, 13]) };
    let [first, second, third] = [11, 12, 13].map(|id| Add(key(id)));
    let [one, three, leader] = [1, 3, 2].map(|id| Remove(key(id)));
    assert_steps(start, &[RaiseKraftVersion, first, one, three, leader, second, third]);
}

#[test]
fn hand_back_names_one_voter_and_adds_the_others() {
    let start = position(Kafka, 12, &[11, 12, 13], &[1, 2, 3]);
    assert_steps(start, &[HandBack(key(1)), Add(key(2)), Add(key(3))]);
}

#[test]
fn hand_back_undoes_an_unfinished_hand_over() {
    assert_steps(position(Kafka, 2, &[2, 11], &[1, 2]), &[Add(key(1)), Remove(key(11))]);
}

#[test]
fn no_step_leaves_the_quorum_with_a_voter_that_is_behind() {
    let mut last_removal = position(Millrace, 1, &[1, 11], &[11]);
    last_removal.voters[1].is_in_sync = false;
    assert_eq!(last_removal.remaining_steps(), [Step::AwaitReplica(11)]);
    let mut way_back = position(Kafka, 11, &[11], &[1]);
    way_back.targets[0].is_in_sync = false;
    assert_eq!(way_back.next_step(), Step::AwaitReplica(1));
}

#[test]
fn a_leader_that_is_no_longer_a_voter_is_left_alone() {
    assert_eq!(position(Millrace, 1, &[11], &[11, 12]).next_step(), Step::AwaitLeader);
    assert_eq!(position(Kafka, 11, &[1], &[1, 2]).next_step(), Step::AwaitLeader);
}
