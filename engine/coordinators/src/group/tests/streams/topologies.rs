//! Topologies and the topics that they need.

use millrace_formats::types::Uuid;
use millrace_metadata::record;

use super::host::*;
use crate::group::call::*;
use crate::group::streams::call::*;
use crate::group::streams::task::Role;
use crate::group::streams::topology::{CopartitionGroup, Subtopology, Topology};

fn with_topology(member_id: &str, change: impl FnOnce(&mut Topology)) -> Thread {
    let mut thread = Thread::new(member_id);
    change(thread.fields.topology.as_mut().unwrap());
    thread
}

/// Subtopology 1 also joins with `users`.
fn join_users(topology: &mut Topology) {
    let part = &mut topology.subtopologies[1];
    part.source_topics.push("users".into());
    let (source_topics, repartition_sources) = (vec![0], vec![0]);
    part.copartition_groups.push(CopartitionGroup {
        source_topics,
        repartition_sources,
        ..Default::default()
    });
}

fn counts(reply: &StreamsHeartbeatReply) -> Vec<i32> {
    reply.missing_topics.iter().map(|topic| topic.partitions).collect()
}

#[test]
fn internal_topics_follow_their_sources_and_joins() {
    assert_eq!(counts(&Host::new().step(&mut Thread::new("a"))), [6, 6]);
    let mut fixed =
        with_topology("a", |it| it.subtopologies[1].repartition_sources[0].partitions = 2);
    assert_eq!(counts(&Host::new().step(&mut fixed)), [2, 2]);
    let (mut host, mut joining) = (Host::new(), with_topology("a", join_users));
    let reply = host.step(&mut joining);
    assert_eq!(
        reply.statuses,
        [(StatusCode::MissingSourceTopics, "Source topics users are missing.".into())]
    );
    assert_eq!(host.application().state, GroupState::NotReady);
    host.grow_topic("users", Uuid(5), 4);
    assert_eq!(counts(&host.step(&mut joining)), [4, 4]);
    host.step(&mut joining);
    assert_eq!(joining.count(Role::Active), 10);
}

#[test]
fn tasks_are_withdrawn_while_the_topics_do_not_suit() {
    let (mut host, mut threads) = (Host::new(), [Thread::new("a")]);
    host.converge(&mut threads);
    host.grow_topic("orders", ORDERS, 8);
    assert_eq!(codes(&host.step(&mut threads[0])), [StatusCode::IncorrectlyPartitionedTopics]);
    assert_eq!(threads[0].owned.len(), 0);
    for name in ["by-key", "counts"] {
        let topic_id = host.image.topics.id_of(name).unwrap();
        host.publish([record::RemoveTopic { topic_id }.into()]);
    }
    host.converge(&mut threads);
    assert_eq!(threads[0].owned.len(), 16);
}

#[test]
fn only_an_empty_group_takes_another_topology() {
    let (mut host, mut threads) = (Host::new(), [Thread::new("a")]);
    host.converge(&mut threads);
    let mut changed = [with_topology("b", |it| it.subtopologies.truncate(1))];
    assert!(matches!(host.send_streams(changed[0].call()), Err(GroupError::InvalidRequest(_))));
    host.stop(&threads[0], -1);
    host.converge(&mut changed);
    assert_eq!(changed[0].owned.len(), 6);
}

#[test]
fn invalid_topologies_create_no_group() {
    let flaws: [fn(&mut Topology); 7] = [
        |it| it.epoch = -1,
        |it| it.subtopologies[1].id = "0".into(),
        |it| it.subtopologies[0].source_topics.clear(),
        |it| it.subtopologies[0].repartition_sinks.clear(),
        |it| it.subtopologies[1].repartition_sources[0].partitions = -2,
        |it| {
            it.subtopologies[0]
                .copartition_groups
                .push(CopartitionGroup { source_topics: vec![1], ..Default::default() })
        },
        |it| {
            let first = it.subtopologies[0].clone();
            it.subtopologies.extend(
                (2..9_000).map(|id| Subtopology { id: id.to_string().into(), ..first.clone() }),
            );
        },
    ];
    let mut host = Host::new();
    for flaw in flaws {
        let result = host.send_streams(with_topology("a", flaw).call());
        assert!(matches!(result, Err(GroupError::InvalidTopology(_))), "{result:?}");
    }
    assert_eq!((host.try_application(), host.log.len()), (Err(GroupError::GroupIdNotFound), 0));
}

