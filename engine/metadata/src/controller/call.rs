//! The calls of the controller and their replies.

use std::sync::Arc;

use millrace_base::typed_call::typed_calls;
use millrace_formats::types::{NodeId, ProducerId, TimestampMs, TopicId, TopicPartition, Uuid};

use super::acls::{CreateAcls, DeleteAcls, DeletedAcls};
use super::client_quotas::AlterClientQuotas;
use super::cluster_calls::{
    Activate, AlterPartitions, AssignReplicasToDirs, BrokerHeartbeat, EndSession, HeartbeatReply,
    JoinBroker, ListReassignments, Tick, WriteNoOp,
};
use super::error::ControllerError;
use super::mirror_change::ChangeMirror;
use super::scram::AlterScramCredentials;
use super::tokens::{ChangeToken, CreateToken, RemoveExpiredTokens};
use crate::access::QuotaEntity;
use crate::configs::ConfigMap;
use crate::record::{DelegationToken, Endpoint, FeatureRange, RegisterController};
use crate::topics::PartitionImage;

typed_calls! {
    /// A call to the controller.
    #[derive(Debug, Clone, PartialEq)]
    pub enum ControllerCall;

    /// The reply to a [`ControllerCall`], with the results in the order of the call.
    #[derive(Debug, Clone, PartialEq)]
    pub enum ControllerReply;

    /// Creates topics. Duplicate names have a single result, at the end.
    CreateTopics(CreateTopics) -> Vec<CreateTopicResult>,
    /// Deletes topics. Duplicate topics have a single result.
    DeleteTopics(DeleteTopics) -> Vec<DeleteTopicResult>,
    /// Adds partitions to topics. Duplicate names have a single result.
    CreatePartitions(CreatePartitions) -> Vec<(String, Result<(), ControllerError>)>,
    /// Changes individual configuration values (KIP-339).
    IncrementalAlterConfigs(IncrementalAlterConfigs) -> Vec<AlterConfigResult>,
    /// Replaces whole configurations.
    AlterConfigs(AlterConfigs) -> Vec<AlterConfigResult>,
    /// Sets and deletes SCRAM credentials. Each user has a single result.
    AlterScramCredentials(AlterScramCredentials) -> Vec<(String, Result<(), ControllerError>)>,
    /// Creates a delegation token.
    CreateToken(Box<CreateToken>) -> Result<Box<DelegationToken>, ControllerError>,
    /// Renews or expires a delegation token. The reply is its new expiry time.
    ChangeToken(Box<ChangeToken>) -> Result<TimestampMs, ControllerError>,
    /// Removes expired delegation tokens. The reply is their number.
    RemoveExpiredTokens(RemoveExpiredTokens) -> usize,
    /// Creates, changes or deletes a mirror.
    ChangeMirror(Box<ChangeMirror>) -> Result<(), ControllerError>,
    /// Sets and removes client quotas. Each entity has a single result.
    AlterClientQuotas(AlterClientQuotas) -> Vec<(QuotaEntity, Result<(), ControllerError>)>,
    /// Adds access control entries.
    CreateAcls(CreateAcls) -> Vec<Result<(), ControllerError>>,
    /// Removes access control entries.
    DeleteAcls(DeleteAcls) -> Vec<DeletedAcls>,
    /// Allocates a block of producer ids to a broker.
    AllocateProducerIds(AllocateProducerIds) -> Result<ProducerIdBlock, ControllerError>,
    /// Registers the broker of a single node, and unfences it. The reply is the broker epoch.
    RegisterBroker(Box<BrokerRegistration>) -> Result<i64, ControllerError>,
    /// Removes failed log directories from a broker, so that they get no new partitions.
    ReportOfflineLogDirs(ReportOfflineLogDirs) -> (),
    /// Records that this broker has moved its replica of a partition to another log directory. Without effect if the partition
    /// does not exist.
    AssignLogDir(AssignLogDir) -> (),
    /// Changes the finalized levels of features, either all or none.
    UpdateFeatures(UpdateFeatures) -> Result<(), ControllerError>,
    /// Writes the level of a feature to the log if it is only implied.
    StoreFeature(StoreFeature) -> (),
    /// Elects partition leaders. Without a list of partitions, those that need no election have no
    /// result.
    ElectLeaders(ElectLeaders) -> Result<Vec<ElectionResult>, ControllerError>,
    /// Assigns partitions to other brokers, or cancels that.
    ReassignPartitions(ReassignPartitions) -> Vec<Result<(), ControllerError>>,
    /// Removes the registration of a broker that was shut down for good.
    UnregisterBroker(UnregisterBroker) -> Result<(), ControllerError>,
    /// Removes the registration of a controller that was shut down for good.
    UnregisterController(UnregisterController) -> Result<(), ControllerError>,
    /// Writes what is missing in the log when a controller of a quorum becomes active.
    Activate(Activate) -> (),
    /// Ends expired sessions and runs the periodic elections.
    Tick(Tick) -> (),
    /// Writes a record without effect.
    WriteNoOp(WriteNoOp) -> (),
    /// Registers a controller. Without effect below `metadata.version` 3.7-IV0.
    RegisterController(Box<RegisterController>) -> (),
    /// Registers a broker of a cluster. The reply is the broker epoch.
    JoinBroker(Box<JoinBroker>) -> Result<i64, ControllerError>,
    /// Extends the session of a broker, and fences or unfences it.
    BrokerHeartbeat(BrokerHeartbeat) -> Result<HeartbeatReply, ControllerError>,
    /// Ends the session of a broker as if it had expired.
    EndSession(EndSession) -> (),
    /// Changes in-sync replicas. The results are the partitions after the changes.
    AlterPartitions(AlterPartitions) -> Result<Vec<Result<Arc<PartitionImage>, ControllerError>>, ControllerError>,
    /// Records the log directories of replicas.
    AssignReplicasToDirs(AssignReplicasToDirs) -> Result<Vec<Result<(), ControllerError>>, ControllerError>,
    /// Lists the partitions that are being reassigned, with the names of their topics.
    ListReassignments(ListReassignments) -> Vec<(Arc<str>, Arc<PartitionImage>)>,
}

