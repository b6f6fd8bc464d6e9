//! Announces remote segments that have no objects, in Kafka's format of `__remote_log_metadata`.
//!
//! Each covers one offset of a real segment. Readers prefer the real one, because it reaches further.

use millrace_client::admin::OffsetSpec;
use millrace_client::metadata::TopicSelection;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_protocol::messages::ProduceRequest;
use millrace_protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};

use super::remote_topic::{RemoteTopic, TOPIC};
use crate::clock::Clock;
use crate::wire::writer::Writer;

const METADATA: &str = "__remote_log_metadata";
const PRODUCE_VERSION: i16 = 9;
const SEGMENTS_IN_FLIGHT: i64 = 200;

/// Writes each record in a batch of its own, as brokers do.
pub fn announce(topic: &RemoteTopic, count: i64) -> Result<(), RequestError> {
    let mut client = topic.target.connect()?;
    let metadata = client.cluster_metadata(TopicSelection::All)?;
    let (topic_id, now_ms) = (metadata.topic(TOPIC)?.topic_id.0, Clock::start().unix_ms(0));
    let indexes: Vec<i32> = metadata.partitions(METADATA).iter().map(|it| it.index).collect();
    // The records of the real segments show which partition is responsible.
    let ends = client.list_offsets(METADATA, &indexes, OffsetSpec::Latest)?;
    let index = ends.into_iter().max_by_key(|(_, end)| *end).map_or(0, |(index, _)| index);
    for first in (0..count).step_by(SEGMENTS_IN_FLIGHT as usize) {
        let numbers = first..count.min(first + SEGMENTS_IN_FLIGHT);
        let segment = |number| Segment {
            topic_id,
            number,
            offset: number * topic.local_start / count,
            now_ms,
        };
        let values: Vec<_> =
            numbers.map(segment).flat_map(|it| [it.value(false), it.value(true)]).collect();
        for value in &values {
            client.send(PRODUCE_VERSION, &request(index, now_ms, value))?;
        }
        for _ in &values {
            let response = client.receive::<ProduceRequest>(PRODUCE_VERSION)?;
            for outcome in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                check_error_code("announcing a segment", outcome.error_code, None)?;
            }
        }
    }
    Ok(())
}

fn request(index: i32, now_ms: i64, value: &[u8]) -> ProduceRequest {
    let batch = single_record(BatchOptions::default(), now_ms, None, Some(value));
    let records = Some(batch.expect("a small record fits into a batch").into());
    let partition_data = vec![ProduceRequestPartition { index, records }];
    let topic = ProduceRequestTopic { name: METADATA.into(), partition_data, ..Default::default() };
    ProduceRequest { transactional_id: None, acks: 1, timeout_ms: 30_000, topic_data: vec![topic] }
}

struct Segment {
    topic_id: u128,
    number: i64,
    offset: i64,
    now_ms: i64,
}

impl Segment {
    /// The `RemoteLogSegmentMetadataRecord` that starts an upload, or the update that finishes it.
    fn value(&self, is_finished: bool) -> Vec<u8> {
        let mut value = vec![1, is_finished.into(), 0]; // frame version, type, version
        let mut writer = Writer::append_to(&mut value, true);
        writer.string(TOPIC);
        writer.i64((self.topic_id >> 64) as i64);
        writer.i64(self.topic_id as i64);
        writer.i32(0); // partition
        writer.empty_tagged_fields();
        // The id is scattered, like a random one.
        writer.i64(self.number.wrapping_mul(0x61c8_8646_80b5_83eb));
        writer.i64(self.now_ms);
        writer.empty_tagged_fields();
        if is_finished {
            writer.i32(1); // broker
            writer.i64(self.now_ms);
        } else {
            writer.i64(self.offset);
            writer.i64(self.offset);
            writer.i32(1); // broker
            writer.i64(self.now_ms); // greatest timestamp
            writer.i64(self.now_ms);
            writer.array_len(1);
            writer.i32(0); // leader epoch
            writer.i64(self.offset);
            writer.empty_tagged_fields();
            writer.i32(1024); // size
        }
        writer.null_string(); // the plugin's data
        writer.i8(is_finished.into()); // state
        writer.empty_tagged_fields();
        value
    }
}
