//! A client of a compacted topic. It writes, overwrites and deletes keys and truncates the log, while the log cleaner works.
//! After each start and each truncation, the latest write of every key must be there, and no deleted key may come back.

use std::rc::Rc;

use bytes::Bytes;
use millrace_engine::shard::call::{AppendItem, ReadError, TruncateLog};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::varint::take_varlong;
use millrace_formats::types::Offset;
use millrace_metadata::controller::call::NewTopic;

use super::context::{DiskFault, SimClient, SimContext, call_owner, client_append, sleep};
use super::expected_keys::{Key, KeyedLog, Version, is_tombstone};
use super::model::PartitionKey;
use super::{admin, read};

/// The name of the topic.
pub const TOPIC: &str = "compacted";
const KEYS: u64 = 20;
const VALUE_BYTES_MAX: u64 = 800;
const BATCH_RECORDS_MAX: u64 = 6;
/// Time between two attempts to read a log consistently. Nanoseconds.
const REREAD_DELAY_NS: u64 = 50_000_000;
const READ_ATTEMPTS: usize = 4;

/// The partition, once it exists.
fn partition(context: &SimContext) -> Option<PartitionKey> {
    let topic = context.model.borrow().live_topic(TOPIC)?;
    Some(PartitionKey { topic, partition: 0 })
}

/// Ensures that the topic exists.
pub async fn create_topic(context: &Rc<SimContext>, client: &SimClient) {
    if partition(context).is_some() {
        return;
    }
    let delete_retention_ms = *context.rng.choose(&[0, 1, 100, 10_000]).unwrap_or(&0);
    let segment_bytes = context.rng.between(4_096, 20_000);
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("internal.segment.bytes", segment_bytes.to_string()),
        ("min.cleanable.dirty.ratio", "0.2".to_owned()),
        ("delete.retention.ms", delete_retention_ms.to_string()),
        ("file.delete.delay.ms", "1".to_owned()),
    ];
    let new = NewTopic {
        name: TOPIC.to_owned(),
        partitions: 1,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value))).to_vec(),
    };
    admin::send_create_topic(context, client, new, 1, 0).await;
}

/// Writes and truncates until the broker stops. There is one such client, so writes are in order.
pub async fn run_client(context: Rc<SimContext>, client: SimClient) {
    let Some(key) = partition(&context) else { return };
    while !client.is_stopping() {
        if context.rng.chance_percent(1) {
            truncate(&context, &client, key).await;
        } else {
            append(&context, &client, key).await;
        }
        sleep(&client, context.rng.log_uniform(4_000_000)).await;
    }
}

async fn append(context: &Rc<SimContext>, client: &SimClient, partition: PartitionKey) {
    let Some(id) = context.topic_partition(partition) else { return };
    let count = context.rng.between(1, BATCH_RECORDS_MAX + 1);
    let writes: Vec<(Key, Version)> = (0..count)
        .map(|_| {
            let key = context.rng.below(KEYS);
            (key, context.model.borrow_mut().compacted_keys.record_write(key))
        })
        .collect();
    let records = build_batch(&writes, client.env().wall_ms());
    let append = client_append(vec![AppendItem { partition: id, records }]);
    match call_owner(context, client, id, append).await.results.pop() {
        Some(Ok(appended)) => {
            context.trace(|| format!("  compacted: {writes:?} at {}", appended.base_offset));
            let mut model = context.model.borrow_mut();
            model.compacted_keys.record_ack(appended.base_offset, &writes);
        }
        _ if client.is_stopping() => {}
        other => context.fail_unless_affected(client, partition, || {
            format!("an append to the compacted topic failed: {other:?}")
        }),
    }
}

/// Removes some records from the end of the log, as a follower does.
async fn truncate(context: &Rc<SimContext>, client: &SimClient, partition: PartitionKey) {
    let Some(id) = context.topic_partition(partition) else { return };
    let end = {
        let keys = &mut context.model.borrow_mut().compacted_keys;
        if !keys.is_settled() || context.disk_fault.get() != DiskFault::None {
            return;
        }
        let removed = context.rng.log_uniform(60).min(keys.end_offset().cast_unsigned());
        let end = keys.end_offset() - removed.cast_signed();
        // Batches are removed as a whole.
        let first_end = (end - BATCH_RECORDS_MAX.cast_signed()).max(0);
        keys.record_truncation(first_end..=end);
        end
    };
    context.trace(|| format!("  compacted: truncating to {end}"));
    match call_owner(context, client, id, TruncateLog { partition: id, end_offset: end }).await {
        Ok(log_end) if log_end <= end => verify(context, client).await,
        _ if client.is_stopping() => {}
        other => context.fail_unless_affected(client, partition, || {
            format!("cannot truncate the compacted topic to {end}: {other:?}")
        }),
    }
}

