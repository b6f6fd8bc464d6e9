//! Coordinators and retention on logs with messages of the formats v0 and v1.

use std::io::Write;

use flate2::write::GzEncoder;
use millrace_coordinators::group::call::OffsetFetchCall;
use millrace_coordinators::group::record::{StoredOffset, offset_record};
use millrace_engine::boot::EngineSettings;
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_formats::types::{Offset, TimestampMs, TopicId};
use millrace_io::sim::Sim;
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::disk::{path, write_file};
use crate::broker::harness::{
    LOG_DIR, SimClient, create_topic, partition, read_part, run_broker, settings, sleep,
};

const OFFSETS: &str = "__consumer_offsets";
const GZIP: u8 = 1;

/// A message of v1, or of v0 if it has no timestamp.
fn message(offset: Offset, time: Option<TimestampMs>, codec: u8, fields: [&[u8]; 2]) -> Vec<u8> {
    let mut body = vec![u8::from(time.is_some()), codec];
    body.extend(time.into_iter().flat_map(i64::to_be_bytes));
    for field in fields {
        body.extend((field.len() as u32).to_be_bytes());
        body.extend(field);
    }
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    let length = body.len() as u32 + 4;
    [&offset.to_be_bytes()[..], &length.to_be_bytes(), &crc.sum().to_be_bytes(), &body].concat()
}

/// Creates a topic, and gives it these segments as a log of Kafka.
fn install(sim: &Sim, topic: &'static str, segments: Vec<(Offset, Vec<u8>)>) {
    let (topic_id, ..) = run_broker(sim, settings(1), async move |client: SimClient| {
        create_topic(&client, topic).await;
        read_part(&client, topic, 0).await.unwrap();
        partition(&client, topic).topic_id
    });
    sim.kill();
    let dir = path(&format!("{topic}-0"));
    let metadata = PartitionMetadata::new(topic_id, 0).to_text().into_bytes();
    let files = segments.into_iter().map(|(base, bytes)| (format!("{base:020}.log"), bytes));
    for (name, bytes) in files.chain([(PARTITION_METADATA.to_owned(), metadata)]) {
        write_file(sim, dir.join(name), bytes);
    }
}

#[test]
fn a_coordinator_loads_offsets_from_old_messages() {
    let sim = Sim::new(1);
    let now_ms = sim.env(0).wall_ms();
    let commit = |at, time, index, offset| {
        let value = StoredOffset {
            offset,
            leader_epoch: -1,
            metadata: String::new(),
            committed_ms: now_ms,
            expires_ms: None,
            topic_id: TopicId::ZERO,
            is_mirrored: false,
        };
        let record = offset_record(now_ms, ("g", OFFSETS, index), Some(&value)).unwrap();
        message(at, time, 0, [&record.key.unwrap(), &record.value.unwrap()])
    };
    let wrapper = |last, time, inner: [Vec<u8>; 2]| {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&inner.concat()).unwrap();
        message(last, time, GZIP, [&[], &encoder.finish().unwrap()])
    };
    let (v0, v1) = (None, Some(now_ms));
    let sealed =
        [commit(0, v0, 0, 10), wrapper(2, v0, [commit(1, v0, 1, 11), commit(2, v0, 2, 1)])];
    // In a wrapper of v1, the offsets are relative.
    let active =
        [wrapper(4, v1, [commit(0, v1, 2, 12), commit(1, v1, 3, 13)]), commit(5, v1, 4, 14)];
    install(&sim, OFFSETS, vec![(0, sealed.concat()), (3, active.concat())]);
    run_broker(&sim, settings(1), async |client: SimClient| {
        read_part(&client, OFFSETS, 0).await.unwrap();
        let call = OffsetFetchCall { group_id: "g".into(), ..OffsetFetchCall::default() };
        let topics = client.call_group(partition(&client, OFFSETS), call).await.unwrap().unwrap();
        let offsets = topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.offset);
        assert_eq!(offsets.collect::<Vec<_>>(), [10, 11, 12, 13, 14]);
    });
}

#[test]
fn old_messages_expire_by_their_timestamp_or_else_by_the_age_of_their_file() {
    let sim = Sim::new(2);
    let now_ms = sim.env(0).wall_ms();
    let times = [Some(now_ms - 600_000), None, Some(now_ms + 600_000)];
    let segment = |(offset, time)| (offset, message(offset, time, 0, [b"key", b"value"]));
    install(&sim, "orders", (0..).zip(times).map(segment).collect());
    let topics = TopicConfig { retention_ms: 60_000, ..TopicConfig::default() };
    let broker_config = EngineSettings::single_node(1, LOG_DIR.into(), topics).broker_config;
    let settings = EngineSettings { broker_config, retention_check_ms: 1_000, ..settings(1) };
    run_broker(&sim, settings, async |client: SimClient| {
        for log_start_offset in [1, 2] {
            sleep(&client, 40_000).await;
            let part = read_part(&client, "orders", 2).await.unwrap();
            assert_eq!(part.log_start_offset, log_start_offset);
        }
    });
}
