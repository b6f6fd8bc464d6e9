//! The effects of broker settings, from `server.properties` and the dynamic configuration to the response of a simulated broker.

mod consumer_groups;
mod dead_letters;
mod log_cleaner;
mod metadata_snapshots;
mod offsets_topic;
mod quotas;
mod resources;
mod sasl;
mod share_member;
mod share_settings;
mod streams_groups;
mod tls;
mod transaction_coordinator;
mod validation;
mod wire;

use std::future::Future;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future;
use millrace_config::{HostEnvironment, load};
use millrace_engine::shard::call::GetStats;
use millrace_formats::codec::{Records, Str};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::Uuid;
use millrace_io::sim::{OpKind, Sim};

use super::engine_settings::engine_settings;
use crate::api::authorization::Authorizer;
use crate::api::simulated_broker::{self, Client};
use crate::protocol::ErrorCode;
use crate::protocol::messages as m;
use crate::test_requests;

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

/// Runs `test` on a broker with this `server.properties`.
fn run<F>(sim: &Sim, properties: &str, test: impl FnOnce(Client) -> F + 'static)
where
    F: Future<Output = ()> + 'static,
{
    run_with_authorizer(sim, properties, None, test);
}

fn run_with_authorizer<F>(
    sim: &Sim,
    properties: &str,
    authorizer: Option<Box<dyn Authorizer>>,
    test: impl FnOnce(Client) -> F + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    let common = "log.dirs=/data\nmillrace.shards=1\nmillrace.memory.bytes=67108864\nmillrace.wal.bytes=16777216\n";
    let host = HostEnvironment { cores: 1, host_name: None };
    let loaded = load(format!("{common}{properties}").as_bytes(), &[], &host);
    let config = Arc::new(loaded.map_err(|errors| errors.to_string()).unwrap().config);
    let settings = engine_settings(&config, &Vec::new());
    simulated_broker::run(sim, settings, config, authorizer, test);
}

fn with_broker<F>(properties: &str, test: impl FnOnce(Client) -> F + 'static)
where
    F: Future<Output = ()> + 'static,
{
    run(&Sim::new(1), properties, test);
}

fn batch(timestamp: i64, value_bytes: usize) -> Bytes {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.push(timestamp, None, Some(&vec![b'v'; value_bytes]), &[]).unwrap();
    batch.finish()
}

impl Client {
    /// Requests the metadata of [`TOPIC`], which creates it if that is allowed.
    async fn topic(&self) -> m::metadata::MetadataResponseTopic {
        let topic = m::metadata::MetadataRequestTopic {
            name: Some(Str::from_static(TOPIC)),
            ..Default::default()
        };
        let request = m::MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let mut response = self.send(&request).await;
        for _ in 0..10 {
            if response.topics[0].error_code == 0 {
                break;
            }
            // Clients ask again while a topic is being created.
            self.sleep_ms(100).await;
            response = self.send(&request).await;
        }
        response.topics.remove(0)
    }

    async fn delete_topic(&self) -> ErrorCode {
        let topic = m::delete_topics::DeleteTopicsRequestTopic {
            name: Some(TOPIC.into()),
            topic_id: Uuid::ZERO,
        };
        let request = m::DeleteTopicsRequest { topics: vec![topic], ..Default::default() };
        code(self.send(&request).await.responses[0].error_code)
    }

    async fn produce(&self, records: Bytes) -> ErrorCode {
        self.produce_to(0, records).await
    }

    async fn produce_to(&self, index: i32, records: Bytes) -> ErrorCode {
        let request = test_requests::produce(TOPIC, -1, 0, [(index, records)]);
        let response = self.send_version(&request, 12).await;
        code(response.responses[0].partition_responses[0].error_code)
    }

    /// Fetches [`TOPIC`] from its beginning. Returns the session id and the size of the records.
    async fn fetch(&self) -> (i32, usize) {
        let request =
            m::FetchRequest { session_epoch: 0, ..test_requests::fetch(TOPIC, 1 << 20, [(0, 0)]) };
        let response = self.send_version(&request, 12).await;
        let records = response.responses[0].partitions[0].records.as_ref();
        (response.session_id, records.map_or(0, Records::len))
    }

    async fn describe(&self, kind: i8, name: &str, key: &str) -> (String, i8) {
        let resource = m::describe_configs::DescribeConfigsRequestResource {
            resource_type: kind,
            resource_name: name.into(),
            configuration_keys: Some(vec![key.into()]),
        };
        let request = m::DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let entry = self.send(&request).await.results.remove(0).configs.remove(0);
        (entry.value.map(|value| value.to_string()).unwrap_or_default(), entry.config_source)
    }

    /// Sets a dynamic broker setting, or removes it.
    async fn alter(&self, broker: &str, name: &str, value: Option<&str>) -> (ErrorCode, String) {
        self.alter_resource((4, broker), i8::from(value.is_none()), name, value).await
    }

    async fn join(&self, session_timeout_ms: i32) -> m::JoinGroupResponse {
        let protocol = m::join_group::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: Bytes::new(),
        };
        let request = m::JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        // From version 4, members have to join again with the id that they are given.
        self.send_version(&request, 3).await
    }

    /// Commits offset 5 of [`TOPIC`] for a group without members.
    async fn commit(&self, metadata: &str) -> ErrorCode {
        let partition = m::offset_commit::OffsetCommitRequestPartition {
            committed_offset: 5,
            committed_metadata: Some(metadata.into()),
            ..Default::default()
        };
        let topic = m::offset_commit::OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = m::OffsetCommitRequest {
            group_id: "simple".into(),
            topics: vec![topic],
            ..Default::default()
        };
        let response = self.send_version(&request, 9).await;
        code(response.topics[0].partitions[0].error_code)
    }

    async fn committed(&self) -> i64 {
        let topic = m::offset_fetch::OffsetFetchRequestTopic {
            name: TOPIC.into(),
            partition_indexes: vec![0],
        };
        let request = m::OffsetFetchRequest {
            group_id: "simple".into(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let response = self.send_version(&request, 7).await;
        response.topics[0].partitions[0].committed_offset
    }

    async fn find_coordinator(&self) -> ErrorCode {
        let request = m::FindCoordinatorRequest {
            coordinator_keys: vec![GROUP.into()],
            ..Default::default()
        };
        code(self.send(&request).await.coordinators[0].error_code)
    }
}

impl Client {
    /// The number of files of a partition whose name ends like this.
    async fn count_files(&self, partition: &str, suffix: &str) -> usize {
        let files = self.broker.client.env().list_dir(&Path::new("/data").join(partition)).await;
        files.unwrap().iter().filter(|file| file.name.ends_with(suffix)).count()
    }
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap()
}

#[test]
fn new_topics_follow_the_broker_settings() {
    // The last three are those of a cluster, which must not break a single node.
    let properties = "node.id=7\nbroker.rack=r1\nnum.partitions=3\nmax.request.partition.size.limit=2\n\
        offsets.topic.num.partitions=6\noffsets.topic.segment.bytes=2097152\n\
        default.replication.factor=3\noffsets.topic.replication.factor=3\nmin.insync.replicas=2\n";
    with_broker(properties, |client| async move {
        let topic = client.topic().await;
        assert_eq!((topic.error_code, topic.partitions.len()), (0, 3));
        assert_eq!(
            (topic.partitions[0].leader_id, &topic.partitions[0].replica_nodes[..]),
            (7, &[7][..])
        );
        assert_eq!(client.produce(batch(-1, 1)).await, ErrorCode::None);

        let topic = m::describe_topic_partitions::DescribeTopicPartitionsRequestTopic {
            name: TOPIC.into(),
        };
        let request =
            m::DescribeTopicPartitionsRequest { topics: vec![topic], ..Default::default() };
        let page = client.send(&request).await;
        assert_eq!((page.topics[0].partitions.len(), page.next_cursor.is_some()), (2, true));

        assert_eq!(client.find_coordinator().await, ErrorCode::None);
        let all = client.send(&m::MetadataRequest { topics: None, ..Default::default() }).await;
        assert_eq!((all.brokers[0].node_id, all.brokers[0].rack.as_deref()), (7, Some("r1")));
        let offsets = all.topics.iter().find(|topic| topic.is_internal).unwrap();
        assert_eq!((offsets.partitions.len(), offsets.partitions[0].replica_nodes.len()), (6, 1));
        let segment_bytes = client.describe(2, "__consumer_offsets", "segment.bytes").await;
        assert_eq!(segment_bytes, ("2097152".to_owned(), 1));
    });
}

#[test]
fn the_controller_is_asked_once_for_a_missing_topic() {
    with_broker("", |client| async move {
        let topic =
            m::metadata::MetadataRequestTopic { name: Some(TOPIC.into()), ..Default::default() };
        let request = m::MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let calls = || client.broker.client.stats().local_calls;
        // Once for a new topic, and once after it was deleted.
        for _ in 0..2 {
            let before = calls();
            for _ in 0..5 {
                let error = client.send(&request).await.topics[0].error_code;
                assert_eq!(code(error), ErrorCode::UnknownTopicOrPartition);
            }
            // A task of its own creates the topic, and another call publishes it.
            for _ in 0..20 {
                future::yield_now().await;
            }
            let calls = calls() - before;
            assert!((1..=2).contains(&calls), "{calls} calls for 5 requests");
            assert_eq!(client.topic().await.error_code, 0);
            assert_eq!(client.delete_topic().await, ErrorCode::None);
        }
    });
}

#[test]
fn topics_are_neither_created_nor_deleted_if_that_is_off() {
    let properties = "auto.create.topics.enable=false\ndelete.topic.enable=false\n";
    with_broker(properties, |client| async move {
        assert_eq!(code(client.topic().await.error_code), ErrorCode::UnknownTopicOrPartition);
        assert_eq!(client.create_topic(TOPIC).await.topics[0].error_code, 0);
        assert_eq!(client.delete_topic().await, ErrorCode::TopicDeletionDisabled);
    });
}

#[test]
fn groups_follow_the_broker_settings() {
    let properties = "group.min.session.timeout.ms=7000\ngroup.max.session.timeout.ms=8000\n\
        group.initial.rebalance.delay.ms=2000\ngroup.max.size=1\noffset.metadata.max.bytes=3\n\
        offsets.retention.minutes=1\noffsets.retention.check.interval.ms=1000\n";
    with_broker(properties, |client| async move {
        client.topic().await;
        assert_eq!(client.find_coordinator().await, ErrorCode::None);
        for refused in [6_999, 8_001] {
            let joined = client.join(refused).await;
            assert_eq!(code(joined.error_code), ErrorCode::InvalidSessionTimeout, "{refused}");
        }
        let env = client.broker.client.env().clone();
        let began = env.now();
        assert_eq!(code(client.join(7_500).await.error_code), ErrorCode::None);
        assert!((2_000..3_000).contains(&env.now().ms_since(began)), "the initial delay");
        assert_eq!(code(client.join(7_500).await.error_code), ErrorCode::GroupMaxSizeReached);

        assert_eq!(client.commit("long").await, ErrorCode::OffsetMetadataTooLarge);
        assert_eq!(client.commit("abc").await, ErrorCode::None);
        client.sleep_ms(50_000).await;
        assert_eq!(client.committed().await, 5);
        // By default, expired offsets are removed every 10 minutes.
        client.sleep_ms(15_000).await;
        assert_eq!(client.committed().await, -1, "expired after a minute");
    });
}

#[test]
fn fetches_follow_the_broker_settings() {
    let count = |client: Client| async move {
        client.topic().await;
        for _ in 0..3 {
            assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::None);
        }
        client.fetch().await
    };
    let size = batch(-1, 600).len();
    with_broker("", move |client| async move {
        let (session, bytes) = count(client).await;
        assert!(session != 0 && bytes == 3 * size);
    });
    let properties = "fetch.max.bytes=1024\nmax.incremental.fetch.session.cache.slots=0\n";
    with_broker(properties, move |client| async move {
        assert_eq!(count(client).await, (0, size));
    });
}

#[test]
fn old_segments_are_deleted_as_configured() {
    for limit in ["log.retention.bytes=1", "log.retention.ms=2000"] {
        let properties = "log.segment.bytes=1048576\nlog.retention.check.interval.ms=5000\n\
            log.segment.delete.delay.ms=20000\n";
        with_broker(&format!("{properties}{limit}"), move |client| async move {
            client.topic().await;
            let now = client.broker.client.env().wall_ms();
            for _ in 0..3 {
                assert_eq!(client.produce(batch(now, 600_000)).await, ErrorCode::None);
            }
            // By default, retention is checked every 5 minutes, and files are deleted a minute later.
            client.sleep_ms(11_000).await;
            assert!(client.count_files("orders-0", ".log.deleted").await >= 2, "{limit}");
            client.sleep_ms(30_000).await;
            assert_eq!(client.count_files("orders-0", ".deleted").await, 0, "{limit}");
        });
    }
}

#[test]
fn idle_producers_are_forgotten_as_configured() {
    let records = |client: &Client, base_sequence| {
        let options = BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence,
            ..BatchOptions::default()
        };
        let mut batch = BatchBuilder::new(options);
        batch.push(client.broker.client.env().wall_ms(), None, Some(b"value"), &[]).unwrap();
        batch.finish()
    };
    let properties =
        "producer.id.expiration.ms=10000\nproducer.id.expiration.check.interval.ms=1000\n";
    let sim = Sim::new(1);
    run(&sim, properties, move |client| async move {
        client.topic().await;
        assert_eq!(client.produce(records(&client, 0)).await, ErrorCode::None);
        client.sleep_ms(9_000).await;
        let gap = client.produce(records(&client, 5)).await;
        assert_eq!(gap, ErrorCode::OutOfOrderSequenceNumber, "the producer is still known");
        client.sleep_ms(3_000).await;
        assert_eq!(client.produce(records(&client, 5)).await, ErrorCode::None);
        let altered = client.alter("", "producer.id.expiration.ms", Some("60000")).await;
        assert_eq!(altered.0, ErrorCode::None);
        client.sleep_ms(30_000).await;
        let gap = client.produce(records(&client, 9)).await;
        assert_eq!(gap, ErrorCode::OutOfOrderSequenceNumber, "the new time applies at once");
    });
    sim.power_cut();
    run(&sim, properties, move |client| async move {
        client.topic().await;
        let gap = client.produce(records(&client, 9)).await;
        assert_eq!(
            gap,
            ErrorCode::OutOfOrderSequenceNumber,
            "the new time applies after a restart"
        );
    });
}

#[test]
fn segments_roll_by_age_and_index_size_as_configured() {
    // Returns how many of 16 partitions have rolled when a record is half an hour newer than the first one.
    let rolled = |properties: &str, check: fn(usize) -> bool| {
        let name = properties.to_owned();
        with_broker(&format!("num.partitions=16\n{properties}"), move |client| async move {
            client.topic().await;
            let now = client.broker.client.env().wall_ms();
            for partition in 0..16 {
                for timestamp in [now, now + 1_800_000] {
                    let error = client.produce_to(partition, batch(timestamp, 10)).await;
                    assert_eq!(error, ErrorCode::None);
                }
            }
            client.sleep_ms(1_000).await;
            let mut count = 0;
            for partition in 0..16 {
                let files = client.count_files(&format!("{TOPIC}-{partition}"), ".log").await;
                count += usize::from(files > 1);
            }
            assert!(check(count), "{name}: {count} partitions have rolled");
        });
    };
    rolled("", |count| count == 0);
    rolled("log.roll.ms=1000000", |count| count == 16);
    // The jitter differs between partitions.
    rolled("log.roll.ms=3600000\nlog.roll.jitter.ms=3600000", |count| 0 < count && count < 16);
    rolled("log.index.size.max.bytes=8", |count| count == 16);
}

#[test]
fn segments_are_scrubbed_as_often_and_as_fast_as_configured() {
    // Returns the bytes that were scrubbed 10 and 60 seconds after two segments were sealed.
    let scrubbed = |client: Client| async move {
        client.topic().await;
        for _ in 0..3 {
            assert_eq!(client.produce(batch(-1, 600_000)).await, ErrorCode::None);
        }
        let mut bytes = [0; 2];
        for (bytes, pause_ms) in bytes.iter_mut().zip([10_000, 50_000]) {
            client.sleep_ms(pause_ms).await;
            *bytes = client.broker.client.call(0, GetStats).await.scrubbed_bytes;
        }
        bytes
    };
    let check = |properties: &str, expected: [bool; 2]| {
        let name = properties.to_owned();
        let properties = format!("log.segment.bytes=1048576\n{properties}");
        with_broker(&properties, move |client| async move {
            assert_eq!(scrubbed(client).await.map(|bytes| bytes > 0), expected, "{name}");
        });
    };
    check("millrace.scrub.interval.ms=0", [false, false]);
    check("millrace.scrub.interval.ms=5000", [true, true]);
    check("millrace.scrub.interval.ms=5000\nmillrace.scrub.bytes.per.second=65536", [false, true]);
}

#[test]
fn metadata_log_has_segments_of_the_configured_size_and_age() {
    // A value of the maximum length makes a record of 32 kB.
    let fill = |client: Client, count: usize| async move {
        let value = "x".repeat(32_000);
        for _ in 0..count {
            assert_eq!(client.alter("", "my.setting", Some(&value)).await.0, ErrorCode::None);
        }
        client.sleep_ms(2_000).await;
        assert_eq!(client.alter("", "my.setting", None).await.0, ErrorCode::None);
        client.sleep_ms(1_000).await;
        client.count_files("__cluster_metadata-0", ".log").await
    };
    with_broker("", move |client| async move { assert_eq!(fill(client, 0).await, 1) });
    with_broker("metadata.log.segment.ms=1000", move |client| async move {
        assert_eq!(fill(client, 0).await, 2);
    });
    with_broker("metadata.log.segment.bytes=8388608", move |client| async move {
        assert_eq!(fill(client, 270).await, 2);
    });
}

#[test]
fn only_durable_acknowledgements_flush_the_disk() {
    let flushes = |durability: &str, batches: usize| {
        let sim = Sim::new(1);
        run(&sim, &format!("millrace.durability={durability}"), move |client| async move {
            client.topic().await;
            for _ in 0..batches {
                assert_eq!(client.produce(batch(-1, 10)).await, ErrorCode::None);
            }
        });
        sim.op_kinds().iter().filter(|kind| **kind == OpKind::Sync).count()
    };
    assert!(flushes("fsync", 20) >= flushes("fsync", 0) + 20);
    assert!(flushes("written", 20) < flushes("written", 0) + 20);
}

#[test]
fn dynamic_settings_take_effect_at_once_and_survive_a_power_failure() {
    let sim = Sim::new(1);
    run(&sim, "message.max.bytes=500", |client| async move {
        client.topic().await;
        assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::MessageTooLarge);
        assert_eq!(client.alter("", "message.max.bytes", Some("1000")).await.0, ErrorCode::None);
        assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::None);
        assert_eq!(client.alter("1", "message.max.bytes", Some("400")).await.0, ErrorCode::None);
        assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::MessageTooLarge);
        // The value of the broker takes precedence over that of all brokers.
        let of_broker = ("400".to_owned(), 2);
        assert_eq!(client.describe(4, "1", "message.max.bytes").await, of_broker);
        assert_eq!(client.describe(2, TOPIC, "max.message.bytes").await, of_broker);
    });
    sim.power_cut();
    run(&sim, "message.max.bytes=500", |client| async move {
        assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::MessageTooLarge);
        assert_eq!(client.alter("1", "message.max.bytes", None).await.0, ErrorCode::None);
        assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::None);
        assert_eq!(client.describe(4, "1", "message.max.bytes").await, ("1000".to_owned(), 3));
        assert_eq!(client.alter("", "message.max.bytes", None).await.0, ErrorCode::None);
        assert_eq!(client.produce(batch(-1, 600)).await, ErrorCode::MessageTooLarge);
        assert_eq!(client.describe(4, "1", "message.max.bytes").await, ("500".to_owned(), 4));
    });
}

