//! The calls that a shard takes, and its replies. They cross from one core to another, so what they
//! share is immutable: [`Bytes`] or an `Arc`.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::Few;
use millrace_base::typed_call::{TypedCall, typed_calls};
pub use millrace_coordinators::coordinator::CoordinatorError;
use millrace_coordinators::coordinator::Token;
use millrace_coordinators::group::stats::GroupStats;
use millrace_coordinators::group::{GroupCall, GroupReply};
use millrace_coordinators::share::coordinator::{StateCall, StateResult};
use millrace_coordinators::share::state::{ShareKey, StateSummary};
use millrace_coordinators::transaction::{TransactionCall, TransactionReply};
use millrace_formats::types::{
    LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, ShardId, TimestampMs, TopicPartition,
    Uuid, Verification,
};
use millrace_metadata::controller::call::AssignLogDir;
use millrace_metadata::controller::{ControllerCall, ControllerReply};
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::dir_assignments::Replicas;
use millrace_metadata::log_summary::LogReport;
use millrace_metadata::observer::CommittedMetadata;
use millrace_metadata::preferred_dirs::PreferLogDir;

use super::event::Effect;
pub use super::fetch::read_part::{ReadPart, enforce_limits};
use super::handover::call::{HandoverCall, HandoverReply};
use super::in_sync::{AwaitInSyncChanges, FinishInSyncChanges, InSyncChange};
use super::inventory::{
    CountMarkers, EstimateTimestamps, GroupCursor, ListGroups, ListPartitions, ListShareStates,
    PartitionStats, ShareCursor, Slice,
};
use super::log_dir_moves::{
    AbandonMove, AnnouncePartition, ContinueMove, FutureReplica, MoveError, MovePartition,
    MoveStep, OpenMovedPartition, ReserveShard,
};
pub use super::partitions::state_memory::AdmitProducer;
pub use super::replication::log_summaries::SummarizeLogs;
pub use super::replication::mirroring::{
    ChangeMirrored, InspectMirrored, MirrorError, MirrorItem, MirrorStep, MirroredLog,
};
pub use super::replication::record_deletions::DeleteRecordsItem;
use super::replication::repairs::{BeginRepair, FinishRepair, RepairStart};
pub use super::replication::{
    AwaitFollowed, Fetched, FollowedPartition, GetReplicaPositions, Replicate, ReplicateItem,
};
use super::stages::AppendTimes;
use super::stats::ShardStats;
use super::tiering::{TieringCall, TieringReply};
use crate::partition::AppendError;
pub use crate::partition::epochs::EpochEnd;
pub use crate::partition::producers::TransactionalWrite;
pub use crate::partition::reading::{Isolation, OffsetAndTimestamp, OffsetSpec, ReadError};
pub use crate::partition::replication::{ReplicaPosition, ReplicationError};

/// A caller that waits for a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caller {
    /// The shard that made the call.
    pub shard: ShardId,
    /// The number that this shard gave to the call.
    pub token: Token,
}

impl Caller {
    /// The typed way back to this caller, who made `call`.
    pub(crate) fn of<C>(self, _call: &C) -> ReplyTo<C> {
        ReplyTo::new(self)
    }
}

/// The way back to the caller of a `C`. It takes the reply type of that call only, and only once.
#[derive(Debug)]
pub struct ReplyTo<C> {
    /// The caller.
    pub caller: Caller,
    call: PhantomData<fn(C)>,
}

impl<C> ReplyTo<C> {
    /// The way back to a caller who made a call of type `C`.
    #[must_use]
    pub fn new(caller: Caller) -> Self {
        Self { caller, call: PhantomData }
    }
}

impl<C> PartialEq for ReplyTo<C> {
    fn eq(&self, other: &Self) -> bool {
        self.caller == other.caller
    }
}

impl<C: TypedCall<Call>> ReplyTo<C> {
    /// The effect that replies to the caller.
    #[must_use]
    pub fn with(self, reply: C::Reply) -> Effect {
        Effect::Reply(self.caller, C::wrap_reply(reply))
    }
}

