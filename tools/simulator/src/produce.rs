//! Simulated producers, with and without idempotence.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use millrace_base::limits::WAL_FILE_BYTES;
use millrace_engine::partition::AppendError;
use millrace_engine::partition::producers::ProducerError;
use millrace_engine::shard::call::{Acks, Append, AppendItem, Appended};
use millrace_formats::types::TopicPartition;

use super::batch::{self, BatchId};
use super::context::{DiskFault, SimClient, SimContext, client_append, sleep};
use super::idempotent_producers::{IN_FLIGHT_MAX, ProducerIndex};
use super::model::PartitionKey;
use super::read;
use super::shared_wal::wal_file_prefix;

#[derive(Debug, Clone)]
struct InFlightBatch {
    id: BatchId,
    partition: PartitionKey,
    /// Why the batch must not be acknowledged: a write or a flush of a file that it may go to had
    /// failed before it was sent.
    earlier_io_error: Option<String>,
}

/// Chooses a record count and a size. Most batches are small, some are large.
fn random_batch_size(context: &Rc<SimContext>, key: PartitionKey) -> (i32, usize) {
    let most = context.model.borrow().topic(key.topic).batch_bytes_max;
    let records = if context.rng.chance_percent(70) { 1 } else { context.rng.log_uniform(30) };
    let bytes = match context.rng.below(100) {
        0..80 => context.rng.log_uniform(1_000),
        80..97 => context.rng.log_uniform(WAL_FILE_BYTES.get() / 280),
        _ => context.rng.log_uniform(WAL_FILE_BYTES.get() / 20),
    };
    let records = i32::try_from(records).unwrap_or(1);
    let overhead = 80 + 16 * records.unsigned_abs() as usize;
    (records, usize::try_from(bytes).unwrap_or(1).min(most.saturating_sub(overhead)))
}

/// Returns why batches that are sent to a partition from now on must not be acknowledged, if there
/// is a reason.
fn earlier_io_error(context: &SimContext, client: &SimClient, key: PartitionKey) -> Option<String> {
    let shard = client.owner(context.topic_partition(key)?);
    let model = context.model.borrow();
    let dir = format!("{}-{}", model.topic(key.topic).name, key.partition);
    let wal_prefixes = [shard, client.log_dirs().first_shard_beside(shard)].map(wal_file_prefix);
    let is_its_own = |path: &PathBuf| {
        let parent = path.parent().and_then(Path::file_name).is_some_and(|parent| *parent == *dir);
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        parent && file.ends_with(".log") && model.is_first_with_name(key.topic)
            || wal_prefixes.iter().any(|it| file.starts_with(it)) && !file.ends_with(".tmp")
    };
    let failed = client.env().simulated().failed_files().into_iter().find(is_its_own)?;
    Some(format!("a write or flush of {} had failed", failed.display()))
}

/// Appends without sequence numbers, in bursts of pipelined requests.
pub async fn run_plain_producer(context: Rc<SimContext>, client: SimClient) {
    while !client.is_stopping() {
        let Some(first) = context.random_partition() else {
            sleep(&client, 300_000).await;
            continue;
        };
        let mut keys = vec![first];
        while context.rng.chance_percent(30) {
            keys.extend(context.random_partition());
        }
        send_burst(&context, &client, &keys);
        sleep(&client, context.rng.log_uniform(3_000_000)).await;
    }
}

/// Sends several requests without waiting for replies. Each has batches for some of those partitions that are on
/// the same shard as the first one.
pub fn send_burst(context: &Rc<SimContext>, client: &SimClient, keys: &[PartitionKey]) {
    let known = |key: &PartitionKey| Some((*key, context.topic_partition(*key)?));
    let mut known: Vec<_> = keys.iter().filter_map(known).collect();
    let Some(shard) = known.first().map(|(_, partition)| client.owner(*partition)) else { return };
    known.retain(|(_, partition)| client.owner(*partition) == shard);
    for _ in 0..context.rng.log_uniform(8) {
        let mut chosen = known.clone();
        chosen.retain(|_| context.rng.chance_percent(60));
        send_plain_append(context, client, &chosen);
    }
}

