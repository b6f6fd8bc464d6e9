//! Members, their tasks and their offsets.

use super::host::*;
use crate::group::call::*;
use crate::group::streams::call::*;
use crate::group::streams::record::Endpoint;
use crate::group::streams::task::{Role, tasks_of};
use crate::group::tests::harness::{commit, dynamic_member};

#[test]
fn tasks_of_a_stopped_process_go_to_their_standbys() {
    let mut host = Host::with_any(|config| config.streams.standby_replicas = 1);
    let mut threads = ["a", "b", "c"].map(Thread::new);
    host.converge(&mut threads);
    assert!(threads.iter().all(|it| (it.count(Role::Active), it.count(Role::Standby)) == (4, 2)));
    let before = threads.clone();
    host.stop(&threads[2], -1);
    host.converge(&mut threads[..2]);
    for (old, new) in before.iter().zip(&threads[..2]) {
        assert_eq!((new.count(Role::Active), new.count(Role::Standby)), (6, 3));
        assert!(
            old.owned.iter().filter(|it| it.0 == Role::Active).all(|it| new.owned.contains(it))
        );
        let mut stateful =
            new.owned.iter().filter(|it| it.0 == Role::Active && &*it.1.subtopology == "1");
        assert!(
            stateful.all(|(_, id)| old.owned.iter().any(|(_, had)| had == id)),
            "{old:?} {new:?}"
        );
    }
}

#[test]
fn a_static_member_returns_to_its_tasks_without_a_rebalance() {
    let with_instance = |member_id| {
        let mut thread = Thread::new(member_id);
        thread.fields.instance_id = Some("one".into());
        thread
    };
    let (mut host, mut threads) = (Host::new(), [with_instance("a1"), Thread::new("b")]);
    host.converge(&mut threads);
    let (epoch, mut successor) = (host.application().epoch, with_instance("a2"));
    assert_eq!(host.send_streams(successor.call()), Err(GroupError::UnreleasedInstanceId));
    host.stop(&threads[0], -2);
    host.step(&mut successor);
    assert_eq!((&successor.owned, host.application().epoch), (&threads[0].owned, epoch));
    assert_eq!(host.send_streams(threads[0].call()), Err(GroupError::FencedInstanceId));
}

#[test]
fn members_that_miss_a_deadline_are_removed() {
    let (mut host, mut threads) = (Host::new(), [Thread::new("a")]);
    host.converge(&mut threads);
    let mut new = Thread::new("b");
    host.step(&mut new);
    // It keeps its session, but not the rebalance timeout.
    for _ in 0..3 {
        host.send_streams(threads[0].call()).unwrap();
        host.advance(10_001);
    }
    assert_eq!(host.send_streams(threads[0].call()), Err(GroupError::UnknownMemberId));
    host.step(&mut new);
    assert_eq!(new.count(Role::Active), 12);
    host.advance(45_000);
    assert_eq!(host.application().state, GroupState::Empty);
}

#[test]
fn members_learn_the_endpoints_when_these_change() {
    let (mut host, mut threads) = (Host::new(), ["a", "b"].map(Thread::new));
    threads[0].fields.endpoint = Some(Endpoint { host: "first".into(), port: 80 });
    host.converge(&mut threads);
    let quiet = |thread: &Thread| StreamsHeartbeatCall { owned: None, ..thread.call() };
    assert_eq!(host.send_streams(quiet(&threads[1])).unwrap().endpoints, None);
    let [first] = host.step(&mut threads[1]).endpoints.unwrap().try_into().unwrap();
    let sizes: Vec<_> = first.active.iter().map(|(topic, it)| (topic.as_str(), it.len())).collect();
    assert_eq!((first.endpoint.port, sizes), (80, vec![("orders", 3), ("by-key", 3)]));
    host.stop(&threads[0], -1);
    assert_eq!(host.send_streams(quiet(&threads[1])).unwrap().endpoints, Some(Vec::new()));
}

