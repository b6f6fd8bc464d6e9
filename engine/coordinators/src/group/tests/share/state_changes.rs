//! The initialization and deletion of state, with failures at each step.

use millrace_formats::types::TopicPartition;
use millrace_metadata::record;

use super::host::*;

#[test]
fn change_is_handed_out_once_and_after_the_commit_of_its_intent() {
    let mut host = Host::new();
    host.auto_commit = false;
    let token = host.send(GroupCall::ShareHeartbeat(joining("a")));
    assert_eq!(host.take(token), None);
    host.auto_commit = true;
    host.commit_one();
    let Some(GroupReply::ShareHeartbeat(Ok(a))) = host.take(token) else { panic!("no reply") };
    assert_eq!(a.change.unwrap().initialize, starts(ORDERS, 0..6, END));
    let b = host.ask(ShareHeartbeatCall { start_offsets: None, ..joining("b") }).unwrap();
    assert!(b.awaits_state && b.change.is_none() && assigned(&b).is_empty());
}

#[test]
fn start_offsets_of_the_first_join_survive_a_crash_after_any_record() {
    let mut host = Host::new();
    host.serve(joining("a"));
    let log = host.log.clone();
    for kept in 1..=log.len() {
        host.log = log[..kept].to_vec();
        host.reload();
        let start_offsets = Some(starts(ORDERS, 0..6, END + 5));
        let reply = host.ask(ShareHeartbeatCall { start_offsets, ..joining("a") }).unwrap();
        // The join has written six records, and the report the seventh.
        assert_eq!(reply.change.is_some(), kept <= 6);
        if let Some(change) = reply.change {
            assert_eq!(change.initialize, starts(ORDERS, 0..6, END));
            host.ask(success(&change)).unwrap();
        }
        assert_eq!(assigned(&host.serve(joining("a"))).len(), 6, "{kept} records");
    }
}

#[test]
fn unreported_change_is_repeated_after_the_retry_interval() {
    let mut host = Host::with_any(|config| config.share.initialize_retry_ms = 9_000);
    let first = host.ask(joining("a")).unwrap().change.unwrap();
    host.advance(8_999);
    assert!(first.lease.deadline < host.now());
    assert_eq!(host.ask(joining("a")).unwrap().change, None);
    host.advance(1);
    let second = host.ask(joining("a")).unwrap().change.unwrap();
    assert!(second.lease.state_epoch > first.lease.state_epoch);
    assert_eq!(host.ask(success(&first)), Err(GroupError::ShareStatePending));
    assert_eq!(host.ask(success(&second)), Ok(()));
}

#[test]
fn only_failed_partitions_are_withheld_and_retried() {
    let mut host = Host::new();
    let mut report = success(&host.ask(joining("a")).unwrap().change.unwrap());
    report.initialized.truncate(4);
    host.ask(report).unwrap();
    let reply = host.ask(joining("a")).unwrap();
    assert_eq!(assigned(&reply), [0, 1, 2, 3]);
    let retry = reply.change.unwrap();
    assert_eq!(retry.initialize, starts(ORDERS, 4..6, END));
    host.ask(ShareReportCall { initialized: Vec::new(), ..success(&retry) }).unwrap();
    assert_eq!(host.ask(joining("a")).unwrap().change, None);
    host.advance(1_000);
    assert_eq!(assigned(&host.serve(joining("a"))).len(), 6);
}

#[test]
fn partitions_and_topics_that_appear_after_the_subscription_start_at_their_beginning() {
    for is_loaded_meanwhile in [true, false] {
        let mut host = Host::new();
        let both = ShareHeartbeatCall { topics: Some(names(&["audit", "orders"])), ..joining("a") };
        host.serve(both.clone());
        host.auto_commit = is_loaded_meanwhile;
        host.grow_topic("audit", AUDIT, 2);
        host.auto_commit = true;
        host.reload();
        host.serve(staying("a", -1));
        host.grow_topic("orders", ORDERS, 8);
        let added = |start| {
            starts(AUDIT, 0..2, start).into_iter().chain(starts(ORDERS, 6..8, start)).collect()
        };
        let reply = host.ask(ShareHeartbeatCall { start_offsets: Some(added(END)), ..both });
        assert_eq!(reply.unwrap().change.unwrap().initialize, added(0));
    }
}

#[test]
fn partitions_that_a_first_reset_leaves_out_start_where_the_first_member_joins() {
    let mut host = Host::new();
    let change = host.ask(altering(starts(ORDERS, 0..1, 7))).unwrap().unwrap();
    assert_eq!(change.initialize, starts(ORDERS, 0..1, 7));
    host.ask(success(&change)).unwrap();
    host.reload();
    host.grow_topic("orders", ORDERS, 8);
    let join = |start_offsets| ShareHeartbeatCall { start_offsets, ..joining("a") };
    assert!(host.ask(join(None)).unwrap().needs_start_offsets);
    let change = host.ask(join(Some(starts(ORDERS, 0..8, END)))).unwrap().change.unwrap();
    let expected = starts(ORDERS, 1..6, END).into_iter().chain(starts(ORDERS, 6..8, 0));
    assert_eq!(change.initialize, expected.collect());
}

