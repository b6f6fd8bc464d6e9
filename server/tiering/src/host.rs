//! What tiered storage needs from its broker. Time, randomness and I/O other than that of the store are reached only through this.

use std::any::Any;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::typed_call::TypedCall;
use millrace_engine::shard::call::{Call, Reply};
use millrace_formats::types::{
    LeaderEpoch, Nanos, NodeId, Offset, ShardId, TimestampMs, TopicPartition, Uuid,
};
use millrace_metadata::MetadataImage;
use millrace_metadata::topic_config::TopicConfig;

use crate::TieringError;
use crate::settings::TieringSettings;

/// A future that stays on its thread.
pub type Local<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A computation for another thread.
pub type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// Which thread runs a computation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// A client waits for the result.
    Client,
    /// The computation only gets processor time that is left over.
    Background,
}

/// A partition and the epoch of its leader. Requests fail if the leader has another epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Led {
    /// The partition.
    pub partition: TopicPartition,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
}

/// One end of the committed records of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The log start offset.
    Start,
    /// The high watermark. A new leader fails until it has reached that of its predecessor.
    End,
}

/// What a log has at an offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// Batches. The last one may be incomplete.
    Batches(Bytes),
    /// The offset is outside of the log.
    OutOfRange,
    /// The record is corrupt on the leader's disk.
    Corrupt,
}

/// The broker, as seen from the shard that hosts tiered storage. Requests to other nodes have timeouts.
pub trait Host {
    /// `node.id`.
    fn node_id(&self) -> NodeId;
    /// `cluster.id`.
    fn cluster_id(&self) -> &str;
    /// Whether this node is its own controller, without a quorum.
    fn is_single_node(&self) -> bool;
    /// The current settings.
    fn settings(&self) -> TieringSettings;
    /// The current defaults for the settings of topics.
    fn topic_defaults(&self) -> Arc<TopicConfig>;
    /// Tells the settings of brokers whose values clients cannot describe. They stay out of the bucket too.
    fn sensitive_settings(&self) -> fn(&str) -> bool;
    /// The latest metadata of this shard.
    fn image(&self) -> Arc<MetadataImage>;
    /// Waits until [`Host::image`] has everything that the controller had committed before this call.
    fn barrier(&self) -> Local<'_, Result<(), TieringError>>;
    /// Whether the broker is shutting down.
    fn is_stopping(&self) -> bool;

    /// The monotonic time.
    fn now(&self) -> Nanos;
    /// The wall-clock time.
    fn wall_ms(&self) -> TimestampMs;
    /// 64 random bits.
    fn random(&self) -> u64;
    /// Waits until `deadline`.
    fn sleep_until(&self, deadline: Nanos) -> Local<'_, ()>;
    /// Starts a task. A shutdown does not wait for it.
    fn spawn_boxed(&self, task: Local<'static, ()>);
    /// Runs a computation on another thread.
    fn compute_boxed(
        &self,
        urgency: Urgency,
        work: Work,
    ) -> Local<'_, io::Result<Box<dyn Any + Send>>>;

    /// The number of shards.
    fn shards(&self) -> ShardId;
    /// The shard that has this broker's replica of a partition.
    fn owner(&self, partition: TopicPartition) -> ShardId;
    /// Calls a shard. The call is on its way when this returns.
    fn call_boxed(&self, shard: ShardId, call: Call) -> Local<'static, Reply>;

    /// Reads a file that [`Host::write_file`] has written.
    fn read_file(&self, name: String, bytes_max: usize) -> Local<'_, io::Result<Vec<u8>>>;
    /// Replaces a file in a log directory atomically. The file is lost with that directory.
    fn write_file(&self, name: String, bytes: Bytes) -> Local<'_, io::Result<()>>;

    /// Creates `__remote_log_metadata`, unless it exists.
    fn create_metadata_topic(&self) -> Local<'_, Result<(), String>>;
    /// Appends a batch on any broker, and waits for all in-sync replicas. After an error, it may still be appended.
    fn append(&self, partition: TopicPartition, batch: Bytes) -> Local<'_, Result<(), String>>;
    /// Asks the leader of a partition, on any broker, for an end of its log.
    fn bound(&self, log: Led, bound: Bound) -> Local<'_, Result<Offset, String>>;
    /// Reads some committed batches from the leader of a partition, on any broker, without waiting for new ones.
    fn fetch(&self, log: Led, offset: Offset) -> Local<'_, Result<Found, String>>;
}

impl dyn Host + '_ {
    /// Calls a shard. The call is on its way when this returns.
    pub fn call<C: TypedCall<Call>>(
        &self,
        shard: ShardId,
        call: C,
    ) -> impl Future<Output = C::Reply> + use<C> {
        let reply = self.call_boxed(shard, call.into_call());
        async move { C::unwrap_reply(reply.await) }
    }

    /// Starts a task.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Waits for `ms` milliseconds.
    pub fn sleep_ms(&self, ms: u64) -> Local<'_, ()> {
        self.sleep_until(self.now().plus_ms(ms))
    }

    /// Waits for a future, or drops it after `ms` milliseconds.
    pub async fn timeout<T>(&self, ms: u64, future: impl Future<Output = T>) -> Option<T> {
        let expired = async {
            self.sleep_ms(ms).await;
            None
        };
        futures_lite::future::or(async { Some(future.await) }, expired).await
    }

    /// Runs a computation on another thread.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub async fn compute<T: Send + 'static>(
        &self,
        urgency: Urgency,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, TieringError> {
        match self.compute_boxed(urgency, Box::new(|| Box::new(work()))).await {
            Ok(result) => Ok(*result.downcast().expect("this is the result of the work")),
            Err(error) => {
                Err(TieringError::Unavailable(format!("a helper thread failed: {error}")))
            }
        }
    }

    /// A new random id.
    pub fn random_id(&self) -> Uuid {
        loop {
            let bits = u128::from(self.random()) << 64 | u128::from(self.random());
            if let Some(id) = Uuid::from_random(bits) {
                return id;
            }
        }
    }
}