fn send_plain_append(
    context: &Rc<SimContext>,
    client: &SimClient,
    keys: &[(PartitionKey, TopicPartition)],
) {
    let acks = if context.rng.chance_percent(10) { Acks::None } else { Acks::All };
    let Some((_, partition)) = keys.first() else { return };
    let shard = client.owner(*partition);
    let mut items = Vec::new();
    let mut sent = Vec::new();
    for &(key, partition) in keys.iter().filter(|(key, _)| context.is_live(*key)) {
        let (records, bytes) = random_batch_size(context, key);
        let earlier_io_error = earlier_io_error(context, client, key);
        let mut model = context.model.borrow_mut();
        let id = model.next_batch_id();
        let records_of = batch::build_batch(id, records, bytes, client.env().wall_ms(), None);
        model.record_sent(id, key, records, records_of.clone(), Some(client.shard()));
        sent.push(InFlightBatch { id, partition: key, earlier_io_error });
        items.push(AppendItem { partition, records: records_of });
    }
    if items.is_empty() {
        return;
    }
    let pending = client.call(shard, Append { acks, ..client_append(items) });
    let (context, client) = (Rc::clone(context), client.clone());
    client.env().clone().spawn(async move {
        let call = context.start_call("an append");
        let results = pending.await.results;
        drop(call);
        if acks == Acks::None {
            // Without acknowledgement (`acks=0`) only a rejection is conclusive.
            return;
        }
        context.check(match sent.len() == results.len() {
            true => Ok(()),
            false => Err(format!("unexpected results for {} batches: {results:?}", sent.len())),
        });
        for (sent, result) in sent.into_iter().zip(results) {
            handle_plain_result(&context, &client, sent, result).await;
        }
    });
}

async fn handle_plain_result(
    context: &Rc<SimContext>,
    client: &SimClient,
    sent: InFlightBatch,
    result: Result<Appended, AppendError>,
) {
    match result {
        Ok(appended) => {
            record_ack(context, &sent, appended);
            if context.rng.chance_percent(25) {
                read::read_own_write(context, client, sent.partition, appended.base_offset).await;
            }
        }
        Err(error) => record_rejection(context, client, &sent, &error),
    }
}

fn record_ack(context: &Rc<SimContext>, sent: &InFlightBatch, appended: Appended) {
    let is_failing =
        matches!(context.disk_fault.get(), DiskFault::IoErrors | DiskFault::LogDirFailure);
    if let Some(why) = sent.earlier_io_error.as_ref().filter(|_| is_failing) {
        context.fail(format!(
            "batch {} {:?} was acknowledged although {why}",
            sent.id, sent.partition
        ));
    }
    context
        .trace(|| format!("  acked {} {:?} at {}", sent.id, sent.partition, appended.base_offset));
    let result = context.model.borrow_mut().record_ack(sent.id, appended.base_offset);
    context.check(result);
}

/// Checks whether the rejection of a batch is justified.
fn record_rejection(
    context: &Rc<SimContext>,
    client: &SimClient,
    sent: &InFlightBatch,
    error: &AppendError,
) {
    context.trace(|| format!("  rejected {} {:?}: {error}", sent.id, sent.partition));
    match error {
        AppendError::Storage => {
            context.fail_unless_affected(client, sent.partition, || {
                format!("batch {} {:?}: {error}", sent.id, sent.partition)
            });
        }
        AppendError::NotLeader => {
            let is_expected = client.is_stopping() || context.may_move(sent.partition);
            if context.is_live(sent.partition) && !is_expected {
                context.fail_unless_affected(client, sent.partition, || {
                    format!("batch {} {:?}: {error}", sent.id, sent.partition)
                });
            }
            context.model.borrow_mut().record_rejection(sent.id);
        }
        other => context.fail(format!("batch {} was rejected: {other}", sent.id)),
    }
}

/// Runs an idempotent producer with up to five batches in flight per partition. Failed batches are
/// sent again in order until they are acknowledged.
pub async fn run_idempotent_producer(
    context: Rc<SimContext>,
    client: SimClient,
    producer: ProducerIndex,
) {
    while !client.is_stopping() {
        let broken = context.model.borrow().idempotent_producers.partitions_to_resend(producer);
        for key in broken {
            resend_unacked(&context, &client, producer, key).await;
        }
        let Some(key) = context.random_partition() else {
            sleep(&client, 300_000).await;
            continue;
        };
        for _ in 0..context.rng.log_uniform(10) {
            let is_ready = context.is_live(key) && {
                let mut model = context.model.borrow_mut();
                let stream = model.idempotent_producers.partition_mut(producer, key);
                !stream.is_resending && stream.unacked.len() < IN_FLIGHT_MAX
            };
            if !is_ready || client.is_stopping() {
                break;
            }
            send_next_batch(&context, &client, producer, key);
            if context.rng.chance_percent(50) {
                sleep(&client, context.rng.log_uniform(1_000_000)).await;
            }
        }
        sleep(&client, context.rng.log_uniform(3_000_000)).await;
    }
}