#[test]
fn endpoints_have_each_partition_once_while_tasks_move() {
    let mut host = Host::with_any(|config| config.streams.timing.assignment_interval_ms = 1_000);
    let mut threads = ["a", "b", "c"].map(Thread::new);
    for (thread, port) in threads.iter_mut().zip(80..) {
        thread.fields.endpoint = Some(Endpoint { host: "app".into(), port });
    }
    host.step(&mut threads[0]);
    host.advance(1_000);
    let mut by_epoch = std::collections::BTreeMap::new();
    let mut round = |host: &mut Host, threads: &mut [Thread]| {
        for thread in threads {
            let reply = host.step(thread);
            let map = reply.endpoints.unwrap();
            let orders =
                map.iter().flat_map(|it| &it.active).filter(|it| it.0.as_str() == "orders");
            let mut partitions: Vec<_> = orders.flat_map(|it| it.1.clone()).collect();
            partitions.sort_unstable();
            assert_eq!(partitions, [0, 1, 2, 3, 4, 5]);
            assert_eq!(*by_epoch.entry(reply.endpoints_epoch).or_insert_with(|| map.clone()), map);
        }
    };
    // Each member leaves within the assignment interval, so its tasks have no target at first.
    for count in [3, 2] {
        round(&mut host, &mut threads[..count]);
        host.advance(1_000);
        (0..4).for_each(|_| round(&mut host, &mut threads[..count]));
        assert_eq!(host.application().state, GroupState::Stable);
        host.stop(&threads[count - 1], -1);
    }
}

#[test]
fn a_shutdown_is_requested_until_the_group_is_empty() {
    let (mut host, mut threads) = (Host::new(), ["a", "b"].map(Thread::new));
    host.converge(&mut threads);
    threads[0].fields.requests_shutdown = true;
    host.stop(&threads[0], -1);
    assert_eq!(codes(&host.step(&mut threads[1])), [StatusCode::ShutdownApplication]);
    host.stop(&threads[1], -1);
    assert_eq!(codes(&host.step(&mut Thread::new("c"))), []);
}

#[test]
fn tasks_that_the_topology_lacks_are_refused() {
    let (mut host, mut threads) = (Host::new(), [Thread::new("a")]);
    host.converge(&mut threads);
    for (subtopology, partition) in [("0", 6), ("0", -1), ("2", 0)] {
        let owned = Some(tasks_of(Role::Active, subtopology, &[partition]).collect());
        let result = host.send_streams(StreamsHeartbeatCall { owned, ..threads[0].call() });
        assert!(matches!(result, Err(GroupError::InvalidRequest(_))), "{result:?}");
    }
}

#[test]
fn empty_groups_change_their_protocol_and_keep_their_offsets() {
    let (mut host, mut threads) = (Host::new(), [Thread::new("a")]);
    let classic = host.stable_one();
    host.commit(commit(&classic, 1, 5)).unwrap();
    assert_eq!(host.send_streams(threads[0].call()), Err(GroupError::NotStreamsGroup));
    host.leave(&[(&classic, None)]);
    host.converge(&mut threads);
    assert_eq!(host.join(dynamic_member("b")), Err(GroupError::InconsistentGroupProtocol));
    assert_eq!(host.commit(commit("", -1, 6)), Err(GroupError::UnknownMemberId));
    host.reload();
    host.stop(&threads[0], -1);
    host.stable_one();
    for keeps_tombstones in [true, false] {
        host.compact(keeps_tombstones);
        host.reload();
        assert_eq!(host.try_application(), Err(GroupError::NotStreamsGroup));
        assert_eq!((host.state(), host.offsets()[0].2), (GroupState::Stable, 5));
    }
}

#[test]
fn a_deleted_group_leaves_no_records() {
    let (mut host, mut threads) = (Host::new(), [Thread::new("a")]);
    host.converge(&mut threads);
    host.stop(&threads[0], -1);
    host.call(GroupCall::Delete(DeleteCall { group_ids: vec!["g".into()] }));
    host.compact(false);
    assert_eq!(host.log.len(), 0);
}

#[test]
fn causes_of_rebalances_are_remembered() {
    let (mut host, mut thread) = (Host::new(), Thread::new("a1"));
    thread.fields.client_id = "app".into();
    host.step(&mut thread);
    host.step(&mut thread);
    host.advance(60_000);
    let expected = ["2 joined app", "3 topics_changed -", "4 session_expired app"];
    assert_eq!(crate::group::tests::causes::causes(&host), expected);
}
