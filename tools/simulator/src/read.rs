//! Simulated consumers, and the comparison of whole partitions with the model.

use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future::or as race;
use millrace_engine::shard::call::{
    GetPartitionSizes, Isolation, ListOffsets, OffsetQuery, OffsetSpec, Read, ReadError, ReadItem,
    ReadPart, Reader,
};
use millrace_engine::subscriptions::{AwaitedLog, DelayedFetch};
use millrace_formats::types::{LeaderEpoch, Nanos, Offset, TopicPartition};

use super::batch::{ParsedBatch, parse_batches};
use super::context::{SimClient, SimContext, call_owner, sleep};
use super::model::PartitionKey;

/// Size limit of a read that has none. Bytes.
const READ_ALL: usize = 1 << 30;

/// Reads from the start, the middle and the end of partitions.
pub async fn run_consumer(context: Rc<SimContext>, client: SimClient) {
    while !client.is_stopping() {
        if let Some(key) = context.random_partition()
            && let Some(partition) = context.topic_partition(key)
        {
            let end = context.model.borrow().expected_end_offset(key);
            let offset = match context.rng.below(4) {
                0 => end,
                1 => context.model.borrow().requested_log_start(key),
                _ => i64::try_from(context.rng.below(end.unsigned_abs() + 1)).unwrap_or(end),
            };
            if offset == end {
                wait_for_data(&context, &client, key, partition, end).await;
            }
            let bytes_max = usize::try_from(context.rng.log_uniform(500_000)).unwrap_or(1);
            read_sequentially(&context, &client, key, offset, bytes_max).await;
            if context.rng.chance_percent(20) {
                check_list_offsets(&context, &client, key).await;
            }
            if context.rng.chance_percent(20) {
                read_with_wrong_epoch(&context, &client, key, offset).await;
            }
        }
        sleep(&client, context.rng.log_uniform(10_000_000)).await;
    }
}

/// Waits until there are new records after `end`, and checks that there are enough if the wait ends early.
async fn wait_for_data(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    partition: TopicPartition,
    end: Offset,
) {
    let deadline = Nanos(client.env().now().0 + context.rng.log_uniform(20_000_000));
    let bytes_min = usize::try_from(context.rng.log_uniform(20_000)).unwrap_or(1);
    let last_move = client.last_move();
    let Some(Ok(first)) = read(context, client, key, end, READ_ALL).await else { return };
    if first.bytes > 0 || first.high_watermark != end || first.last_stable_offset != end {
        return;
    }
    let (leader_epoch, last_fetched_epoch, log_start_offset) = (-1, -1, -1);
    let item = ReadItem {
        partition,
        offset: end,
        bytes_max: READ_ALL,
        leader_epoch,
        last_fetched_epoch,
        log_start_offset,
        unflushed_offsets: 0,
    };
    if !delay_fetch(context, client, &item, Ok(&first), bytes_min, deadline).await {
        return;
    }
    if let Some(Ok(part)) = read(context, client, key, end, READ_ALL).await
        && part.bytes < bytes_min
        // The shard does not know the size of records that it no longer has in memory.
        && !part.is_from_disk
        && part.next_offset >= part.high_watermark
        && !context.may_move(key)
    {
        // A move to another shard also ends the wait. The fetch then reads again, and continues to wait.
        let is_moving = client.signals().loads.begin_inventory().must_wait();
        if !is_moving && client.last_move() == last_move {
            let bytes = part.bytes;
            context.fail(format!("{key:?}: {bytes} bytes at {end} ended a wait for {bytes_min}"));
        }
    }
}

