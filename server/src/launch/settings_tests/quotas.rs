//! Client quotas, in simulated time.

use futures_lite::future::zip;
use millrace_formats::codec::Records;
use millrace_formats::types::Nanos;
use millrace_metadata::quota_kind::QuotaKind;

use super::wire::Wire;
use super::{TOPIC, batch, code, m, with_broker};
use crate::api::simulated_broker::Client;
use crate::protocol::ErrorCode;
use crate::protocol::frame::request_frame;
use crate::test_requests;

type Entity<'a> = &'a [(&'a str, Option<&'a str>)];

const ANY_USER: Entity<'_> = &[("user", None)];

impl Client {
    async fn alter_quota(&self, entity: Entity<'_>, key: &str, value: Option<f64>) -> ErrorCode {
        let part =
            |(kind, name): &(&str, Option<&str>)| m::describe_client_quotas::ClientQuotaEntity {
                entity_type: (*kind).into(),
                entity_name: name.map(Into::into),
            };
        let entry = m::alter_client_quotas::AlterClientQuotasRequestEntry {
            entity: entity.iter().map(part).collect(),
            ops: vec![m::alter_client_quotas::AlterClientQuotasRequestOp {
                key: key.into(),
                value: value.unwrap_or_default(),
                remove: value.is_none(),
            }],
        };
        let request = m::AlterClientQuotasRequest { entries: vec![entry], validate_only: false };
        code(self.send(&request).await.entries[0].error_code)
    }

    pub(super) async fn set_quota(&self, entity: Entity<'_>, kind: QuotaKind, value: f64) {
        assert_eq!(self.alter_quota(entity, kind.name(), Some(value)).await, ErrorCode::None);
    }

    /// The values of the entities that match components of an entity type, a match type and a name.
    async fn quota_values(
        &self,
        filter: &[(&str, i8, Option<&str>)],
        strict: bool,
    ) -> Result<Vec<f64>, ErrorCode> {
        let components = filter.iter().map(|&(kind, match_type, name)| {
            m::describe_client_quotas::DescribeClientQuotasRequestComponent {
                entity_type: kind.into(),
                match_type,
                r#match: name.map(Into::into),
            }
        });
        let request = m::DescribeClientQuotasRequest { components: components.collect(), strict };
        let response = self.send(&request).await;
        let entries = response.entries.ok_or_else(|| code(response.error_code))?;
        let mut values: Vec<_> = entries.iter().map(|entry| entry.values[0].value).collect();
        values.sort_by(f64::total_cmp);
        Ok(values)
    }

    fn simulated_time(&self) -> Nanos {
        self.broker.client.env().now()
    }

    /// The throttle time of a Produce request of 10,000 bytes, in whole seconds.
    async fn produce_throttle_s(&self) -> i32 {
        (self.send_version(&produce_request(-1), 12).await.throttle_time_ms + 500) / 1000
    }

    /// Creates topics with ten partitions each. Returns their errors and the throttle time in whole seconds.
    async fn create_large_topics(&self, names: &[&str], version: i16) -> (Vec<ErrorCode>, i32) {
        let topics = names.iter().flat_map(|name| test_requests::create_topic(name, 10, 1).topics);
        let request = m::CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        let response = self.send_version(&request, version).await;
        let errors = response.topics.iter().map(|topic| code(topic.error_code));
        (errors.collect(), (response.throttle_time_ms + 500) / 1000)
    }

    /// How many of `count` new connections are served.
    async fn served_connections(&self, count: usize) -> usize {
        let mut wires = Vec::new();
        for _ in 0..count {
            wires.push(self.connect().await);
        }
        let mut served = 0;
        for mut wire in wires {
            served += usize::from(
                wire.call_version(&m::ApiVersionsRequest::default(), 2).await.is_some(),
            );
        }
        served
    }
}

pub(super) fn produce_request(acks: i16) -> m::ProduceRequest {
    test_requests::produce(TOPIC, acks, 0, [(0, batch(-1, 9900))])
}