typed_calls! {
    /// A call to a shard, as it is sent between shards.
    #[derive(Debug)]
    pub enum Call;

    /// The reply to a [`Call`], as it is sent between shards.
    #[derive(Debug)]
    pub enum Reply;

    /// Appends batches. The reply comes when each of them is durable or refused.
    Append(Append) -> AppendReply,
    /// Prepares partitions for transactional writes. Each result is what the write has to present, if it is not refused.
    BeginVerification(BeginVerification) -> Vec<Result<Verification, AppendError>>,
    /// Reads records without waiting for new ones. The results have the order of the items.
    Read(Read) -> Few<Result<ReadPart, ReadError>>,
    /// Looks up offsets.
    ListOffsets(ListOffsets) -> Vec<Result<OffsetAndTimestamp, ReadError>>,
    /// Looks up where leader epochs end (KIP-101).
    FindEpochEnds(FindEpochEnds) -> Vec<Result<EpochEnd, ReadError>>,
    /// Deletes records before given offsets. The reply has the new log start offsets.
    DeleteRecords(DeleteRecords) -> Vec<Result<Offset, ReadError>>,
    /// Removes records from the end of a log. The reply has the new log end offset.
    TruncateLog(TruncateLog) -> Result<Offset, TruncationError>,
    /// Applies what was fetched from the leaders of partitions. The reply comes when the records are durable, or as soon as they are
    /// in memory if this replica is so far behind that its leader does not wait for it.
    Replicate(Replicate) -> Vec<Result<ReplicaPosition, ReplicationError>>,
    /// Waits until there are partitions whose leader has changed. The first reply has all partitions that this shard follows.
    AwaitFollowed(AwaitFollowed) -> Vec<FollowedPartition>,
    /// Returns where to continue to fetch from leaders. Waits until the partitions are open.
    GetReplicaPositions(GetReplicaPositions) -> Vec<Result<ReplicaPosition, ReplicationError>>,
    /// Changes the logs of mirrored partitions that this broker leads.
    ChangeMirrored(ChangeMirrored) -> Vec<Result<(), MirrorError>>,
    /// Describes these logs. A result is `None` unless the partition is open, and this broker leads it.
    InspectMirrored(InspectMirrored) -> Vec<Option<MirroredLog>>,
    /// Describes the logs of partitions without a leader. A result is `None` while its log may still change.
    SummarizeLogs(SummarizeLogs) -> Vec<Option<LogReport>>,
    /// Moves a partition to another log directory. The reply comes when the move has started.
    MovePartition(MovePartition) -> Result<(), MoveError>,
    /// Asks what to do next for the move of a partition.
    ContinueMove(ContinueMove) -> MoveStep,
    /// Gives up the move of a partition.
    AbandonMove(AbandonMove) -> (),
    /// Announces a partition that is moved to this shard.
    AnnouncePartition(AnnouncePartition) -> (),
    /// Opens a partition that was moved to this shard. The reply is false if it was deleted.
    OpenMovedPartition(OpenMovedPartition) -> bool,
    /// Returns sizes of partitions on disk; `None` for a partition that is not open here.
    GetPartitionSizes(GetPartitionSizes) -> Vec<Option<PartitionSize>>,
    /// Returns the idempotent producers of partitions.
    GetProducers(GetProducers) -> Vec<Result<Vec<ProducerInfo>, ReadError>>,
    /// Returns the shard's counters.
    GetStats(GetStats) -> Box<ShardStats>,
    /// Returns whether the broker has memory for a new producer.
    AdmitProducer(AdmitProducer) -> bool,
    /// Returns the next partitions of the shard, for monitoring.
    ListPartitions(ListPartitions) -> Slice<PartitionStats, TopicPartition>,
    /// Returns the next groups of the shard, for monitoring.
    ListGroups(ListGroups) -> Slice<GroupStats, GroupCursor>,
    /// Returns the next share partitions that the shard stores, for monitoring.
    ListShareStates(ListShareStates) -> Slice<(ShareKey, StateSummary), ShareCursor>,
    /// Estimates when records were written, for monitoring.
    EstimateTimestamps(EstimateTimestamps) -> Vec<Option<TimestampMs>>,
    /// Counts transaction markers, for monitoring.
    CountMarkers(CountMarkers) -> Vec<usize>,
    /// Works on tiered logs.
    Tiering(Box<TieringCall>) -> Box<TieringReply>,
    /// Goes to a group coordinator of this shard.
    Group(CallGroup) -> Result<GroupReply, CoordinatorError>,
    /// Goes to a transaction coordinator of this shard.
    Transaction(CallTransaction) -> Result<TransactionReply, CoordinatorError>,
    /// Goes to a share coordinator of this shard.
    Share(CallShare) -> Result<StateResult, CoordinatorError>,
    /// Goes to the server of this shard.
    Server(CallServer) -> Box<dyn Any + Send>,
    /// Goes to the controller, which is on shard 0.
    Controller(ControllerCall) -> Result<ControllerReply, LogDirOffline>,
    /// Waits until there are changes of in-sync replicas to propose to the controller.
    AwaitInSyncChanges(AwaitInSyncChanges) -> Vec<InSyncChange>,
    /// Tells a shard what the controller decided on its proposals.
    FinishInSyncChanges(FinishInSyncChanges) -> (),
    /// Waits until every partition of the shard is open or has failed.
    AwaitRecovery(AwaitRecovery) -> RecoveryResult,
    /// Tells a shard that write-ahead log files of earlier runs are gone, so that it may create new ones.
    AllowWalGrowth(AllowWalGrowth) -> (),
    /// Hands shard 0 metadata that the quorum has committed. The reply comes when all shards have applied them.
    CommitMetadata(CommitMetadata) -> (),
    /// Returns what the controllers of the cluster have to record about log directories.
    GetLogDirAssignments(GetLogDirAssignments) -> Vec<AssignLogDir>,
    /// Tells shard 0 in which log directory a replica shall be created when a broker of a cluster gets it.
    PreferLogDir(PreferLogDir) -> (),
    /// Tells shard 0 that other brokers should take over from some replicas, or that these may return.
    WithdrawReplicas(WithdrawReplicas) -> (),
    /// Reserves a corrupt segment for its repair.
    BeginRepair(BeginRepair) -> RepairStart,
    /// Ends that.
    FinishRepair(FinishRepair) -> (),
    /// Asks shard 0 for the shard that a partition moves to.
    ReserveShard(ReserveShard) -> Option<ShardId>,
    /// Moves partitions between the shards of a log directory. The driver answers it.
    Handover(Box<HandoverCall>) -> Box<HandoverReply>,
    /// Hands the shard new metadata. The reply comes when the shard has applied them.
    ApplyMetadata(ApplyMetadata) -> (),
}