#[test]
fn topic_that_is_deleted_during_its_initialization_is_forgotten() {
    let mut host = Host::new();
    let change = host.ask(joining("a")).unwrap().change.unwrap();
    host.publish([record::RemoveTopic { topic_id: ORDERS }.into()]);
    host.grow_topic("orders", AUDIT, 1);
    host.ask(success(&change)).unwrap();
    let reply = host.serve(staying("a", 2));
    assert_eq!(reply.assignment, Some([(AUDIT, [0].into())].into()));
    host.serve(staying("a", -1));
    host.publish([record::RemoveTopic { topic_id: AUDIT }.into()]);
    assert_eq!(host.delete_share_group(), Ok(()));
}

#[test]
fn altering_fences_the_old_state_and_excludes_members_and_other_changes() {
    let mut host = Host::with_empty_share_group();
    let (epoch, alter) = (host.share_group().unwrap().epoch, altering(starts(ORDERS, 0..1, 7)));
    let change = host.ask(alter.clone()).unwrap().unwrap();
    assert!(change.lease.is_reset && change.lease.state_epoch > epoch);
    assert_eq!(host.ask(alter.clone()), Err(GroupError::ShareStatePending));
    assert_eq!(host.ask(deleting_offsets()), Err(GroupError::ShareStatePending));
    let early = host.serve(joining("a"));
    assert!(early.awaits_state && assigned(&early).is_empty());
    host.ask(ShareReportCall { initialized: Vec::new(), ..success(&change) }).unwrap();
    host.advance(1_000);
    let reply = host.ask(staying("a", early.member_epoch)).unwrap();
    assert_eq!((assigned(&reply).len(), reply.change), (6, None), "a failed reset is not repeated");
    assert_eq!(host.ask(alter), Err(GroupError::NonEmptyGroup));
    assert_eq!(host.ask(deleting_offsets()), Err(GroupError::NonEmptyGroup));
}

#[test]
fn interrupted_deletion_is_finished_before_the_topic_is_initialized_again() {
    let mut host = Host::with_empty_share_group();
    let interrupted = host.ask(deleting_offsets()).unwrap().unwrap();
    host.reload();
    assert_eq!(host.delete_share_group(), Err(GroupError::ShareStatePending));
    assert_eq!(host.ask(joining("a")).unwrap().change, None, "the deletion may still be running");
    host.reload();
    host.advance(30_000);
    let change = host.ask(joining("a")).unwrap().change.unwrap();
    assert_eq!((change.delete, change.initialize), (interrupted.delete, starts(ORDERS, 0..6, END)));
}

#[test]
fn join_point_survives_a_crash_and_withholds_only_its_partition() {
    let mut host = Host::new();
    let silent = TopicPartition { topic_id: ORDERS, partition: 5 };
    let unresolved = JoinPoints::from([(silent, JoinPoint { leader_epoch: 3, time_ms: 77 })]);
    let start_offsets = Some(starts(ORDERS, 0..5, END));
    let reply = host.serve(ShareHeartbeatCall {
        start_offsets,
        unresolved: unresolved.clone(),
        ..joining("a")
    });
    assert_eq!((assigned(&reply), reply.awaits_state), (vec![0, 1, 2, 3, 4], false));
    host.reload();
    assert_eq!(host.ask(joining("a")).unwrap().change, None, "there is no leader to ask");
    let led = record::Partition {
        partition_id: 5,
        topic_id: ORDERS,
        replicas: vec![1, 2, 3],
        leader: 1,
        ..Default::default()
    };
    host.publish([led.into()]);
    let change = host.ask(joining("a")).unwrap().change.unwrap();
    assert_eq!((change.initialize.len(), &change.unresolved), (0, &unresolved));
    host.ask(ShareReportCall { initialized: vec![silent], ..success(&change) }).unwrap();
    assert_eq!(assigned(&host.serve(joining("a"))).len(), 6);
}

#[test]
fn failed_deletion_gets_time_to_arrive_before_the_next_change() {
    let mut host = Host::with_empty_share_group();
    let change = host.ask(deleting_offsets()).unwrap().unwrap();
    host.ask(ShareReportCall { deleted: Vec::new(), ..success(&change) }).unwrap();
    host.advance(29_999);
    assert_eq!(host.ask(joining("a")).unwrap().change, None);
    host.advance(1);
    assert_eq!(assigned(&host.serve(joining("a"))).len(), 6);
}

#[test]
fn lost_state_is_looked_for_rarely_and_after_a_load() {
    let mut host = Host::new();
    let beat = staying("a", host.serve(joining("a")).member_epoch);
    for count in 1..=20 {
        host.advance(30_000);
        assert_eq!(host.serve(beat.clone()).is_state_check_due, count % 10 == 0);
    }
    host.reload();
    assert!(host.serve(beat).is_state_check_due);
    assert!(!host.serve(joining("b")).is_state_check_due);
}