#[test]
fn invalid_dynamic_settings_are_refused_with_a_reason() {
    const SAME_LEVEL: &str =
        "Cannot update these configs at default cluster level, broker id must be specified";
    with_broker("log.cleaner.max.compaction.lag.ms=9", |client| async move {
        for (broker, name, value, reason) in [
            ("1", "log.retention.ms", "soon", "Not a number of type LONG"),
            ("", "log.segment.bytes", "1000", "Value must be at least 1048576"),
            (
                "1",
                "num.partitions",
                "3",
                "Cannot update these configs dynamically: [num.partitions]",
            ),
            (
                "1",
                "log.retention.hours",
                "3",
                "Cannot update these configs dynamically: [log.retention.hours]",
            ),
            (
                "1",
                "millrace.shards",
                "3",
                "Cannot update these configs dynamically: [millrace.shards]",
            ),
            ("1", "listeners", "PLAINTEXT://:1", "listeners are opened at start-up"),
            ("", "listeners", "PLAINTEXT://:1", SAME_LEVEL),
            ("1", "ssl.keystore.location", "/x", "using the listener prefix"),
            (
                "1",
                "listener.name.a.message.max.bytes",
                "3",
                "a single listener cannot have this setting",
            ),
            ("1", "sasl.enabled.mechanisms", "PLAIN", "SASL is configured at start-up"),
            ("1", "log.cleaner.min.compaction.lag.ms", "10", "(10) > max.compaction.lag.ms (9)"),
            ("2", "log.retention.ms", "3", "Unexpected broker id, expected 1, but received 2"),
        ] {
            let (error, message) = client.alter(broker, name, Some(value)).await;
            assert_eq!(error, ErrorCode::InvalidRequest, "{name}: {message}");
            assert!(message.contains(reason), "{name}: {message}");
        }
        assert!(client.broker.image().configs.iter().next().is_none(), "nothing was changed");
        for (name, value) in [
            ("num.io.threads", "16"),
            ("leader.replication.throttled.rate", "1000"),
            ("max.connections", "100"),
            ("my.own.setting", "x"),
        ] {
            assert_eq!(client.alter("", name, Some(value)).await, (ErrorCode::None, String::new()));
        }
    });
}