/// For a shard that passes a call on without knowing its type.
impl TypedCall<Self> for Call {
    type Reply = Reply;

    fn into_call(self) -> Self {
        self
    }

    fn wrap_reply(reply: Reply) -> Reply {
        reply
    }

    fn unwrap_reply(reply: Reply) -> Reply {
        reply
    }
}

/// A call from the server of one shard to that of another. The engine only carries it.
#[derive(Debug)]
pub struct CallServer(pub Box<dyn Any + Send>);

/// The reply to [`Append`].
#[derive(Debug)]
pub struct AppendReply {
    /// One result per item, in order.
    pub results: Few<Result<Appended, AppendError>>,
    /// When the append reached which stage; none if nothing of it had to become durable.
    pub times: Option<AppendTimes>,
}

/// Announces transactional writes. The caller then asks the coordinator about the partitions that return a [`Verification::Guard`].
#[derive(Debug)]
pub struct BeginVerification(pub Vec<(TopicPartition, TransactionalWrite)>);

/// Looks up one offset per query.
#[derive(Debug)]
pub struct ListOffsets(pub Vec<OffsetQuery>);

/// Looks up the end of one leader epoch per query.
#[derive(Debug)]
pub struct FindEpochEnds(pub Vec<EpochQuery>);

/// Deletes records of several partitions.
#[derive(Debug)]
pub struct DeleteRecords(pub Vec<DeleteRecordsItem>);

/// Removes records from the end of a log.
#[derive(Debug, Clone, Copy)]
pub struct TruncateLog {
    /// The partition.
    pub partition: TopicPartition,
    /// Batches with records at or after this offset are removed.
    pub end_offset: Offset,
}

