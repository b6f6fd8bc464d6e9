//! Coordinators: state machines whose state is the fold of the records in the log of their partition.
//!
//! A [`Coordinator`] does no I/O. It returns [`Action`]s, and the [`CoordinatorRuntime`] that hosts it appends the
//! records, replays them when the partition is opened, and releases replies when the records are committed.

pub mod budget;
pub mod deadlines;
mod encoding;
mod markers;
mod runtime;
#[cfg(test)]
mod runtime_tests;

use std::fmt::Debug;

use bytes::Bytes;
pub(crate) use encoding::{prefixed, split_into_batches, stored_bytes};
pub use markers::{Markers, NamedPartition, ProducerIdAndEpoch, SendError};
pub use millrace_formats::coordinator_record::CoordinatorRecord;
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Clock, Nanos, Offset, ProducerId};
pub use runtime::{CoordinatorRuntime, LoadId, MovingCoordinator, Operation, SendId};

/// Identifies a request. The caller chooses it, and gets it back with the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// Builds one batch of `records`.
///
/// # Panics
/// If the records exceed the 2 GiB that a batch can hold.
#[must_use]
pub fn to_batch(records: &[CoordinatorRecord]) -> Bytes {
    to_batch_of(None, records)
}

/// Builds one batch of `records`, which belongs to the transaction of `producer` if there is one.
fn to_batch_of(producer: Option<ProducerIdAndEpoch>, records: &[CoordinatorRecord]) -> Bytes {
    let options = producer.map_or_else(BatchOptions::default, |producer| BatchOptions {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        // As in Kafka. Partitions do not check the sequence numbers of coordinators.
        base_sequence: 0,
        transactional: true,
        ..BatchOptions::default()
    });
    let mut builder = BatchBuilder::new(options);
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
    /// Reply when all appends so far are committed, because the reply depends on one of them.
    ReplyWhenCommitted(Token, R),
    /// Append records to the coordinator's log as one batch, and send the replies when it is committed.
    ///
    /// The coordinator has already changed its state as if the append had succeeded. If it fails, the callers get
    /// an error and the coordinator is unloaded.
    Append {
        /// The records; never empty.
        records: Vec<CoordinatorRecord>,
        /// The producer to whose transaction the records belong, if they wait for a marker.
        producer: Option<ProducerIdAndEpoch>,
        /// The replies that must not be sent before the records are committed.
        replies: Vec<(Token, R)>,
    },
    /// Have the markers that end a transaction written, on this broker or others, and call [`Coordinator::on_sent`] after one
    /// attempt.
    Send {
        /// The markers.
        markers: Markers,
        /// Returned with the result.
        token: Token,
    },
    /// Delete the coordinator's log before this offset. The records that replace that part must be committed.
    DeleteBefore(Offset),
}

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
    /// What an update of the metadata has changed.
    type Delta;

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

    /// The metadata have changed since [`Coordinator::on_loaded`] or the last call of this method.
    fn on_metadata(
        &mut self,
        clock: Clock,
        metadata: &Self::Metadata,
        delta: &Self::Delta,
        actions: &mut Vec<Action<Self::Reply>>,
    );

    /// The marker that ends the transaction of a producer has been appended to the coordinator's log. It counts as an
    /// append of the coordinator, so [`Coordinator::on_committed`] follows for it in log order.
    fn on_marker(&mut self, producer_id: ProducerId, is_commit: bool);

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

    /// The partitions have committed the markers of an [`Action::Send`], or some could not. Only coordinators that send
    /// markers implement this.
    fn on_sent(
        &mut self,
        _clock: Clock,
        _token: Token,
        _result: Result<(), SendError>,
        _actions: &mut Vec<Action<Self::Reply>>,
    ) {
    }

    /// An append has been committed after a stall of `stall_ms`. [`Coordinator::tick`] was not called for the deadlines that passed
    /// meanwhile, and those that clients could not meet should move. Stalls can follow each other forever, so the delay needs a bound.
    fn on_stall_ended(&mut self, clock: Clock, stall_ms: u64);

    /// When [`Coordinator::tick`] must be called next, or [`Nanos::NEVER`].
    fn next_deadline(&self) -> Nanos;

    /// Handles the deadlines that have passed.
    fn tick(&mut self, clock: Clock, actions: &mut Vec<Action<Self::Reply>>);

    /// The partition leaves this shard. The coordinator answers the calls that it still holds; the runtime answers
    /// those that wait for appends. Only [`Action::Reply`] has an effect.
    fn unload(&mut self, actions: &mut Vec<Action<Self::Reply>>);
}