#[test]
fn a_topology_with_too_many_tasks_or_partitions_gets_no_topics() {
    for (partitions, changelogs) in [(i32::MAX, 1), (10_000, 100)] {
        let mut huge = with_topology("a", |it| {
            let part = &mut it.subtopologies[1];
            part.repartition_sources[0].partitions = partitions;
            part.changelog_topics =
                (0..changelogs).map(|id| internal(&format!("store-{id}"), 0)).collect();
        });
        let reply = Host::new().step(&mut huge);
        assert_eq!(
            (codes(&reply), counts(&reply)),
            (vec![StatusCode::IncorrectlyPartitionedTopics], vec![])
        );
    }
}

#[test]
fn a_long_chain_of_subtopologies_may_be_in_any_order() {
    let link = |id: i32| Subtopology {
        id: id.to_string().into(),
        repartition_sources: vec![internal(&format!("link-{id}"), 0)],
        repartition_sinks: vec![format!("link-{}", id - 1).into()],
        ..Default::default()
    };
    let mut chain = with_topology("a", |it| {
        it.subtopologies.truncate(1);
        it.subtopologies[0].repartition_sinks = vec!["link-100".into()];
        it.subtopologies.extend((1..=100).map(link));
    });
    assert_eq!(counts(&Host::new().step(&mut chain)), [6; 100]);
}

#[test]
fn a_member_survives_a_source_topic_that_is_replaced_by_a_smaller_one() {
    let (mut host, mut threads) =
        (Host::new(), [with_topology("a", |it| it.subtopologies.truncate(1))]);
    host.converge(&mut threads);
    host.publish([record::RemoveTopic { topic_id: ORDERS }.into()]);
    host.grow_topic("orders", Uuid(5), 2);
    // The first reply is lost, so the member also reports the tasks while it should revoke them.
    host.send_streams(threads[0].call()).unwrap();
    host.converge(&mut threads);
    assert_eq!(threads[0].owned.len(), 2);
}

fn part(id: usize, sources: &[&str], read: &[(&str, i32)], written: &[&str]) -> Subtopology {
    Subtopology {
        id: id.to_string().into(),
        source_topics: sources.iter().copied().map(Into::into).collect(),
        repartition_sources: read.iter().map(|(name, count)| internal(name, *count)).collect(),
        repartition_sinks: written.iter().copied().map(Into::into).collect(),
        ..Default::default()
    }
}

#[test]
fn topics_are_created_as_by_the_classic_protocol_and_may_be_those_of_kafkas_coordinator() {
    let mut join = part(1, &[], &[("a", 0), ("b", 0)], &[]);
    join.copartition_groups
        .push(CopartitionGroup { repartition_sources: vec![0, 1], ..Default::default() });
    let fixed_elsewhere =
        [part(0, &["orders"], &[], &["a", "b", "c"]), join, part(2, &[], &[("c", 1)], &[])];
    let merge = [
        part(0, &["users"], &[("a", 0)], &["b"]),
        part(1, &["orders"], &[], &["a"]),
        part(2, &[], &[("b", 0)], &[]),
    ];
    let two_writers = [
        part(0, &["users"], &[], &["a"]),
        part(1, &["orders"], &[], &["a"]),
        part(2, &[], &[("a", 0)], &[]),
    ];
    for (parts, classic, of_kafka, neither) in [
        (fixed_elsewhere, &[6, 6, 1][..], &[1, 1, 1][..], &[6, 1, 1][..]),
        (merge, &[6, 6], &[6, 2], &[6, 3]),
        (two_writers, &[6], &[2], &[3]),
    ] {
        let start_on = |existing: &[i32]| {
            let mut host = Host::new();
            host.grow_topic("users", Uuid(5), 2);
            for ((name, count), id) in ["a", "b", "c"].iter().zip(existing).zip(10..) {
                host.grow_topic(name, Uuid(id), *count);
            }
            host.step(&mut with_topology("a", |it| it.subtopologies = parts.to_vec()))
        };
        assert_eq!(counts(&start_on(&[])), classic);
        assert_eq!(start_on(classic).statuses, []);
        assert_eq!(start_on(of_kafka).statuses, []);
        assert_eq!(codes(&start_on(neither)), [StatusCode::IncorrectlyPartitionedTopics]);
    }
}
