//! The APIs of each kind of listener, with their handlers and permissions. An API that lacks either does not compile.
//!
//! A row has the handler, the request type, and the permissions that the handler checks. They are those of Kafka. If an operation on the
//! cluster can replace one on every topic or group, both are listed. A handler that returns records takes `memory` for them.

use std::rc::Rc;

use millrace_formats::codec::{Reader, Wire};

use super::authorization::{Operation, Permission, ResourceType};
use super::{
    Broker, ControllerContext, NodeContext, Outcome, RequestContext, RequestError, ResponseFuture,
    Service, consumer_memory, decode_body, mirrors, on_controller, respond,
};
use crate::protocol::messages::Request;
use crate::protocol::{ApiKey, ErrorCode};

type Table = &'static [(ApiKey, &'static [Permission])];

/// The types into which requests are decoded.
mod requests {
    pub(super) use crate::api::transactions::marker_request::TimedMarkersRequest;
    pub(super) use crate::protocol::messages::*;
}

/// Defines a table, and a function that starts its handlers. `$others` gets the requests of all other APIs.
macro_rules! table {
    (
        $table:ident in $parent:ident, fn $start:ident($node:ty), $respond:ident, else $others:expr;
        $($module:ident::$handler:ident $request:ident [$($operation:ident $resource:ident),*] $($memory:ident)?,)*
    ) => {
        const $table: Table = &[$((requests::$request::API, &[$((Operation::$operation, ResourceType::$resource)),*])),*];

        pub(super) fn $start(node: $node, context: RequestContext, reader: Reader) -> Result<ResponseFuture, RequestError> {
            let api = context.header.api;
            $(
                if api == requests::$request::API {
                    let request: requests::$request = decode_body(&context.header, reader)?;
                    return Ok(Box::pin(async move {
                        $(let mut $memory = consumer_memory(&node, &context);)?
                        let response = $parent::$module::$handler(&node, &context, request $(, &mut $memory)?).await;
                        $respond::<requests::$request>(&node, &context, response)$(.holding($memory))?
                    }));
                }
            )*
            $others(node, context, reader)
        }
    };
}

/// `dispatch` starts these itself.
const RECORDS: Table = {
    use {Operation::*, ResourceType::*};
    &[
        (ApiKey::Produce, &[(Write, Topic), (Write, TransactionalId)]),
        (ApiKey::Fetch, &[(Read, Topic), (ClusterAction, Cluster)]),
    ]
};

table! {
    BROKER in super, fn start_on_broker(Rc<Broker>), respond,
        else |broker, context, reader| start_common(Service::Broker(broker), context, reader);
    list_offsets::handle ListOffsetsRequest [Describe Topic],
    metadata::handle MetadataRequest [Describe Topic, Create Topic, Create Cluster, Describe Cluster],
    offset_commit::handle OffsetCommitRequest [Read Group, Read Topic],
    offset_fetch::handle OffsetFetchRequest [Describe Group, Describe Topic],
    find_coordinator::handle FindCoordinatorRequest [Describe Group, Describe TransactionalId, ClusterAction Cluster],
    join_group::handle JoinGroupRequest [Read Group],
    heartbeat::handle HeartbeatRequest [Read Group],
    leave_group::handle LeaveGroupRequest [Read Group],
    sync_group::handle SyncGroupRequest [Read Group],
    describe_groups::handle DescribeGroupsRequest [Describe Group],
    list_groups::handle ListGroupsRequest [Describe Group, Describe Cluster],
    delete_records::handle DeleteRecordsRequest [Delete Topic],
    init_producer_id::handle InitProducerIdRequest
        [IdempotentWrite Cluster, Write Topic, Write TransactionalId],
    offset_for_leader_epoch::handle OffsetForLeaderEpochRequest [Describe Topic, ClusterAction Cluster],
    add_partitions_to_txn::handle AddPartitionsToTxnRequest
        [Write TransactionalId, Write Topic, ClusterAction Cluster],
    add_offsets_to_txn::handle AddOffsetsToTxnRequest [Write TransactionalId, Read Group],
    end_txn::handle EndTxnRequest [Write TransactionalId],
    write_txn_markers::handle TimedMarkersRequest [Alter Cluster, ClusterAction Cluster],
    txn_offset_commit::handle TxnOffsetCommitRequest [Write TransactionalId, Read Group, Read Topic],
    alter_replica_log_dirs::handle AlterReplicaLogDirsRequest [Alter Cluster],
    describe_log_dirs::handle DescribeLogDirsRequest [Describe Cluster],
    delete_groups::handle DeleteGroupsRequest [Delete Group],
    offset_delete::handle OffsetDeleteRequest [Delete Group, Read Topic],
    describe_client_quotas::handle DescribeClientQuotasRequest [DescribeConfigs Cluster],
    describe_quorum::handle DescribeQuorumRequest [Describe Cluster],
    describe_cluster::handle DescribeClusterRequest [Describe Cluster],
    describe_producers::handle DescribeProducersRequest [Read Topic],
    describe_transactions::handle DescribeTransactionsRequest [Describe TransactionalId, Describe Topic],
    list_transactions::handle ListTransactionsRequest [Describe TransactionalId],
    consumer_group_heartbeat::handle ConsumerGroupHeartbeatRequest [Read Group, Describe Topic],
    consumer_group_describe::handle ConsumerGroupDescribeRequest [Describe Group, Describe Topic],
    list_config_resources::handle ListConfigResourcesRequest [DescribeConfigs Cluster],
    describe_topic_partitions::handle DescribeTopicPartitionsRequest [Describe Topic],
    share_group_heartbeat::handle ShareGroupHeartbeatRequest [Read Group, Describe Topic],
    share_group_describe::handle ShareGroupDescribeRequest [Describe Group, Describe Topic],
    share_fetch::handle ShareFetchRequest [Read Group, Read Topic] memory,
    share_acknowledge::handle ShareAcknowledgeRequest [Read Group, Read Topic],
    initialize_share_group_state::handle InitializeShareGroupStateRequest [ClusterAction Cluster],
    read_share_group_state::handle ReadShareGroupStateRequest [ClusterAction Cluster],
    write_share_group_state::handle WriteShareGroupStateRequest [ClusterAction Cluster],
    delete_share_group_state::handle DeleteShareGroupStateRequest [ClusterAction Cluster],
    read_share_group_state_summary::handle ReadShareGroupStateSummaryRequest [ClusterAction Cluster],
    streams_group_heartbeat::handle StreamsGroupHeartbeatRequest
        [Read Group, Describe Topic, Create Topic, Create Cluster],
    streams_group_describe::handle StreamsGroupDescribeRequest [Describe Group, Describe Topic],
    describe_share_group_offsets::handle DescribeShareGroupOffsetsRequest [Describe Group, Describe Topic],
    alter_share_group_offsets::handle AlterShareGroupOffsetsRequest [Read Group, Read Topic],
    delete_share_group_offsets::handle DeleteShareGroupOffsetsRequest [Delete Group, Read Topic],
}