impl ControllerCall {
    pub(super) const fn is_validate_only(&self) -> bool {
        match self {
            Self::CreateTopics(call) => call.validate_only,
            Self::CreatePartitions(call) => call.validate_only,
            Self::IncrementalAlterConfigs(call) => call.validate_only,
            Self::AlterConfigs(call) => call.validate_only,
            Self::AlterClientQuotas(call) => call.validate_only,
            Self::UpdateFeatures(call) => call.validate_only,
            Self::ChangeMirror(call) => call.validate_only,
            _ => false,
        }
    }
}

/// Creates topics.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateTopics {
    /// The topics to create.
    pub topics: Vec<NewTopic>,
    /// Validate the call without creating anything.
    pub validate_only: bool,
}

/// Deletes topics by name or id.
#[derive(Debug, Clone, PartialEq)]
pub struct DeleteTopics {
    /// The topics to delete.
    pub topics: Vec<TopicNameOrId>,
}

/// Adds partitions to topics.
#[derive(Debug, Clone, PartialEq)]
pub struct CreatePartitions {
    /// The topics with their new numbers of partitions.
    pub topics: Vec<NewPartitions>,
    /// Validate the call without changing anything.
    pub validate_only: bool,
}

/// Changes individual configuration values (KIP-339).
#[derive(Debug, Clone, PartialEq)]
pub struct IncrementalAlterConfigs {
    /// The resources and their changes.
    pub resources: Vec<ResourceChanges>,
    /// Validate the call without changing anything.
    pub validate_only: bool,
}

/// Replaces whole configurations.
#[derive(Debug, Clone, PartialEq)]
pub struct AlterConfigs {
    /// The resources and their new values.
    pub resources: Vec<ResourceValues>,
    /// Validate the call without changing anything.
    pub validate_only: bool,
}

/// Allocates a block of producer ids to a broker.
#[derive(Debug, Clone, PartialEq)]
pub struct AllocateProducerIds {
    /// The broker.
    pub broker_id: NodeId,
    /// The broker epoch, which must be current.
    pub broker_epoch: i64,
}

/// Removes failed log directories from a broker.
#[derive(Debug, Clone, PartialEq)]
pub struct ReportOfflineLogDirs {
    /// The broker.
    pub broker_id: NodeId,
    /// The ids of the failed directories.
    pub log_dirs: Vec<Uuid>,
}

/// Records that this broker has moved its replica of a partition to another log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssignLogDir {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of the log directory.
    pub log_dir: Uuid,
}

/// Changes the finalized levels of features.
#[derive(Debug, Clone, PartialEq)]
pub struct UpdateFeatures {
    /// The features and their new levels.
    pub updates: Vec<FeatureUpdate>,
    /// Validate the call without changing anything.
    pub validate_only: bool,
}

/// Elects partition leaders.
#[derive(Debug, Clone, PartialEq)]
pub struct ElectLeaders {
    /// 0 elects the preferred leaders, 1 allows unclean elections.
    pub election_type: i8,
    /// The topics and their partitions; `None` for all partitions.
    pub partitions: Option<Vec<(String, Vec<i32>)>>,
}

/// Assigns partitions to other brokers, or cancels that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReassignPartitions(pub Vec<PartitionReassignment>);

/// Removes the registration of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnregisterBroker {
    /// The broker.
    pub broker_id: NodeId,
}

/// Removes the registration of a controller.
#[derive(Debug, Clone, PartialEq)]
pub struct UnregisterController {
    /// The controller.
    pub controller_id: NodeId,
}