/// Waits for records after the result of a read, and returns whether that has ended before the deadline. If not, it checks that no
/// wake-up was lost.
async fn delay_fetch(
    context: &Rc<SimContext>,
    client: &SimClient,
    item: &ReadItem,
    result: Result<&ReadPart, &ReadError>,
    bytes_min: usize,
    deadline: Nanos,
) -> bool {
    let (owner, isolation) = (client.owner(item.partition), Isolation::Uncommitted);
    let log = AwaitedLog::after(owner, item, result, isolation);
    let mut fetch = DelayedFetch::new(client.subscriptions(), vec![log], bytes_min, isolation);
    race(fetch.completed(), client.env().sleep_until(deadline)).await;
    if fetch.try_complete() {
        return true;
    }
    let state = client.subscriptions().log_state(item.partition, owner);
    let end = state.and_then(|state| state.visible_end(isolation).1);
    let start = result.ok().and_then(|part| part.end_position);
    if start.zip(end).is_some_and(|(start, end)| end >= start + bytes_min.max(1) as u64) {
        // The reply follows the notices that are on their way.
        client.call(owner, GetPartitionSizes(Vec::new())).await;
        if !fetch.try_complete() {
            context.fail(format!("{bytes_min} bytes did not wake a consumer of {item:?}"));
        }
    }
    false
}

/// Reads sequentially from an offset, a few times.
async fn read_sequentially(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    mut offset: Offset,
    bytes_max: usize,
) {
    for _ in 0..context.rng.log_uniform(4) {
        if client.is_stopping() {
            return;
        }
        match read_and_check(context, client, key, offset, bytes_max).await {
            Some(next) if next > offset => offset = next,
            _ => return,
        }
    }
}

/// Reads a batch that was just acknowledged.
pub async fn read_own_write(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    offset: Offset,
) {
    if let Some(next) = read_and_check(context, client, key, offset, 1).await
        && next <= offset
        && context.is_live(key)
        // A read from a segment that is deleted meanwhile returns nothing.
        && offset >= context.model.borrow().requested_log_start(key)
    {
        context.fail(format!("{key:?}: the acknowledged batch at {offset} cannot be read"));
    }
}

/// Reads once and checks the result. Returns the offset after the records, or none if the read was
/// inconclusive.
async fn read_and_check(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    offset: Offset,
    bytes_max: usize,
) -> Option<Offset> {
    let end = context.model.borrow().expected_end_offset(key);
    match read(context, client, key, offset, bytes_max).await? {
        Ok(part) => {
            if part.high_watermark < end {
                let high_watermark = part.high_watermark;
                context.fail(format!("{key:?}: high watermark {high_watermark}, but records up to {end} were acknowledged"));
            }
            check_read(context, key, offset, &part)
        }
        Err(ReadError::OutOfRange { log_start_offset, log_end_offset }) => {
            let requested_start = context.model.borrow().requested_log_start(key);
            if offset >= requested_start && offset <= end {
                context.fail(format!(
                    "{key:?}: {offset} is not in {log_start_offset} to {log_end_offset}"
                ));
            }
            None
        }
        Err(ReadError::NotLeader)
            if !context.is_live(key) || client.is_stopping() || context.may_move(key) =>
        {
            None
        }
        Err(error) => {
            context.fail_unless_affected(client, key, || {
                format!("{key:?}: a read at {offset} failed: {error}")
            });
            None
        }
    }
}

pub async fn read(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    offset: Offset,
    bytes_max: usize,
) -> Option<Result<ReadPart, ReadError>> {
    let partition = context.topic_partition(key)?;
    let leader_epoch = match context.rng.chance_percent(50) {
        true => leader_epoch(client, partition).unwrap_or(-1),
        false => -1,
    };
    let item = ReadItem {
        partition,
        offset,
        bytes_max,
        leader_epoch,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        unflushed_offsets: 0,
    };
    read_item(context, client, item).await
}

/// Returns the leader epoch as a client learns it from the metadata.
fn leader_epoch(client: &SimClient, partition: TopicPartition) -> Option<LeaderEpoch> {
    client.image().topics.partition(partition).map(|partition| partition.leader_epoch)
}

