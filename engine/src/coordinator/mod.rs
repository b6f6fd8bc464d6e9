//! Coordinators: state machines whose state is the fold of the records in the log of their partition.
//!
//! A [`Coordinator`] does no I/O. It returns [`Action`]s, and the [`CoordinatorRuntime`] that hosts it appends the
//! records, replays them when the partition is opened, and releases replies when the records are committed.

mod runtime;
#[cfg(test)]
mod runtime_tests;

use std::fmt::Debug;

use bytes::Bytes;

pub use runtime::{CoordinatorRuntime, LoadId, Operation, SendId};

use crate::record::batches::RecordBatch;
use crate::record::builder::{BatchBuilder, BatchOptions};
use crate::types::{Clock, Nanos, TimestampMs, TopicPartition};

/// Identifies a request. The caller chooses it, and gets it back with the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// A record that a coordinator or the controller appends to its own log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// When the record was created.
    pub timestamp_ms: TimestampMs,
    /// The key, which is null in the metadata log.
    pub key: Option<Bytes>,
    /// The value, or null for a tombstone.
    pub value: Option<Bytes>,
}

/// Builds one batch of `records`.
///
/// # Panics
/// If the records exceed the 2 GiB that a batch can hold.
#[must_use]
pub fn to_batch(records: &[CoordinatorRecord]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for record in records {
        builder
            .push(record.timestamp_ms, record.key.as_deref(), record.value.as_deref(), &[])
            .expect("the records of a coordinator fit into one batch");
    }
    builder.finish()
}

/// What a coordinator asks its runtime to do. `R` is the type of its replies.
#[derive(Debug, Clone, PartialEq)]
pub enum Action<R> {
    /// Reply at once.
    Reply(Token, R),
    /// Append records to the coordinator's log as one batch, and send the replies when it is committed.
    ///
    /// The coordinator has already changed its state as if the append had succeeded. If it fails, the callers get
    /// an error and the coordinator is unloaded.
    Append {
        /// The records; never empty.
        records: Vec<CoordinatorRecord>,
        /// The replies that must not be sent before the records are committed.
        replies: Vec<(Token, R)>,
    },
    /// Append a batch to another partition, such as the marker that ends a transaction there, and call
    /// [`Coordinator::on_sent`] when that partition has committed it.
    Send {
        /// The partition, which may be on another shard.
        partition: TopicPartition,
        /// One record batch.
        batch: Bytes,
        /// Returned with the result.
        token: Token,
    },
}

/// The partition did not commit a batch that was sent to it. The coordinator decides when to send it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the partition did not commit the batch")]
pub struct SendError;

/// Why a coordinator cannot handle a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    /// The partition of the coordinator is not on this shard.
    #[error("this shard does not host the coordinator")]
    NotCoordinator,
    /// The coordinator is still replaying its log.
    #[error("the coordinator is loading")]
    LoadInProgress,
    /// The log of the coordinator takes no records: its disk is full or has failed.
    #[error("the log of the coordinator is not writable")]
    Storage,
    /// Not enough replicas have stored the records.
    #[error("not enough replicas of the coordinator's log are in sync")]
    NotReplicated,
}

/// A state machine with a log, hosted by a [`CoordinatorRuntime`].
///
/// Every call is answered exactly once: at once, when an append is committed, or later from another method.
pub trait Coordinator {
    /// A request.
    type Call: Debug;
    /// The reply to a call.
    type Reply: Debug;
    /// The cluster metadata that the coordinator consults.
    type Metadata: ?Sized;

    /// What log messages call the coordinator, such as `group coordinator`.
    const NAME: &'static str;

    /// Whether `call` only stores something, so that it can be refused while the disk is full.
    fn is_write(call: &Self::Call) -> bool;

    /// Applies a batch of the log, including control batches. Batches come in log order and before
    /// [`Coordinator::on_loaded`]. Returns how many records were skipped because they are malformed.
    fn replay(&mut self, batch: &RecordBatch<'_>) -> usize;

    /// The whole log has been replayed; calls follow.
    fn on_loaded(
        &mut self,
        clock: Clock,
        metadata: &Self::Metadata,
        actions: &mut Vec<Action<Self::Reply>>,
    );

    /// Handles a call.
    fn call(
        &mut self,
        clock: Clock,
        token: Token,
        call: Self::Call,
        actions: &mut Vec<Action<Self::Reply>>,
    );

    /// The oldest append that was not committed yet is committed. Its replies are sent after this returns.
    fn on_committed(&mut self, clock: Clock, actions: &mut Vec<Action<Self::Reply>>);

    /// A partition has committed the batch of an [`Action::Send`], or could not. Only coordinators that send batches
    /// implement this.
    fn on_sent(
        &mut self,
        _clock: Clock,
        _token: Token,
        _result: Result<(), SendError>,
        _actions: &mut Vec<Action<Self::Reply>>,
    ) {
    }

    /// Appends take a normal time again after the disk had stalled. [`Coordinator::tick`] was not called during the
    /// stall, so deadlines that clients could not meet because of it should start again.
    fn on_stall_ended(&mut self, clock: Clock, actions: &mut Vec<Action<Self::Reply>>);

    /// When [`Coordinator::tick`] must be called next, or [`Nanos::NEVER`].
    fn next_deadline(&self) -> Nanos;

    /// Handles the deadlines that have passed.
    fn tick(&mut self, clock: Clock, actions: &mut Vec<Action<Self::Reply>>);

    /// The partition leaves this shard. The coordinator answers the calls that it still holds; the runtime answers
    /// those that wait for appends. Only [`Action::Reply`] has an effect.
    fn unload(&mut self, actions: &mut Vec<Action<Self::Reply>>);
}
