//! The queues between the shards, and the buffers for their sockets.

use std::sync::Arc;

use millrace_base::limits::{SHARD_INCOMING_MESSAGES_MAX, SHARD_QUEUE_MESSAGES_MAX};
use millrace_formats::types::ShardId;
use millrace_io::Wake;
use millrace_io::ring::RingOptions;
use millrace_io::shard_queue::{ShardQueueReceiver, ShardQueueSender, shard_queue};

use crate::rpc::Message;

/// One shard's ends of the cross-shard queues.
pub struct ShardQueues {
    /// The shard.
    pub shard: ShardId,
    /// The queue to each shard, `None` for the shard itself.
    pub senders: Vec<Option<ShardQueueSender<Message>>>,
    /// The queue from the other shards, if there are any.
    pub receivers: Vec<ShardQueueReceiver<Message>>,
}

/// Creates one queue to each shard, which all others share, so that an iteration costs the same with any number of shards.
/// `wakes` are the wakers of the shards.
#[must_use]
pub fn connect_shards(wakes: &[Arc<dyn Wake>]) -> Vec<ShardQueues> {
    let count = wakes.len();
    let mut queues: Vec<ShardQueues> = (0..count)
        .map(|shard| ShardQueues {
            shard: ShardId::try_from(shard).expect("there are fewer than 65,536 shards"),
            senders: Vec::with_capacity(count),
            receivers: Vec::new(),
        })
        .collect();
    let capacity = queue_capacity(count);
    for (to, wake) in wakes.iter().enumerate() {
        let (sender, receiver) =
            (count > 1).then(|| shard_queue(capacity, Arc::clone(wake))).unzip();
        queues[to].receivers.extend(receiver);
        for (from, own) in queues.iter_mut().enumerate() {
            own.senders.push(sender.clone().filter(|_| from != to));
        }
    }
    queues
}

fn queue_capacity(shards: usize) -> usize {
    (shards.saturating_sub(1) * SHARD_QUEUE_MESSAGES_MAX.get())
        .min(SHARD_INCOMING_MESSAGES_MAX.get())
}

/// The receive buffers take at most a quarter of what the shard has for records.
pub(super) fn ring_options(shard_pool_bytes: usize) -> RingOptions {
    let usual = RingOptions::default();
    let affordable = shard_pool_bytes / 4 / usual.receive_buffer_bytes as usize;
    let receive_buffers = usual.receive_buffers.min(1 << affordable.clamp(8, 1024).ilog2());
    RingOptions { receive_buffers, ..usual }
}

/// The queues and receive buffers of all shards, for this [`super::EngineSettings::pool_bytes`]. Bytes.
#[must_use]
pub fn shard_buffer_bytes(shards: usize, pool_bytes: usize) -> usize {
    let ring = ring_options(pool_bytes / shards.max(1));
    let received = usize::from(ring.receive_buffers) * ring.receive_buffer_bytes as usize;
    shards * (received + queue_capacity(shards) * size_of::<Message>())
}