/// A log could not be truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TruncationError {
    /// The partition is not open on this shard, or was closed meanwhile.
    #[error("the partition is not open on this shard")]
    Unavailable,
    /// The log directory failed or is full. The next start, or the next attempt, finds the log before or after the change.
    #[error("the log directory failed")]
    Storage,
}

/// Returns the sizes of these partitions.
#[derive(Debug)]
pub struct GetPartitionSizes(pub Vec<TopicPartition>);

/// Returns the idempotent producers of these partitions.
#[derive(Debug)]
pub struct GetProducers(pub Vec<TopicPartition>);

/// Returns the shard's counters.
#[derive(Debug)]
pub struct GetStats;

/// A call to the group coordinator behind one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct CallGroup {
    /// The partition of `__consumer_offsets`.
    pub partition: i32,
    /// What the coordinator shall do.
    pub call: Box<GroupCall>,
}

/// A call to the transaction coordinator behind one partition of `__transaction_state`.
#[derive(Debug)]
pub struct CallTransaction {
    /// The partition of `__transaction_state`.
    pub partition: TopicPartition,
    /// What the coordinator shall do.
    pub call: TransactionCall,
}

/// A call to the share coordinator behind one partition of `__share_group_state`.
#[derive(Debug)]
pub struct CallShare {
    /// The partition of `__share_group_state`.
    pub partition: TopicPartition,
    /// What the coordinator shall do.
    pub call: StateCall,
}

/// Waits until every partition of the shard is open or has failed.
#[derive(Debug)]
pub struct AwaitRecovery;

/// Lets the shard create write-ahead log files. Sent by shard 0 when those of earlier runs are gone.
#[derive(Debug)]
pub struct AllowWalGrowth;

/// The reply to [`AwaitRecovery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryResult {
    /// Whether every partition is open, so that the write-ahead log files of the previous start are not needed any more.
    pub is_complete: bool,
}

/// Returns the log directories of this broker's replicas that the metadata of the cluster do not name yet.
#[derive(Debug)]
pub struct GetLogDirAssignments;

/// Takes replicas out of service as far as other brokers have in-sync replicas, or lets them return. They keep their records.
#[derive(Debug, Clone, Copy)]
pub struct WithdrawReplicas {
    /// The replicas.
    pub replicas: Replicas,
    /// Whether they leave.
    pub is_withdrawn: bool,
}

/// Hands shard 0 metadata of the cluster.
#[derive(Debug)]
pub struct CommitMetadata {
    /// The metadata.
    pub committed: CommittedMetadata,
    /// The log directories that new replicas can be assigned to.
    pub online_log_dirs: Vec<Uuid>,
    /// The epoch with which this process is registered, or -1 if it is not yet.
    pub broker_epoch: i64,
}

/// Hands a shard new metadata.
#[derive(Debug)]
pub struct ApplyMetadata(pub MetadataUpdate);

/// How many replicas have to store a batch before the reply (`acks` of Produce).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// None: the reply does not wait for the disk (`acks=0`).
    None,
    /// The leader (`acks=1`), which is the same as all if it has the only replica.
    Leader,
    /// All in-sync replicas (`acks=-1`).
    All,
}

/// Appends batches to partitions of one shard.
#[derive(Debug)]
pub struct Append {
    /// The batches.
    pub items: Few<AppendItem>,
    /// When to reply.
    pub acks: Acks,
    /// How long to wait for followers ([`Acks::All`]). Milliseconds.
    pub timeout_ms: u64,
    /// Who built the batches, which determines how they are validated.
    pub origin: AppendOrigin,
}

/// Who built the batches of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client: everything is validated.
    Client {
        /// Whether the version of the Produce request supports zstd (version 7, KIP-110).
        zstd_allowed: bool,
    },
    /// The same for a transactional batch, which also needs its verification.
    Transaction {
        /// As for other batches of clients.
        zstd_allowed: bool,
        /// The result of [`BeginVerification`].
        verification: Verification,
    },
    /// The coordinator of a transaction, which sends the marker that ends it.
    Coordinator {
        /// The version of the protocol, which determines the epoch that the marker needs (KIP-890).
        transaction_version: i16,
    },
}