// ApiVersions lists these only for millrace's own programs.
table! {
    UNLISTED in mirrors, fn start_unlisted(Rc<Broker>), respond, else start_on_broker;
    handler::handle MillraceMirrorRequest [Describe Cluster, Alter Cluster],
}

table! {
    CONTROLLER in on_controller, fn start_on_controller(Rc<ControllerContext>), respond_if_active,
        else |node, context, reader| start_common(Service::Controller(node), context, reader);
    quorum::fetch FetchRequest [ClusterAction Cluster],
    quorum::vote VoteRequest [ClusterAction Cluster],
    quorum::begin_epoch BeginQuorumEpochRequest [ClusterAction Cluster],
    quorum::end_epoch EndQuorumEpochRequest [ClusterAction Cluster],
    quorum::describe DescribeQuorumRequest [Describe Cluster],
    partitions::alter AlterPartitionRequest [ClusterAction Cluster],
    envelope::handle EnvelopeRequest [ClusterAction Cluster],
    quorum::fetch_snapshot FetchSnapshotRequest [ClusterAction Cluster],
    quorum::describe_controllers DescribeClusterRequest [ClusterAction Cluster, Alter Cluster, Describe Cluster],
    brokers::register BrokerRegistrationRequest [ClusterAction Cluster],
    brokers::heartbeat BrokerHeartbeatRequest [ClusterAction Cluster],
    brokers::allocate_producer_ids AllocateProducerIdsRequest [ClusterAction Cluster],
    partitions::assign_to_dirs AssignReplicasToDirsRequest [ClusterAction Cluster],
    quorum::exchange MillraceQuorumRequest [ClusterAction Cluster],
    mirrors::decide MillraceMirrorRequest [ClusterAction Cluster],
}