fn fetch_request(session_id: i32, session_epoch: i32) -> m::FetchRequest {
    m::FetchRequest { session_id, session_epoch, ..test_requests::fetch(TOPIC, 1 << 20, [(0, 0)]) }
}

/// The number of fetched batches, the session, and the throttle time in whole seconds.
async fn fetch(wire: &mut Wire, session_id: i32, epoch: i32) -> (usize, i32, i32) {
    let response = wire.call_version(&fetch_request(session_id, epoch), 12).await.unwrap();
    assert_eq!(response.error_code, 0);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let bytes: usize = partitions.flat_map(|it| &it.records).map(Records::len).sum();
    (bytes / 9900, response.session_id, (response.throttle_time_ms + 500) / 1000)
}

#[test]
fn quotas_are_validated_stored_and_filtered() {
    with_broker("", |client| async move {
        let (alice, address) = (("user", Some("alice")), ("ip", Some("127.0.0.1")));
        let (bytes, connections) = (QuotaKind::Produce.name(), QuotaKind::Connection.name());
        let invalid: [(Entity<'_>, _, _); 11] = [
            (&[], bytes, 1.0),
            (&[("other", None)], bytes, 1.0),
            (&[("user", Some(""))], bytes, 1.0),
            (&[alice, address], connections, 1.0),
            (&[("ip", Some("not an address"))], connections, 1.0),
            (&[address], bytes, 1.0),
            (&[address], connections, 3e9),
            (&[alice], connections, 1.0),
            (&[alice], bytes, 0.0),
            (&[alice], bytes, 1.5),
            (&[alice], QuotaKind::Request.name(), f64::NAN),
        ];
        for (entity, key, value) in invalid {
            let error = client.alter_quota(entity, key, Some(value)).await;
            assert_eq!(error, ErrorCode::InvalidRequest, "{entity:?} {key} {value}");
        }
        client.set_quota(&[alice], QuotaKind::Produce, 1.0).await;
        client.set_quota(&[alice, ("client-id", None)], QuotaKind::Request, 2.5).await;
        client.set_quota(ANY_USER, QuotaKind::Fetch, 3.0).await;
        client.set_quota(&[address], QuotaKind::Connection, 4.0).await;
        let (named, default, any) =
            (("user", 0, Some("alice")), ("user", 1, None), ("user", 2, None));
        assert_eq!(client.quota_values(&[], false).await, Ok(vec![1.0, 2.5, 3.0, 4.0]));
        assert_eq!(client.quota_values(&[named], false).await, Ok(vec![1.0, 2.5]));
        assert_eq!(client.quota_values(&[default], false).await, Ok(vec![3.0]));
        assert_eq!(client.quota_values(&[any], true).await, Ok(vec![1.0, 3.0]));
        for filter in [&[any, any][..], &[any, ("ip", 2, None)], &[("user", 0, None)]] {
            assert_eq!(client.quota_values(filter, false).await, Err(ErrorCode::InvalidRequest));
        }
        assert_eq!(client.alter_quota(&[alice], bytes, None).await, ErrorCode::None);
        assert_eq!(client.quota_values(&[named], false).await, Ok(vec![2.5]));
    });
}

#[test]
fn producers_can_save_up_their_quota_for_the_window() {
    for (properties, expected) in [
        ("", [0, 1, 2, 3, 4]),
        ("quota.window.size.seconds=2", [0, 0, 1, 2, 3]),
        ("quota.window.num=4", [0, 0, 0, 1, 2]),
    ] {
        with_broker(properties, move |client| async move {
            client.topic().await;
            client.set_quota(&[("client-id", Some("other"))], QuotaKind::Produce, 1.0).await;
            client.set_quota(&[("client-id", None)], QuotaKind::Produce, 10_000.0).await;
            for seconds in expected {
                assert_eq!(client.produce_throttle_s().await, seconds, "{properties}");
            }
            assert!(client.broker.metrics.counters().throttle_ms(QuotaKind::Produce) > 2000);
            client.set_quota(&[("client-id", Some("test"))], QuotaKind::Produce, 1e6).await;
            assert_eq!(client.produce_throttle_s().await, 0);
        });
    }
}

#[test]
fn pipelined_producers_are_answered_at_once_and_then_paused() {
    for acks in [-1, 0] {
        with_broker("", move |client| async move {
            client.topic().await;
            client.listen().await;
            client.set_quota(ANY_USER, QuotaKind::Produce, 5000.0).await;
            let (mut wire, started) = (client.connect().await, client.simulated_time());
            let frame = request_frame(&produce_request(acks), 12, 7, None).unwrap().into_bytes();
            wire.send(frame.repeat(3)).await;
            let seconds = || (client.simulated_time().ms_since(started) + 500) / 1000;
            for expected in [0, 1, 3].into_iter().filter(|_| acks != 0) {
                wire.receive().await.unwrap();
                assert_eq!(seconds(), expected);
            }
            let next = wire.call_version(&m::ApiVersionsRequest::default(), 2).await.unwrap();
            assert_eq!((seconds(), next.throttle_time_ms), (5, 0));
        });
    }
}

#[test]
fn consumers_beyond_their_quota_get_no_records_and_keep_their_sessions() {
    with_broker("", |client| async move {
        client.topic().await;
        client.listen().await;
        for _ in 0..4 {
            client.produce_throttle_s().await;
        }
        let (mut first, mut second) = (client.connect().await, client.connect().await);
        let (batches, session, _) = fetch(&mut second, 0, 0).await;
        assert_eq!(batches, 4);
        client.set_quota(ANY_USER, QuotaKind::Fetch, 5000.0).await;
        assert_eq!(fetch(&mut first, 0, -1).await, (1, 0, 0));
        assert_eq!(fetch(&mut first, 0, -1).await, (0, 0, 1));
        assert_eq!(fetch(&mut second, session, 1).await, (0, session, 1));
        assert_eq!(fetch(&mut first, 0, -1).await, (1, 0, 0));
        assert_eq!(fetch(&mut second, session, 2).await, (0, session, 2));
        assert_eq!(fetch(&mut client.connect().await, 0, 0).await, (0, 0, 2));
        assert_eq!(fetch(&mut second, session, 3).await, (1, session, 0));
    });
}

#[test]
fn consumers_that_share_a_quota_all_get_records() {
    with_broker("", |client| async move {
        client.topic().await;
        client.listen().await;
        client.produce_throttle_s().await;
        client.set_quota(ANY_USER, QuotaKind::Fetch, 20_000.0).await;
        let until = client.simulated_time().plus_ms(20_000);
        let consume = async || {
            let (mut wire, mut batches) = (client.connect().await, 0);
            while client.simulated_time() < until {
                batches += fetch(&mut wire, 0, -1).await.0;
            }
            batches
        };
        let (first, (second, third)) = zip(consume(), zip(consume(), consume())).await;
        let batches = [first, second, third];
        assert!(batches.iter().all(|count| *count >= 3), "{batches:?}");
        assert!((38..=46).contains(&batches.iter().sum::<usize>()), "{batches:?}");
    });
}

#[test]
fn a_burst_is_forgotten_even_if_its_client_continues() {
    with_broker("", |client| async move {
        client.topic().await;
        client.set_quota(ANY_USER, QuotaKind::Produce, 10_000.0).await;
        for _ in 0..200 {
            client.produce_throttle_s().await;
        }
        let mut pauses = Vec::new();
        for _ in 0..8 {
            client.sleep_ms(5000).await;
            pauses.push(client.produce_throttle_s().await);
        }
        assert!(pauses[0] > 150 && pauses[4] <= 3 && pauses[7] == 0, "{pauses:?}");
    });
}

#[test]
fn request_time_is_limited_except_for_followers_and_producers_without_acks() {
    with_broker("", |client| async move {
        client.topic().await;
        client.listen().await;
        // One request takes the quota of 20 seconds.
        client.set_quota(ANY_USER, QuotaKind::Request, 0.0001).await;
        let (mut wire, started) = (client.connect().await, client.simulated_time());
        wire.send(request_frame(&produce_request(0), 12, 7, None).unwrap().into_bytes()).await;
        let follower = m::FetchRequest { replica_id: 2, ..fetch_request(0, -1) };
        assert_eq!(wire.call_version(&follower, 13).await.unwrap().throttle_time_ms, 0);
        let request = m::ApiVersionsRequest::default();
        assert_eq!(wire.call_version(&request, 2).await.unwrap().throttle_time_ms, 1000);
        assert!(client.simulated_time().ms_since(started) < 1000);
        // This version has no throttle time, and pauses all the same.
        wire.call_version(&request, 0).await.unwrap();
        assert_eq!(
            wire.call_version(&produce_request(1), 12).await.unwrap().throttle_time_ms,
            1000
        );
        assert_eq!(client.simulated_time().ms_since(started) / 1000, 2);
    });
}

#[test]
fn mutations_are_rejected_or_delayed_beyond_the_quota() {
    let properties = "controller.quota.window.num=3\ncontroller.quota.window.size.seconds=5";
    with_broker(properties, |client| async move {
        let (none, exceeded) = (ErrorCode::None, ErrorCode::ThrottlingQuotaExceeded);
        client.create_topic(TOPIC).await;
        client.set_quota(ANY_USER, QuotaKind::Mutation, 1.0).await;
        let created = client.create_large_topics(&["a", "b", "c"], 7).await;
        assert_eq!(created, (vec![none, none, exceeded], 5));
        assert_eq!(client.delete_topic().await, exceeded);
        let topic = m::create_partitions::CreatePartitionsRequestTopic {
            name: TOPIC.into(),
            count: 2,
            assignments: None,
        };
        let request = m::CreatePartitionsRequest { topics: vec![topic], ..Default::default() };
        assert_eq!(code(client.send(&request).await.results[0].error_code), exceeded);
        assert_eq!(client.create_large_topics(&["c"], 5).await, (vec![none], 15));
        client.sleep_ms(15_000).await;
        assert_eq!(client.delete_topic().await, none);
    });
}

#[test]
fn connections_beyond_the_quota_of_their_address_are_closed() {
    with_broker("quota.window.num=3", |client| async move {
        client.listen().await;
        client.set_quota(&[("ip", Some("127.0.0.99"))], QuotaKind::Connection, 1.0).await;
        client.set_quota(&[("ip", None)], QuotaKind::Connection, 2.0).await;
        assert_eq!(client.served_connections(7).await, 4);
        client.sleep_ms(2000).await;
        assert_eq!(client.served_connections(4).await, 4);
    });
}

#[test]
fn connections_wait_for_the_rate_of_the_broker_and_the_listener() {
    for (properties, seconds) in [
        ("", 0),
        ("max.connection.creation.rate=2", 2),
        (
            "max.connection.creation.rate=2\nlistener.name.plaintext.max.connection.creation.rate=1",
            5,
        ),
    ] {
        with_broker(properties, move |client| async move {
            client.listen().await;
            let started = client.simulated_time();
            assert_eq!(client.served_connections(6).await, 6);
            assert_eq!((client.simulated_time().ms_since(started) + 500) / 1000, seconds);
        });
    }
}

#[test]
fn quota_usage_survives_any_number_of_client_ids() {
    with_broker("", |client| async move {
        let (usage, now) = (&client.broker.client.signals().quota_usage, client.simulated_time());
        let greedy = usage.record(1, now, u64::MAX, 5000);
        for key in 2..200_000 {
            assert_eq!(usage.record(key, now, u64::MAX, 1), Nanos(now.0 + 1));
        }
        assert_eq!(usage.clone().within_limit_at(1, now, u64::MAX), greedy);
    });
}

#[test]
fn quota_of_an_address_can_name_its_host() {
    with_broker("", |client| async move {
        client.set_quota(&[("ip", Some("localhost"))], QuotaKind::Connection, 3.0).await;
        let values = client.quota_values(&[("ip", 0, Some("localhost"))], true).await;
        assert_eq!(values, Ok(vec![3.0]));
    });
}
