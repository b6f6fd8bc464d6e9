//! Tests of the counters, the limits and the cost of the recording.

use millrace_formats::types::Uuid;

use super::*;
use crate::api::Principal;
use crate::api::authorization::{Operation, Resource};
use crate::protocol::{ApiKey, RequestHeader};
use crate::stages::{FetchTimes, FetchTrace};

const ORDERS: TopicId = Uuid(7);
const SENT: SentRecords = SentRecords { records: 2, bytes: 500 };

fn at(ms: u64) -> Nanos {
    Nanos(0).plus_ms(ms)
}

fn connect(user: &str, client_id: &str) -> RequestContext {
    let peer =
        Peer::new("10.0.0.1:1".parse().ok(), "A".into(), Some(Principal { name: user.into() }));
    let header = RequestHeader {
        api: ApiKey::Fetch,
        version: 12,
        correlation_id: 0,
        client_id: Some(client_id.into()),
    };
    RequestContext { header, peer: Rc::new(peer) }
}

/// A request for two partitions that has waited for 500 ns and read for `read_ns`.
fn fetch(activity: &Activity, context: &RequestContext, now: Nanos, read_ns: u64) {
    if let Some(tally) = activity.request(context, Role::Consumer, || now) {
        tally.add(ORDERS, SENT, 0);
        tally.add(ORDERS, SentRecords::default(), 6);
    }
    let read_finished = Nanos(now.0 + 500 + read_ns);
    let times = FetchTimes { started: now, waited_ns: Some(500), read_finished, is_cold: true };
    let trace = FetchTrace {
        received: now,
        times,
        topic: context.peer.activity.take_main_topic(),
        is_follower: false,
    };
    record_response(&context.peer, &CompletedRequest::Fetch(trace), read_finished);
}

fn usages(activity: &Activity, now: Nanos) -> Vec<(String, Usage)> {
    let (mut all, mut after) = (Vec::new(), None::<Arc<Client>>);
    loop {
        after = activity.visit_slice(after.as_deref(), now, &mut |client, rows| {
            all.extend(rows.topics.iter().map(|it| (client.client_id.clone(), it.clone())));
        });
        if after.is_none() {
            return all;
        }
    }
}

#[test]
fn connections_of_a_client_share_a_row_that_outlives_them() {
    let activity = Activity::new(1);
    for second in 0..30 {
        fetch(&activity, &connect("alice", "app"), at(second * 1000), second % 7);
    }
    let [(_, usage)] = &usages(&activity, at(30_000))[..] else { panic!("expected one row") };
    assert_eq!((usage.requests.count, usage.total.records), (30, 60));
    assert_eq!(usage.errors, [(6, 30)]);
    assert_eq!([30_000, 50_000].map(|ms| usage.bytes_per_s(at(ms))), [500, 0]);
    assert_eq!(usage.slowest(at(30_000)).unwrap().stages, [0, 0, 6, 0, 0]);
    assert!(usage.slowest(at(KEPT_MS)).is_none());
    assert_eq!(usages(&activity, at(KEPT_MS)).len(), 1);
    assert!(usages(&activity, at(2 * KEPT_MS)).is_empty());
    assert_eq!(activity.rows.get(), 0);
}

#[test]
fn flood_of_client_ids_hides_neither_earlier_nor_later_clients() {
    let activity = Activity::new(64);
    fetch(&activity, &connect("alice", "earlier"), at(0), 1);
    for number in 0..SHARD_ROWS_MIN {
        fetch(&activity, &connect("noisy", &number.to_string()), at(1), 1);
    }
    let refused = connect("noisy", "refused");
    fetch(&activity, &refused, at(1), 1);
    fetch(&activity, &connect("bob", "later"), at(2), 1);
    assert!(usages(&activity, at(2)).len() < SHARD_ROWS_MIN / 2 && activity.is_incomplete(at(2)));
    let later = at(2 * KEPT_IF_SCARCE_MS);
    usages(&activity, later);
    fetch(&activity, &refused, later, 1);
    let rows = usages(&activity, later);
    for client_id in ["earlier", "later", "refused"] {
        assert!(rows.iter().any(|(id, _)| id == client_id), "{client_id}");
    }
    assert!(!activity.is_incomplete(later));
}

#[test]
fn repeated_requests_allocate_nothing_even_with_a_long_client_id() {
    let (activity, context) = (Activity::new(1), connect("alice", &"é".repeat(9_000)));
    let requests = |ms| {
        fetch(&activity, &context, at(ms), ms);
        activity.request(&context, Role::Producer, || at(ms)).unwrap().add_batch(
            ORDERS,
            Batch::default(),
            -1,
            0,
        );
        activity.deny(&context, (Operation::Read, Resource::Topic("secret")), None, at(ms));
    };
    requests(0);
    assert_eq!(allocation_counter::measure(|| (1..100).for_each(requests)).count_total, 0);
    assert_eq!(usages(&activity, at(100))[0].0, "é".repeat(127));
}

#[test]
fn nothing_is_recorded_if_the_console_is_off() {
    let (activity, context) = (Activity::default(), connect("alice", "app"));
    assert_eq!(allocation_counter::measure(|| fetch(&activity, &context, at(0), 1)).count_total, 0);
    assert!(usages(&activity, at(0)).is_empty());
}