// Brokers and controllers both serve these.
table! {
    COMMON in super, fn start_common(Service), respond_if_active,
        else |_, context: RequestContext, _| Err(RequestError::UnsupportedApi(context.header.api));
    sasl_handshake::handle SaslHandshakeRequest [],
    api_versions::handle ApiVersionsRequest [],
    create_topics::handle CreateTopicsRequest [Create Topic, Create Cluster, DescribeConfigs Topic],
    delete_topics::handle DeleteTopicsRequest [Delete Topic, Delete Cluster, Describe Topic],
    describe_acls::handle DescribeAclsRequest [Describe Cluster],
    create_acls::handle CreateAclsRequest [Alter Cluster],
    delete_acls::handle DeleteAclsRequest [Alter Cluster],
    describe_configs::handle DescribeConfigsRequest
        [DescribeConfigs Cluster, DescribeConfigs Group, DescribeConfigs Topic, Describe Cluster],
    alter_configs::handle AlterConfigsRequest
        [AlterConfigs Cluster, AlterConfigs Group, AlterConfigs Topic, Create Cluster, Create Topic, Write Topic],
    sasl_authenticate::handle SaslAuthenticateRequest [],
    create_partitions::handle CreatePartitionsRequest [Alter Topic],
    delegation_tokens::create CreateDelegationTokenRequest [CreateTokens User],
    delegation_tokens::renew RenewDelegationTokenRequest [],
    delegation_tokens::expire ExpireDelegationTokenRequest [],
    delegation_tokens::describe DescribeDelegationTokenRequest [Describe DelegationToken, DescribeTokens User],
    elect_leaders::handle ElectLeadersRequest [Alter Cluster],
    incremental_alter_configs::handle IncrementalAlterConfigsRequest
        [AlterConfigs Cluster, AlterConfigs Group, AlterConfigs Topic, Create Cluster, Create Topic, Write Topic],
    alter_partition_reassignments::handle AlterPartitionReassignmentsRequest [Alter Cluster],
    list_partition_reassignments::handle ListPartitionReassignmentsRequest [Describe Cluster],
    alter_client_quotas::handle AlterClientQuotasRequest [AlterConfigs Cluster],
    describe_user_scram_credentials::handle DescribeUserScramCredentialsRequest [Describe Cluster],
    alter_user_scram_credentials::handle AlterUserScramCredentialsRequest [Alter Cluster],
    update_features::handle UpdateFeaturesRequest [Alter Cluster],
    unregister_broker::handle UnregisterBrokerRequest [Alter Cluster],
    raft_voters::add AddRaftVoterRequest [Alter Cluster],
    raft_voters::remove RemoveRaftVoterRequest [Alter Cluster],
    unregister_controller::handle UnregisterControllerRequest [Alter Cluster],
}

/// The APIs that the broker serves, in the order of their keys.
pub const SERVED: &[ApiKey] =
    &sorted_keys::<{ RECORDS.len() + BROKER.len() + COMMON.len() }>(&[RECORDS, BROKER, COMMON]);

/// The same for a controller.
pub(crate) const SERVED_BY_CONTROLLER: &[ApiKey] =
    &sorted_keys::<{ CONTROLLER.len() + COMMON.len() }>(&[CONTROLLER, COMMON]);

const fn sorted_keys<const N: usize>(mut tables: &[Table]) -> [ApiKey; N] {
    let (mut keys, mut count) = ([ApiKey::Produce; N], 0);
    while let &[mut rows, ref other_tables @ ..] = tables {
        while let [(api, _), other_rows @ ..] = rows {
            let mut at = count;
            while at > 0 && keys[at - 1].code() > api.code() {
                keys[at] = keys[at - 1];
                at -= 1;
            }
            keys[at] = *api;
            (rows, count) = (other_rows, count + 1);
        }
        tables = other_tables;
    }
    keys
}

/// The permissions that a broker's handler of an API checks.
#[must_use]
pub fn permissions(api: ApiKey) -> &'static [Permission] {
    if api == ApiKey::MillraceConsole {
        return &[
            (Operation::ClusterAction, ResourceType::Cluster),
            (Operation::Alter, ResourceType::Cluster),
        ];
    }
    RECORDS
        .iter()
        .chain(BROKER)
        .chain(COMMON)
        .chain(UNLISTED)
        .find(|row| row.0 == api)
        .map_or(&[], |row| row.1)
}

impl NodeContext {
    /// The permissions that this thread's handler of an API checks.
    pub(super) fn permissions(&self, api: ApiKey) -> &'static [Permission] {
        let own = self.metadata_owner.own_quorum().and(CONTROLLER.iter().find(|row| row.0 == api));
        own.map_or_else(|| permissions(api), |row| row.1)
    }
}

/// Like [`respond`], but a broker that has forwarded the request learns from the envelope if it has to ask another controller.
fn respond_if_active<R: Request>(
    node: &NodeContext,
    context: &RequestContext,
    response: R::Response,
) -> Outcome {
    if context.peer.is_forwarded && needs_active_controller(&response) {
        return Outcome::Close(RequestError::NotController);
    }
    respond::<R>(node, context, response)
}

/// Whether a response says that another node has to process the request.
fn needs_active_controller(response: &impl Wire) -> bool {
    let codes = [ErrorCode::NotController.code(), ErrorCode::NotLeaderOrFollower.code()];
    let mut found = false;
    response.visit_error_codes(false, &mut |code| found |= codes.contains(&code));
    found
}