fn send_next_batch(
    context: &Rc<SimContext>,
    client: &SimClient,
    producer: ProducerIndex,
    key: PartitionKey,
) {
    let Some(partition) = context.topic_partition(key) else { return };
    let (records, bytes) = random_batch_size(context, key);
    let shard = client.owner(partition);
    let (id, built) = {
        let mut model = context.model.borrow_mut();
        let id = model.next_batch_id();
        let (producer_id, epoch) = {
            let producer = &model.idempotent_producers.producers[producer];
            (producer.id, producer.epoch)
        };
        let stream = model.idempotent_producers.partition_mut(producer, key);
        let sequence = stream.next_sequence;
        stream.next_sequence += records;
        stream.unacked.push_back(id);
        stream.in_flight += 1;
        let now = client.env().wall_ms();
        let built =
            batch::build_batch(id, records, bytes, now, Some((producer_id, epoch, sequence)));
        model.record_sent(id, key, records, built.clone(), None);
        (id, built)
    };
    let sent = InFlightBatch {
        id,
        partition: key,
        earlier_io_error: earlier_io_error(context, client, key),
    };
    let items = vec![AppendItem { partition, records: built }];
    let pending = client.call(shard, client_append(items));
    let (context, client) = (Rc::clone(context), client.clone());
    client.env().clone().spawn(async move {
        let call = context.start_call("an idempotent append");
        let mut results = pending.await.results;
        drop(call);
        let Some(result) = results.pop() else { return };
        if context.topic_partition(key).is_none() {
            return;
        }
        let is_broken = {
            let mut model = context.model.borrow_mut();
            let stream = model.idempotent_producers.partition_mut(producer, key);
            stream.in_flight -= stream.in_flight.min(1);
            stream.is_resending |= result.is_err();
            if result == Err(AppendError::NotLeader) {
                stream.last_misdirected = stream.last_misdirected.max(Some(id));
            }
            stream.is_resending
        };
        match result {
            Ok(appended) => {
                record_ack(&context, &sent, appended);
                context.model.borrow_mut().idempotent_producers.record_ack(producer, key, id);
            }
            // After a failed batch there is a gap in the sequence.
            Err(AppendError::Producer(
                ProducerError::OutOfOrderSequence { .. }
                | ProducerError::UnconfirmedSequence { .. },
            )) if is_broken => {
                let is_first = {
                    let mut model = context.model.borrow_mut();
                    model.idempotent_producers.partition_mut(producer, key).unacked.front()
                        == Some(&id)
                };
                if is_first && context.is_live(key) {
                    context
                        .fail(format!("batch {id} {key:?} is next in sequence, but was rejected"));
                }
            }
            Err(error) => {
                // The batch is sent again, so this rejection is not final.
                if error != AppendError::NotLeader || context.is_live(key) {
                    check_retriable_error(&context, &client, &sent, &error);
                }
            }
        }
    });
}

/// Like [`record_rejection`], for a batch that will be sent again.
fn check_retriable_error(
    context: &Rc<SimContext>,
    client: &SimClient,
    sent: &InFlightBatch,
    error: &AppendError,
) {
    if *error != AppendError::NotLeader {
        record_rejection(context, client, sent, error);
    } else if !client.is_stopping() && !context.may_move(sent.partition) {
        context.fail_unless_affected(client, sent.partition, || {
            format!("batch {} {:?}: {error}", sent.id, sent.partition)
        });
    }
}

