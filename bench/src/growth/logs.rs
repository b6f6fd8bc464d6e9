//! The steps with many partitions, segments or keys.

use std::time::Duration;

use bytes::Bytes;
use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_protocol::messages::create_topics::CreateTopicsRequestTopic;
use millrace_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeLogDirsRequest,
};

use super::meter::{Meter, Stop};
use crate::clock::{Clock, sleep};
use crate::command_error::CommandError;
use crate::restart::{append_batch_to_each, append_to_each};
use crate::wait::wait_for;

pub const TOPIC: &str = "millrace-bench-growth";
const PARTITIONS_PER_REQUEST: usize = 1_000;
const TIMEOUT_MS: i32 = 600_000;
const IDLE_FLUSH_TIME: Duration = Duration::from_secs(12);
const KEYS_PER_BATCH: usize = 10_000;

/// Whether all of these partitions are served. Each has to end at `end`.
pub fn end_at(
    client: &mut BlockingClient,
    partitions: &[NamedPartition],
    end: usize,
) -> Result<bool, RequestError> {
    for some in partitions.chunks(PARTITIONS_PER_REQUEST) {
        for (_, offset) in client.look_up_offsets(some, OffsetSpec::Latest)? {
            if offset? != end as i64 {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Creates [`TOPIC`], and waits until it is served.
pub fn create(
    meter: &Meter<'_>,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<Vec<NamedPartition>, CommandError> {
    let settings =
        Vec::from_iter(settings.iter().map(|&(name, value)| (name.into(), value.into())));
    meter.send(|client| client.create_topic(TOPIC, partitions, 1, &settings))?;
    let all = Vec::from_iter((0..partitions).map(|index| NamedPartition::new(TOPIC, index)));
    meter.wait("the topic", |client| end_at(client, &all, 0))?;
    Ok(all)
}

pub fn partitions(
    meter: &mut Meter<'_>,
    count: usize,
    per_topic: usize,
) -> Result<(), CommandError> {
    let indexes = Vec::from_iter(0..per_topic.min(count) as i32);
    let topics = Vec::from_iter((0..count.div_ceil(per_topic)).map(|it| format!("{TOPIC}-{it}")));
    let of_topic = |topic| indexes.iter().map(move |index| NamedPartition::new(topic, *index));
    let all = Vec::from_iter(topics.iter().map(String::as_str).flat_map(of_topic));
    let requests = topics.chunks(PARTITIONS_PER_REQUEST / per_topic);
    for names in requests.clone() {
        let topic = |name: &String| CreateTopicsRequestTopic {
            name: name.into(),
            num_partitions: indexes.len() as i32,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = names.iter().map(topic).collect();
        let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false };
        meter.send(|client| {
            client.request(&request)?.topics.iter().try_for_each(|it| {
                check_error_code("creating topics", it.error_code, it.error_message.as_ref())
            })
        })?;
    }
    meter.wait("the partitions", |client| end_at(client, &all, 0))?;
    meter.end("create")?;
    meter.send(|client| topics.iter().try_for_each(|it| append_to_each(client, it, &indexes)))?;
    // Otherwise only the larger run would last until the broker moves idle records from its write-ahead log to the segments.
    sleep(IDLE_FLUSH_TIME);
    meter.end("write a record to each")?;
    for stop in [Stop::Kill, Stop::Clean] {
        meter.restart(stop, |client| end_at(client, &all, 1))?;
    }
    delete(meter, requests)
}

fn delete<'n>(
    meter: &mut Meter<'_>,
    requests: impl Iterator<Item = &'n [String]>,
) -> Result<(), CommandError> {
    for names in requests {
        let topic_names = names.iter().map(Into::into).collect();
        let request =
            DeleteTopicsRequest { topic_names, timeout_ms: TIMEOUT_MS, ..Default::default() };
        meter.send(|client| {
            let outcomes = client.request(&request)?.responses;
            outcomes
                .iter()
                .try_for_each(|it| check_error_code("deleting topics", it.error_code, None))
        })?;
    }
    wait_for("the removal of the directories", || {
        sleep(Duration::from_millis(200));
        let mut names = meter.broker.log_dir_entries().map(|it| it.file_name());
        Ok::<_, String>((!names.any(|it| it.to_string_lossy().starts_with(TOPIC))).then_some(()))
    })?;
    meter.end("delete")
}

/// A batch with a record for each key.
fn batch(keys: impl Iterator<Item = usize>, timestamp_ms: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for key in keys {
        let pushed = builder.push(
            timestamp_ms,
            Some(format!("key-{key:09}").as_bytes()),
            Some(&[0; 20]),
            &[],
        );
        pushed.expect("these records fit into a batch");
    }
    builder.finish()
}

pub fn segments(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    let partitions = create(meter, 1, &[("segment.ms", "1")])?;
    meter.skip()?;
    let now_ms = Clock::start().unix_ms(0);
    meter.send(|client| {
        let mut times = (0..count as i64).rev().map(|age| now_ms - 2 * age);
        times.try_for_each(|at_ms| append_batch_to_each(client, TOPIC, &[0], &batch(0..1, at_ms)))
    })?;
    meter.end("write")?;
    for stop in [Stop::Kill, Stop::Clean] {
        meter.restart(stop, |client| end_at(client, &partitions, count))?;
    }
    delete(meter, [&[TOPIC.to_owned()][..]].into_iter())
}

fn log_bytes(client: &mut BlockingClient) -> Result<i64, RequestError> {
    let dirs = client.request(&DescribeLogDirsRequest { topics: None })?.results;
    let topics = dirs.iter().flat_map(|dir| &dir.topics).filter(|it| it.name == TOPIC);
    Ok(topics.flat_map(|topic| &topic.partitions).map(|it| it.partition_size).sum())
}

/// Writes each key twice, and then closes the segment.
pub fn keys(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    let settings =
        [("cleanup.policy", "compact"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0")];
    create(meter, 1, &settings)?;
    let earlier_ms = Clock::start().unix_ms(0) - 60_000;
    let bytes = meter.send(|client| {
        let firsts = (0..count).step_by(KEYS_PER_BATCH);
        for first in firsts.clone().chain(firsts) {
            let keys = (first..count).take(KEYS_PER_BATCH);
            append_batch_to_each(client, TOPIC, &[0], &batch(keys, earlier_ms))?;
        }
        log_bytes(client)
    })?;
    meter.skip()?;
    meter.send(|client| {
        append_batch_to_each(client, TOPIC, &[0], &batch(0..1, earlier_ms + 2_000))
    })?;
    meter.wait("the compaction", |client| {
        Ok(log_bytes(client)? < bytes / 2 + bytes / 1_000 + 1_000)
    })?;
    meter.end("compact")
}