/// Compares the whole log with the model while nothing is appended.
pub async fn verify(context: &Rc<SimContext>, client: &SimClient) {
    let Some(partition) = partition(context) else { return };
    let mut attempts = 0;
    loop {
        let Some(found) = read_log(context, client, partition).await else { return };
        let checked = context.model.borrow().compacted_keys.check(&found);
        attempts += 1;
        match checked {
            Ok(()) => return context.model.borrow_mut().compacted_keys.settle(found),
            // The cleaner can remove a tombstone after the deleted value was read, and before the tombstone would have been.
            Err(_) if attempts < READ_ATTEMPTS => sleep(client, REREAD_DELAY_NS).await,
            Err(error) => return context.fail(error),
        }
    }
}

/// Reads the whole log. Returns none if that fails for a known reason.
async fn read_log(
    context: &Rc<SimContext>,
    client: &SimClient,
    partition: PartitionKey,
) -> Option<KeyedLog> {
    let (mut offset, mut log) = (0, KeyedLog::new());
    loop {
        let bytes_max = usize::try_from(context.rng.log_uniform(100_000)).unwrap_or(1);
        let part = match read::read(context, client, partition, offset, bytes_max).await? {
            Ok(part) => part,
            Err(ReadError::OutOfRange { log_start_offset, .. }) if offset < log_start_offset => {
                offset = log_start_offset;
                continue;
            }
            Err(error) => {
                if !client.is_stopping() {
                    context.fail_unless_affected(client, partition, || {
                        format!("cannot read the compacted topic at {offset}: {error}")
                    });
                }
                return None;
            }
        };
        let bytes = part.records.concat();
        if let Err(error) = parse_batches(&bytes, &mut log) {
            context.fail(format!("compacted topic: {error} in the records read at {offset}"));
            return None;
        }
        if part.next_offset >= part.high_watermark {
            return Some(log);
        }
        if part.next_offset <= offset {
            context.fail(format!("compacted topic: nothing to read at {offset}"));
            return None;
        }
        offset = part.next_offset;
    }
}

/// The content of a write follows from its number.
fn value_of(version: Version) -> Option<Vec<u8>> {
    let bytes = usize::try_from(version.wrapping_mul(0x9e37_79b9) % VALUE_BYTES_MAX).unwrap_or(0);
    (!is_tombstone(version)).then(|| vec![version.to_le_bytes()[0]; bytes])
}

fn build_batch(writes: &[(Key, Version)], timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for (key, version) in writes {
        let (key, header) = (key.to_be_bytes(), version.to_be_bytes());
        // Tombstones have no value, so the number is in a header.
        let headers = [(&b"v"[..], Some(&header[..]))];
        builder
            .push(timestamp, Some(&key), value_of(*version).as_deref(), &headers)
            .expect("batches of the workload are below the size limit");
    }
    builder.finish()
}

/// Adds the records of whole batches to a log. Their content must be as it was sent.
fn parse_batches(mut bytes: &[u8], log: &mut KeyedLog) -> Result<(), &'static str> {
    while let Some(head) = bytes.first_chunk::<61>() {
        let number =
            |at: usize| i32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let mut base = [0; 8];
        base.copy_from_slice(&head[..8]);
        let base_offset = Offset::from_be_bytes(base);
        let end = 12 + usize::try_from(number(8)).map_err(|_| "a negative length")?;
        let Some(mut records) = bytes.get(head.len()..end) else { return Ok(()) };
        for _ in 0..number(57) {
            let body = take_bytes(&mut records).ok_or("a truncated record")?;
            let (delta, key, version) = parse_record(body).ok_or("a changed record")?;
            if log.insert(base_offset + delta, (key, version)).is_some() {
                return Err("an offset that was read before");
            }
        }
        bytes = bytes.get(end..).unwrap_or_default();
    }
    Ok(())
}

/// Returns the offset delta, the key and the number of a write.
fn parse_record(body: &[u8]) -> Option<(i64, Key, Version)> {
    let mut rest = body.get(1..)?;
    let (_timestamp_delta, offset_delta) = (take_varlong(&mut rest)?, take_varlong(&mut rest)?);
    let key = u64::from_be_bytes(take_bytes(&mut rest)?.try_into().ok()?);
    let value = take_bytes(&mut rest);
    let (headers, name) = (take_varlong(&mut rest)?, take_bytes(&mut rest)?);
    let version = u64::from_be_bytes(take_bytes(&mut rest)?.try_into().ok()?);
    let is_unchanged =
        headers == 1 && name == b"v" && rest.is_empty() && value == value_of(version).as_deref();
    is_unchanged.then_some((offset_delta, key, version))
}

/// Takes bytes with their length in front. None if they are null or truncated.
fn take_bytes<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varlong(from)?).ok()?;
    let (taken, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(taken)
}
