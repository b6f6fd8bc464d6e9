//! Writes dead letters (KIP-1191): one record in the group's dead-letter topic for each record that the group has given up.
//!
//! A topic that cannot take them is an error, so that the records wait for it. A record that cannot be copied is not: its dead letter has
//! only the headers. A write whose outcome is unknown is repeated, so a record can have several dead letters.

mod destination;
mod letters;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::sync::Arc;

use destination::Destination;
use letters::{FILL_BYTES, Letters, Originals, Plan};
use millrace_coordinators::share::config::DeadLetterTarget;
use millrace_coordinators::share::partition::FailedRecords;
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::shard::call::{Isolation, ReadError, ReadItem};
use millrace_formats::types::{Offset, TopicPartition};
use millrace_tiering::read::RemoteFetch;

use crate::api::Broker;
use crate::memory_budget::{MemoryBudget, Reservation};
use crate::protocol::ErrorCode;
use crate::remote_reads;

/// The memory of a shard for dead letters that are not committed yet. Bytes.
const UNCOMMITTED_BYTES_MAX: usize = 8 * FILL_BYTES;

/// The dead letters that one shard is writing.
pub(in crate::api) struct DeadLetterRequests {
    /// Admits one writer at a time to read and decompress, because the memory for that is not known beforehand.
    turn: MemoryBudget,
    uncommitted: MemoryBudget,
}

impl Default for DeadLetterRequests {
    fn default() -> Self {
        Self { turn: MemoryBudget::new(1), uncommitted: MemoryBudget::new(UNCOMMITTED_BYTES_MAX) }
    }
}

/// Writes one batch for the first records of `failed`, which is sorted. Returns the offset before which all of them have committed
/// dead letters.
pub(super) async fn write(
    broker: &Rc<Broker>,
    key: &ShareKey,
    target: &DeadLetterTarget,
    failed: &[FailedRecords],
) -> Result<Offset, String> {
    let destination = Destination::find(broker, &target.topic, key.partition.partition).await?;
    let source = broker.image().topics.by_id(key.partition.topic_id).map(|it| Arc::clone(&it.name));
    let mut plan = Plan {
        key: key.clone(),
        topic: source.ok_or("the topic of the records was deleted")?,
        failed: failed.into(),
        copies_records: target.copies_records,
        bytes_max: destination.batch_bytes_max,
        count_max: i32::MAX,
    };
    loop {
        let (Letters { batch, count, copies, end }, _memory) = prepare(broker, &plan).await?;
        match destination.append(broker, batch).await {
            ErrorCode::None => {
                if target.copies_records && copies < count {
                    tracing::warn!(group = ?key.group, topic = &*plan.topic, partition = key.partition.partition,
                        before_offset = end, records = count - copies,
                        "dead letters lack the key and the value, because their records are deleted, corrupt or too large");
                }
                return Ok(end);
            }
            // The leader may have a lower limit than this broker, and its compression may enlarge the batch.
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if count > 1 => {
                plan.count_max = count / 2
            }
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if copies > 0 => {
                (plan.copies_records, plan.count_max) = (false, 1);
            }
            error => {
                let reason = match error {
                    ErrorCode::InvalidRecord => {
                        "a compacted topic refuses dead letters without a key: set cleanup.policy=delete"
                    }
                    _ => error.message(),
                };
                return Err(format!("cannot write to {:?}: {error} ({reason})", target.topic));
            }
        }
    }
}

async fn prepare(broker: &Broker, plan: &Plan) -> Result<(Letters, Reservation), String> {
    let (requests, env) = (&broker.share.dead_letters, broker.client.env());
    let mut turn = requests.turn.reservation();
    turn.reserve(1).await;
    let originals = match plan.failed.first().filter(|_| plan.copies_records) {
        Some(failed) => read(broker, plan.key.partition, failed.first).await?,
        None => Originals::none_before(Offset::MAX),
    };
    let (plan, now_ms) = (plan.clone(), env.wall_ms());
    let letters = env.compute_for_client(move || plan.build(&originals, now_ms)).await;
    let letters = letters.map_err(|error| error.to_string())?;
    if letters.count == 0 {
        return Err("the records cannot be read yet".to_owned());
    }
    let mut memory = requests.uncommitted.reservation();
    memory.reserve(letters.batch.len()).await;
    Ok((letters, memory))
}

async fn read(
    broker: &Broker,
    partition: TopicPartition,
    offset: Offset,
) -> Result<Originals, String> {
    let item = ReadItem {
        partition,
        offset,
        bytes_max: FILL_BYTES,
        leader_epoch: -1,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        unflushed_offsets: 0,
    };
    let (client, isolation) = (&broker.client, Isolation::Uncommitted);
    let mut result = remote_reads::read(client, &item, isolation, false).await;
    if let Some(remote) = result.as_ref().ok().and_then(|it| RemoteFetch::new(&item, it, isolation))
    {
        // If the download takes longer, the result has no records and the caller tries again.
        remote_reads::wait(client, vec![remote]).await;
        result = remote_reads::read(client, &item, isolation, false).await;
    }
    match result {
        Ok(part) if offset < part.log_end_offset => {
            Ok(Originals { batches: part.records.concat(), end: part.next_offset })
        }
        Err(ReadError::OutOfRange { log_start_offset, .. }) if offset < log_start_offset => {
            Ok(Originals::none_before(log_start_offset))
        }
        // An unclean election has truncated the log.
        Ok(_) | Err(ReadError::OutOfRange { .. }) => Ok(Originals::none_before(Offset::MAX)),
        Err(ReadError::Corrupt) => Ok(Originals::none_before(offset + 1)),
        Err(error) => Err(format!("cannot read the record at offset {offset}: {error}")),
    }
}