/// Checks that a read with a wrong current epoch, or with a wrong epoch of the last record, returns
/// no records.
async fn read_with_wrong_epoch(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    offset: Offset,
) {
    let Some(partition) = context.topic_partition(key) else { return };
    let Some(epoch) = leader_epoch(client, partition) else { return };
    let other = if context.rng.chance_percent(50) { epoch + 1 } else { epoch - 1 };
    let (leader_epoch, last_fetched_epoch) = match context.rng.chance_percent(50) {
        true if other >= 0 => (other, -1),
        _ => (epoch, epoch + 1),
    };
    let item = ReadItem {
        partition,
        offset,
        bytes_max: 1,
        leader_epoch,
        last_fetched_epoch,
        log_start_offset: -1,
        unflushed_offsets: 0,
    };
    match read_item(context, client, item.clone()).await {
        Some(Ok(part)) if leader_epoch != epoch || part.diverging.is_none() => {
            context.fail(format!("{key:?} in epoch {epoch}: {item:?} returned {part:?}"));
        }
        Some(Ok(part)) if part.bytes > 0 => {
            context.fail(format!(
                "{key:?}: records were returned along with a diverging epoch {:?}",
                part.diverging
            ));
        }
        Some(Err(ReadError::FencedEpoch)) if leader_epoch >= epoch || leader_epoch < 0 => {
            context.fail(format!("{key:?} in epoch {epoch}: {item:?} was fenced"));
        }
        _ => {}
    }
}

async fn read_item(
    context: &Rc<SimContext>,
    client: &SimClient,
    item: ReadItem,
) -> Option<Result<ReadPart, ReadError>> {
    let (partition, bytes_max) = (item.partition, item.bytes_max);
    let isolation =
        if context.rng.chance_percent(50) { Isolation::Committed } else { Isolation::Uncommitted };
    while !client.is_stopping() {
        let call = Read {
            items: vec![item.clone()].into(),
            bytes_max,
            first_batch_bytes_max: usize::MAX,
            isolation,
            reader: Reader::default(),
        };
        let mut parts = call_owner(context, client, partition, call).await;
        if parts.len() != 1 {
            context.fail(format!("a read of one partition returned {parts:?}"));
        }
        match parts.pop() {
            Some(Err(ReadError::Opening)) => {
                let deadline = client.env().now().plus_ms(1_000);
                delay_fetch(context, client, &item, Err(&ReadError::Opening), 1, deadline).await;
            }
            result => return result,
        }
    }
    None
}

/// Compares the records with the model. Returns the offset after them.
fn check_read(
    context: &Rc<SimContext>,
    key: PartitionKey,
    offset: Offset,
    part: &ReadPart,
) -> Option<Offset> {
    let bytes = concat_records(&part.records);
    let (found, rest) = match parse_batches(&bytes) {
        Ok(taken) => taken,
        Err(error) => {
            context.fail(format!("{key:?} at {offset}: {error}"));
            return None;
        }
    };
    // Errors of a read are dropped if its topic is deleted meanwhile.
    if bytes.is_empty() && !context.is_live(key) {
        return None;
    }
    // A read is empty if its segment is deleted meanwhile. The next one is out of range.
    let is_kept = offset >= context.model.borrow().requested_log_start(key);
    if found.is_empty() && (!rest.is_empty() || (is_kept && offset < part.high_watermark)) {
        context.fail(format!("{key:?}: no whole batch at {offset}, below the high watermark"));
    }
    let mut at = offset;
    for (index, one) in found.iter().enumerate() {
        let follows = one.base_offset == at || (index == 0 && one.base_offset < at);
        if !follows || one.next_offset <= at || one.next_offset > part.high_watermark {
            context.fail(format!(
                "{key:?}: read at {offset} returned a batch from {} to {}, expected {at} (high watermark {})",
                one.base_offset, one.next_offset, part.high_watermark
            ));
        }
        at = one.next_offset;
        if context.is_live(key) {
            check_read_batch(context, key, one);
        }
    }
    if at != part.next_offset {
        context.fail(format!("{key:?}: the next offset is {at}, not {}", part.next_offset));
    }
    Some(at)
}

fn check_read_batch(context: &Rc<SimContext>, key: PartitionKey, found: &ParsedBatch<'_>) {
    let result = context.model.borrow_mut().check_read_batch(key, found);
    context.check(result);
}

