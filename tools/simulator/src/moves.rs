//! Moves partitions to other log directories, and watches the moves end. Only during its move may a partition reject requests.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::shard::call::{AwaitRecovery, GetPartitionSizes};
use millrace_engine::shard::log_dir_moves::{MoveError, MovePartition};

use super::broker::LOG_DIRS;
use super::context::{DiskFault, SimClient, SimContext, call_owner, sleep};
use super::model::PartitionKey;

/// How often to check whether a move has ended. Nanoseconds.
const CHECK_INTERVAL_NS: u64 = 5_000_000;

/// Moves a partition to a random log directory. If it is there already, this cancels an earlier move.
pub async fn move_partition(context: &Rc<SimContext>, client: &SimClient) {
    let Some(key) = context.random_partition() else { return };
    let Some(partition) = context.topic_partition(key) else { return };
    let log_dir = context.rng.below(context.log_dir_count.get() as u64) as usize;
    let path = Arc::from(Path::new(LOG_DIRS[log_dir]));
    *context.model.borrow_mut().moving_partitions.entry(key).or_default() += 1;
    context.trace(|| format!("  moving {key:?} to log directory {log_dir}"));
    let call = MovePartition { partition, log_dir, path };
    if let Err(MoveError::Storage) = call_owner(context, client, partition, call).await {
        context.fail_unless_affected(client, key, || format!("cannot move {key:?}"));
    }
    client.env().spawn(watch(Rc::clone(context), client.clone(), key));
}

/// Watches the moves that had not ended before a start. The broker begins them again when it has opened their partitions.
pub fn watch_unfinished(context: &Rc<SimContext>, client: &SimClient) {
    for (key, requests) in &mut context.model.borrow_mut().moving_partitions {
        *requests = 1;
        client.env().spawn(watch(Rc::clone(context), client.clone(), *key));
    }
}

/// Waits until the move of a request has ended.
async fn watch(context: Rc<SimContext>, client: SimClient, key: PartitionKey) {
    let Some(partition) = context.topic_partition(key) else { return };
    for shard in 0..client.shards() {
        client.call(shard, AwaitRecovery).await;
    }
    loop {
        sleep(&client, CHECK_INTERVAL_NS).await;
        let sizes = client.call(client.owner(partition), GetPartitionSizes(vec![partition])).await;
        // A move into a log directory that is offline continues at a later start.
        let is_suspended = matches!(context.disk_fault.get(), DiskFault::LogDirFailure);
        if client.is_stopping() || !context.is_live(key) || is_suspended {
            return;
        }
        if sizes.first().copied().flatten().is_some_and(|size| size.future.is_none()) {
            break;
        }
    }
    // Calls from before the end may still be rejected, and so may the calls that check their results.
    for _ in 0..2 {
        let calls = context.calls_started();
        while context.oldest_pending_call(calls).is_some() {
            sleep(&client, CHECK_INTERVAL_NS).await;
        }
    }
    let moving = &mut context.model.borrow_mut().moving_partitions;
    moving.entry(key).and_modify(|requests| *requests -= 1);
    if moving.get(&key) == Some(&0) {
        moving.remove(&key);
        context.trace(|| format!("  the move of {key:?} has ended"));
    }
}