/// Sends all unacknowledged batches again, one at a time.
async fn resend_unacked(
    context: &Rc<SimContext>,
    client: &SimClient,
    producer: ProducerIndex,
    key: PartitionKey,
) {
    loop {
        let (first, in_flight) = {
            let mut model = context.model.borrow_mut();
            let stream = model.idempotent_producers.partition_mut(producer, key);
            (stream.unacked.front().copied(), stream.in_flight)
        };
        if client.is_stopping() || !context.is_live(key) {
            return;
        }
        if in_flight > 0 {
            sleep(client, 500_000).await;
            continue;
        }
        let Some(id) = first else { break };
        let Some(built) = context.model.borrow().sent_bytes(id) else { return };
        let Some(partition) = context.topic_partition(key) else { return };
        let sent = InFlightBatch {
            id,
            partition: key,
            earlier_io_error: earlier_io_error(context, client, key),
        };
        context.trace(|| format!("  resending {id} {key:?}"));
        match resend_batch(context, client, partition, built).await {
            Some(Ok(appended)) => {
                record_ack(context, &sent, appended);
                context.model.borrow_mut().idempotent_producers.record_ack(producer, key, id);
            }
            Some(Err(AppendError::Producer(ProducerError::OutOfOrderSequence { .. })))
                if context.model.borrow().offset_of(id).is_some()
                    && is_followed_by_stored_batch(context, producer, key, id) =>
            {
                // Like Kafka's, a producer snapshot holds only the last batch of a producer. That
                // this batch is in the log is known from reading it.
                context.model.borrow_mut().idempotent_producers.record_ack(producer, key, id);
            }
            Some(Err(AppendError::Producer(ProducerError::OutOfOrderSequence { .. })))
                if is_overtaken_at_first(context, producer, key, id) =>
            {
                let mut model = context.model.borrow_mut();
                model.record_rejection(id);
                model.idempotent_producers.partition_mut(producer, key).unacked.pop_front();
            }
            Some(Err(error)) => {
                if !context.is_live(key) || client.is_stopping() {
                    return;
                }
                check_retriable_error(context, client, &sent, &error);
                sleep(client, 200_000_000).await;
            }
            None => return,
        }
        if context.failure().is_some() {
            return;
        }
    }
    context.model.borrow_mut().idempotent_producers.partition_mut(producer, key).is_resending =
        false;
}

async fn resend_batch(
    context: &Rc<SimContext>,
    client: &SimClient,
    partition: TopicPartition,
    records: Bytes,
) -> Option<Result<Appended, AppendError>> {
    let call = client_append(vec![AppendItem { partition, records }]);
    let _call = context.start_call("a resent append");
    client.call(client.owner(partition), call).await.results.pop()
}

/// Returns whether a later batch of the same producer is stored in the log.
fn is_followed_by_stored_batch(
    context: &Rc<SimContext>,
    producer: ProducerIndex,
    key: PartitionKey,
    id: BatchId,
) -> bool {
    let mut model = context.model.borrow_mut();
    let stream = model.idempotent_producers.partition_mut(producer, key).clone();
    let mut others = stream.unacked.into_iter().chain(stream.last_acked);
    others.any(|later| later > id && model.offset_of(later).is_some())
}

/// Returns whether a move has rejected one of the first batches of a producer, and a later one was accepted. As in Kafka, a partition
/// that has records takes any sequence from a producer that it does not know (`docs/concepts/durability.md`).
fn is_overtaken_at_first(
    context: &Rc<SimContext>,
    producer: ProducerIndex,
    key: PartitionKey,
    id: BatchId,
) -> bool {
    let stream =
        context.model.borrow_mut().idempotent_producers.partition_mut(producer, key).clone();
    stream.last_misdirected >= Some(id)
        && stream.first_acked.is_none_or(|first| first > id)
        && is_followed_by_stored_batch(context, producer, key, id)
}

/// Sends the last acknowledged batch of a partition again. The broker must recognise the duplicate.
pub async fn check_duplicate_is_detected(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    id: BatchId,
) {
    let (Some(partition), Some(built), Some(offset)) = (
        context.topic_partition(key),
        context.model.borrow().sent_bytes(id),
        context.model.borrow().offset_of(id),
    ) else {
        return;
    };
    if offset < context.model.borrow().requested_log_start(key) {
        return;
    }
    match resend_batch(context, client, partition, built).await {
        Some(Ok(appended)) if appended.base_offset == offset => {}
        Some(Err(AppendError::Storage | AppendError::NotLeader))
            if context.is_affected_by_disk_fault(client, partition) || context.may_move(key) => {}
        other => context.fail(format!(
            "batch {id} {key:?} is stored at {offset}, but resending it returned {other:?}"
        )),
    }
}