/// One batch for one partition.
#[derive(Debug)]
pub struct AppendItem {
    /// The partition to append to.
    pub partition: TopicPartition,
    /// Exactly one record batch, as the client sent it.
    pub records: Bytes,
}

/// The result of a successful append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// The append time if the topic uses `LogAppendTime`, else -1.
    pub log_append_time_ms: TimestampMs,
    /// First offset of the partition's log.
    pub log_start_offset: Offset,
}

/// The reader of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reader {
    /// A consumer.
    Consumer {
        /// Its rack. The leader refers it to an in-sync replica there (KIP-392).
        rack: Option<Arc<str>>,
    },
    /// A follower, whose offsets tell how far it has copied the log.
    Follower(FollowerId),
}

impl Default for Reader {
    fn default() -> Self {
        Self::Consumer { rack: None }
    }
}

/// A follower that reads from its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerId {
    /// `node.id`.
    pub broker: NodeId,
    /// The epoch of its registration as a broker, or -1.
    pub broker_epoch: i64,
}

/// Reads from partitions of one shard.
#[derive(Debug)]
pub struct Read {
    /// What to read. The first items are served first.
    pub items: Few<ReadItem>,
    /// Maximum size of the result. Bytes.
    pub bytes_max: usize,
    /// Unless this is 0, the first batch is returned even if it exceeds the limits. If it is on disk and exceeds this too, the result
    /// only has [`ReadPart::unread_bytes`]. Bytes.
    pub first_batch_bytes_max: usize,
    /// Which records are visible.
    pub isolation: Isolation,
    /// The reader, which determines the visible records.
    pub reader: Reader,
}

impl Read {
    /// Reads one partition as a consumer. The first batch may exceed the limits.
    #[must_use]
    pub fn one(item: ReadItem, bytes_max: usize, isolation: Isolation) -> Self {
        Self {
            items: Few::One(item),
            bytes_max,
            first_batch_bytes_max: usize::MAX,
            isolation,
            reader: Reader::default(),
        }
    }
}

/// A read of one partition.
#[derive(Debug, Clone)]
pub struct ReadItem {
    /// The partition to read from.
    pub partition: TopicPartition,
    /// The first offset to read.
    pub offset: Offset,
    /// Maximum size of the records of this partition. Bytes. With 0, a follower gets no records, but the leader notes its progress.
    pub bytes_max: usize,
    /// The leader epoch that the reader knows, or -1.
    pub leader_epoch: LeaderEpoch,
    /// Leader epoch of the last record that the reader has, or -1 (KIP-595).
    pub last_fetched_epoch: LeaderEpoch,
    /// The start of a follower's log, -1 for consumers.
    pub log_start_offset: Offset,
    /// How many offsets before `offset` a follower does not acknowledge yet.
    pub unflushed_offsets: u64,
}

/// Looks up one offset.
#[derive(Debug, Clone, Copy)]
pub struct OffsetQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset to look up.
    pub spec: OffsetSpec,
    /// The leader epoch that the caller knows, or -1.
    pub leader_epoch: LeaderEpoch,
    /// Which records are visible.
    pub isolation: Isolation,
}

/// Looks up the end of a leader epoch.
#[derive(Debug, Clone, Copy)]
pub struct EpochQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The current leader epoch that the caller knows, or -1.
    pub current_epoch: LeaderEpoch,
    /// The epoch to look up.
    pub epoch: LeaderEpoch,
}

/// The size of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionSize {
    /// Total size of the segments. Bytes.
    pub bytes: u64,
    /// The offset after the last record.
    pub log_end_offset: Offset,
    /// Its copy in another log directory, if it is being moved there.
    pub future: Option<FutureReplica>,
}

/// An idempotent producer of a partition (DescribeProducers).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerInfo {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// The sequence number of its last record.
    pub last_sequence: i32,
    /// The timestamp of its last batch.
    pub last_timestamp: TimestampMs,
    /// The epoch of the coordinator that wrote its last transaction marker, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction, or -1.
    pub txn_first_offset: Offset,
}

/// A log directory is offline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the log directory is offline")]
pub struct LogDirOffline;