/// The new replicas of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionReassignment {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The brokers with the replicas; `None` cancels the reassignment in progress.
    pub replicas: Option<Vec<NodeId>>,
    /// Whether the number of replicas may change.
    pub allow_replication_factor_change: bool,
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// The number of partitions; -1 for the default, or if there are assignments.
    pub partitions: i32,
    /// The replication factor; -1 for the default, or if there are assignments.
    pub replication_factor: i16,
    /// The replicas of each partition; empty to let the controller assign them.
    pub assignments: Vec<(i32, Vec<NodeId>)>,
    /// The configuration. Null values are invalid.
    pub configs: Vec<(String, Option<String>)>,
}

/// The result for one topic of [`ControllerCall::CreateTopics`].
#[derive(Debug, Clone, PartialEq)]
pub struct CreateTopicResult {
    /// The name.
    pub name: String,
    /// The created topic, or with `validate_only` the one that would be created.
    pub result: Result<CreatedTopic, ControllerError>,
}

/// A created topic.
#[derive(Debug, Clone, PartialEq)]
pub struct CreatedTopic {
    /// The new id.
    pub topic_id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor.
    pub replication_factor: i16,
    /// The configuration values that differ from the defaults of the broker.
    pub configs: ConfigMap,
}

/// A topic by name, or by id if there is no name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct TopicNameOrId {
    /// The name.
    pub name: Option<String>,
    /// The id; zero if the name is given.
    pub topic_id: TopicId,
}

/// The result for one topic of [`ControllerCall::DeleteTopics`].
#[derive(Debug, Clone, PartialEq)]
pub struct DeleteTopicResult {
    /// The topic, with both name and id if it was deleted.
    pub topic: TopicNameOrId,
    /// An error if the topic was not deleted.
    pub result: Result<(), ControllerError>,
}

/// A topic that gets more partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewPartitions {
    /// The topic.
    pub name: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of each new partition; `None` to let the controller assign them.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// An operation on a configuration value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigOp {
    /// Set the value.
    Set,
    /// Remove the value, so that the default applies.
    Delete,
    /// Append items to a list.
    Append,
    /// Remove items from a list.
    Subtract,
}

impl ConfigOp {
    /// Converts the number in Kafka's protocol.
    #[must_use]
    pub const fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Set),
            1 => Some(Self::Delete),
            2 => Some(Self::Append),
            3 => Some(Self::Subtract),
            _ => None,
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

/// A change of a configuration value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigChange {
    /// The name of the configuration.
    pub name: String,
    /// The number of a [`ConfigOp`].
    pub op: i8,
    /// The operand. Only deletions can have none.
    pub value: Option<String>,
}

/// The configuration changes of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceChanges {
    /// The number of a [`ResourceKind`](crate::configs::ResourceKind).
    pub kind: i8,
    /// The name of the resource.
    pub name: String,
    /// The changes.
    pub changes: Vec<ConfigChange>,
}

/// The new configuration of a resource, which replaces the previous one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceValues {
    /// The number of a [`ResourceKind`](crate::configs::ResourceKind).
    pub kind: i8,
    /// The name of the resource.
    pub name: String,
    /// The values by name. Null values are invalid.
    pub values: Vec<(String, Option<String>)>,
}

/// The result for one resource of a configuration call.
#[derive(Debug, Clone, PartialEq)]
pub struct AlterConfigResult {
    /// The number of a [`ResourceKind`](crate::configs::ResourceKind).
    pub kind: i8,
    /// The name of the resource.
    pub name: String,
    /// Either all changes of the resource are made, or none.
    pub result: Result<(), ControllerError>,
}

/// A block of consecutive producer ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: ProducerId,
    /// The number of ids.
    pub len: i32,
}

/// The registration of a broker.
#[derive(Debug, Clone, PartialEq)]
pub struct BrokerRegistration {
    /// `node.id`.
    pub broker_id: NodeId,
    /// A random id of the broker process.
    pub incarnation_id: Uuid,
    /// The listeners of the broker.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that the broker supports.
    pub features: Vec<FeatureRange>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The ids of its log directories.
    pub log_dirs: Vec<Uuid>,
    /// Partitions that are in another log directory than the metadata say, with the id of that
    /// directory.
    pub moved_partitions: Vec<(TopicPartition, Uuid)>,
}

/// Writes an implied feature to the log.
#[derive(Debug, Clone, PartialEq)]
pub struct StoreFeature {
    /// The name of the feature.
    pub name: &'static str,
}

/// A new finalized level of a feature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The name of the feature.
    pub name: String,
    /// The level; 0 disables the feature.
    pub level: i16,
    /// 1 is an upgrade, 2 a safe downgrade, 3 an unsafe downgrade.
    pub upgrade_type: i8,
}

/// The result of an election for one partition.
#[derive(Debug, Clone, PartialEq)]
pub struct ElectionResult {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// An error if no leader was elected.
    pub result: Result<(), ControllerError>,
}
