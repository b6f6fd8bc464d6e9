//! A record gets its last delivery alone.

use super::super::notices::{PAUSE, RESUME};
use super::*;
use crate::protocol::messages::read_share_group_state_summary::*;

/// The worker holds offset 0, and offset 1 has one delivery left.
fn with_suspect(test: impl AsyncFnOnce(Worker) + 'static) {
    run(0, async |first| {
        first.configure("share.delivery.count.limit", "2").await;
        first.produce(2).await;
        first.fetch().await;
        assert_eq!(first.acknowledge(1, 1, RELEASE).await, 0);
        test(first).await;
    });
}

/// Sends a notice as another broker does, and returns whether the member is busy.
async fn notify(worker: &Worker, notice: i8, ticket: i64) -> bool {
    let member_id = worker.id.as_str().into();
    let partitions = vec![ReadShareGroupStateSummaryRequestPartition {
        notice,
        member_id,
        ticket,
        ..Default::default()
    }];
    let topics = vec![ReadShareGroupStateSummaryRequestTopic { partitions, ..Default::default() }];
    let request =
        ReadShareGroupStateSummaryRequest { group_id: (*worker.key.group).into(), topics };
    let answer = worker.client.send(&request).await.results.remove(0).partitions.remove(0);
    assert_eq!(answer.error_code, 0);
    answer.is_busy
}

#[test]
fn prefetching_member_gets_nothing_else_from_any_partition() {
    with_suspect(async |mut first| {
        let jobs = first.key.clone();
        assert_eq!(first.fetch().await, []);
        first.add_topic("other").await;
        first.produce(3).await;
        assert_eq!(first.fetch().await, []);
        first.key = jobs;
        assert_eq!(first.acknowledge(0, 0, ACCEPT).await, 0);
        assert_eq!(first.fetch().await, [(1, 1, 2)]);
        assert_eq!(first.fetch().await, []);
        let fetched = zip(first.fetch(), first.soon(first.acknowledge(1, 1, RELEASE))).await.0;
        assert_eq!(fetched, [(0, 2, 1)]);
    });
}

#[test]
fn free_member_takes_over_from_a_busy_one_which_then_continues() {
    with_suspect(async |first| {
        let second = first.other("second");
        let other = first.soon(async {
            assert_eq!(second.fetch().await, [(1, 1, 2)]);
            first.produce(1).await;
        });
        assert_eq!(zip(first.fetch(), other).await.0, [(2, 2, 1)]);
    });
}

#[test]
fn replaced_session_stays_paused_until_the_lock_expires() {
    with_suspect(async |first| {
        first.acknowledge(0, 0, ACCEPT).await;
        assert_eq!(first.fetch().await, [(1, 1, 2)]);
        first.produce(1).await;
        let again = first.other("first");
        assert_eq!(again.fetch().await, []);
        first.client.sleep_ms(15_000).await;
        assert_eq!(again.fetch().await, [(2, 2, 1)]);
    });
}

#[test]
fn member_that_never_waits_gets_the_record_with_a_later_fetch() {
    with_suspect(async |first| {
        let second = first.other("second");
        let mut fetched = Vec::new();
        for _ in 0..3 {
            let request = ShareFetchRequest { max_wait_ms: 0, ..second.request(None) };
            fetched.extend(acquired(&second.client.send(&request).await));
            second.client.sleep_ms(8_000).await;
        }
        assert_eq!(fetched, [(1, 1, 2)]);
    });
}

#[test]
fn pauses_of_other_brokers_take_turns_and_end_without_them() {
    run(0, async |first| {
        first.produce(1).await;
        assert!(!notify(&first, PAUSE, 1).await);
        assert!(notify(&first, PAUSE, 2).await);
        notify(&first, RESUME, 1).await;
        let start = first.now_ms();
        assert!(!notify(&first, PAUSE, 2).await);
        assert_eq!(first.fetch().await, [(0, 0, 1)]);
        assert_eq!((first.now_ms() - start) / 1_000, 5);
        assert!(notify(&first, PAUSE, 3).await);
    });
}

#[test]
fn member_whose_session_has_ended_is_busy_for_a_while_or_until_it_returns() {
    run(0, async |first| {
        first.fetch().await;
        first.disconnect();
        first.client.sleep_ms(1_000).await;
        assert!(notify(&first, PAUSE, 1).await);
        let again = first.other("first");
        again.client.send(&ShareFetchRequest { max_wait_ms: 0, ..again.request(None) }).await;
        assert!(!notify(&first, PAUSE, 1).await);
        again.epoch.set(-1);
        again.fetch().await;
        assert!(notify(&first, PAUSE, 1).await);
        first.client.sleep_ms(6_000).await;
        assert!(!notify(&first, PAUSE, 1).await);
    });
}
