//! The steps of a move of partitions to another shard of their log directory, in their order.

use std::any::Any;
use std::sync::Arc;

use millrace_coordinators::coordinator::{SendError, SendId};
use millrace_formats::types::{ShardId, TopicPartition};
use millrace_metadata::owners::LastMove;

use crate::shard::nested_calls::nested_calls;

nested_calls! {
    Handover(HandoverCall) -> HandoverReply;
    AwaitLoad -> (),
    ReportLoad -> (),
    CountReplicas -> Vec<usize>,
    MeasureWork -> MeasuredWork,
    PrepareDeparture -> bool,
    HoldMetadata -> (),
    Depart -> Departed,
    Arrive -> (),
    Reroute -> (),
    EndArrival -> (),
    SaveOffsets -> bool,
    ForgetOffsets -> (),
    MarkersSent -> (),
}

/// Waits on shard 0 for the next [`ReportLoad`].
#[derive(Debug)]
pub struct AwaitLoad;

/// Tells shard 0 that a shard is busy, or has work that fewer shards could do.
#[derive(Debug)]
pub struct ReportLoad;

/// Asks shard 0 for the number of replicas on each shard.
#[derive(Debug)]
pub struct CountReplicas;

/// Asks a shard what its partitions have cost recently.
#[derive(Debug)]
pub struct MeasureWork;

/// The reply to [`MeasureWork`]. Only the ratios of the estimates mean anything.
#[derive(Debug, Default)]
pub struct MeasuredWork {
    /// The partitions that can move now, in order.
    pub movable: Vec<(TopicPartition, u64)>,
    /// Of all partitions.
    pub total: u64,
}

/// Ends the background work of these partitions, and writes their tails, while they are still in use. If the reply is true, some are
/// ready, and [`Depart`] has to follow.
#[derive(Debug)]
pub struct PrepareDeparture(pub Vec<TopicPartition>);

/// Makes shard 0 hold metadata back, or ends that. The reply comes when all shards have the same.
#[derive(Debug)]
pub struct HoldMetadata(pub bool);

/// Moves the prepared partitions. The reply comes when all shards call the new one.
#[derive(Debug)]
pub struct Depart(pub LastMove);

/// The reply to [`Depart`].
#[derive(Debug, Default)]
pub struct Departed {
    /// The others have stayed.
    pub partitions: usize,
    /// For how long the calls of the two shards have waited. Those of another shard do not wait for a third. Nanoseconds.
    pub pause_ns: u64,
}

/// Hands the new shard the state of the partitions, which only drivers know. It takes forwarded calls from then on. This is also
/// its [`Reroute`].
#[derive(Debug)]
pub struct Arrive(pub Box<dyn Any + Send>);

/// Tells a shard where partitions are now. The reply follows all of its calls to the old shard.
#[derive(Debug, Clone)]
pub struct Reroute {
    /// The partitions.
    pub partitions: Arc<[TopicPartition]>,
    /// Their move.
    pub step: LastMove,
}

/// Tells the new shard that all earlier calls of this shard have been forwarded, so that it can take those that came directly.
#[derive(Debug)]
pub struct EndArrival(pub ShardId);

/// Makes the new shard write its checkpoint files. The reply is true once they are durable.
#[derive(Debug)]
pub struct SaveOffsets;

/// Lets the old shard drop the partitions of the moves with these numbers from its checkpoint files.
#[derive(Debug)]
pub struct ForgetOffsets(pub Vec<u64>);

/// The result of markers whose coordinator has moved meanwhile.
#[derive(Debug)]
pub struct MarkersSent(pub SendId, pub Result<(), SendError>);