fn concat_records(records: &[Bytes]) -> Vec<u8> {
    records.concat()
}

/// Checks the earliest and the latest offset of a partition.
async fn check_list_offsets(context: &Rc<SimContext>, client: &SimClient, key: PartitionKey) {
    let Some(partition) = context.topic_partition(key) else { return };
    let before = context.model.borrow().expected_end_offset(key);
    let isolation = Isolation::Uncommitted;
    let query = |spec| OffsetQuery { partition, spec, leader_epoch: -1, isolation };
    let queries = vec![query(OffsetSpec::Earliest), query(OffsetSpec::Latest)];
    match call_owner(context, client, partition, ListOffsets(queries)).await.as_slice() {
        [Ok(first), Ok(last)] => {
            let requested_start = context.model.borrow().requested_log_start(key);
            if first.offset > requested_start || last.offset < before {
                let (first, last) = (first.offset, last.offset);
                context.fail(format!(
                    "{key:?}: offsets {first} to {last}, expected {requested_start} and {before}"
                ));
            }
        }
        other => {
            if context.is_live(key) && !client.is_stopping() && !context.may_move(key) {
                context
                    .fail_unless_affected(client, key, || format!("{key:?}: offsets: {other:?}"));
            }
        }
    }
}

/// Reads a whole partition after a start, before anything is appended, and compares it with the
/// model.
pub async fn verify_partition(context: &Rc<SimContext>, client: &SimClient, key: PartitionKey) {
    let mut offset = 0;
    let mut start = None;
    let mut bases = Vec::new();
    let end = loop {
        let bytes_max = usize::try_from(context.rng.log_uniform(2_000_000)).unwrap_or(1);
        let part = match read(context, client, key, offset, bytes_max).await {
            Some(Ok(part)) => part,
            Some(Err(ReadError::OutOfRange { log_start_offset, .. }))
                if offset < log_start_offset =>
            {
                offset = log_start_offset;
                continue;
            }
            Some(Err(ReadError::NotLeader)) if context.may_move(key) && !client.is_stopping() => {
                sleep(client, 1_000_000).await;
                continue;
            }
            Some(Err(error)) => {
                context
                    .fail_unless_affected(client, key, || format!("{key:?} at {offset}: {error}"));
                return;
            }
            None => return,
        };
        let first = *start.get_or_insert(part.log_start_offset);
        let bytes = concat_records(&part.records);
        if let Ok((found, _)) = parse_batches(&bytes) {
            let follows = |found: &ParsedBatch<'_>| {
                found.base_offset == offset || (offset == first && found.base_offset < offset)
            };
            if let Some(found) = found.first().filter(|found| !follows(found)) {
                context.fail(format!(
                    "{key:?}: found a batch at {}, expected {offset}",
                    found.base_offset
                ));
                return;
            }
            bases.extend(found.iter().map(|found| found.base_offset));
        }
        let next = check_read(context, key, offset, &part);
        match next {
            Some(next) if next > offset => offset = next,
            Some(_) => break part.high_watermark,
            None => return,
        }
    };
    let start = start.unwrap_or_default();
    context.trace(|| format!("  scanned {key:?}: {start} to {end}, {} batches", bases.len()));
    let result = context.model.borrow_mut().check_whole_log(key, start, end, &bases);
    context.check(result);
    check_log_end(context, client, key, end).await;
}

/// Checks that the high watermark equals the log end offset after a start.
async fn check_log_end(
    context: &Rc<SimContext>,
    client: &SimClient,
    key: PartitionKey,
    end: Offset,
) {
    let Some(partition) = context.topic_partition(key) else { return };
    let sizes = call_owner(context, client, partition, GetPartitionSizes(vec![partition])).await;
    let log_end = sizes.first().copied().flatten().map(|size| size.log_end_offset);
    if log_end != Some(end) && !(log_end.is_none() && context.may_move(key)) {
        context.fail(format!("{key:?}: log end {log_end:?}, high watermark {end}"));
    }
}
