//! The table of the APIs that the listeners of a controller serve, and the handlers of those that brokers do not serve.
//!
//! Administrative requests have the same handlers as on a single node. Request quotas do not apply, because they would delay heartbeats.

mod brokers;
mod envelope;
mod partitions;
mod quorum;

use std::rc::Rc;

use millrace_formats::codec::{Reader, Wire};

use super::authorization::{self, Operation, Permission, Resource, ResourceType};
use super::{
    Broker, Outcome, RequestContext, RequestError, ResponseFuture, add_raft_voter,
    alter_client_quotas, alter_configs, alter_partition_reassignments,
    alter_user_scram_credentials, api_versions, create_acls, create_delegation_token,
    create_partitions, create_topics, decode_body, delete_acls, delete_topics, describe_acls,
    describe_configs, describe_delegation_token, describe_user_scram_credentials, elect_leaders,
    expire_delegation_token, incremental_alter_configs, list_partition_reassignments,
    remove_raft_voter, renew_delegation_token, respond, sasl_authenticate, sasl_handshake,
    unregister_broker, unregister_controller, update_features,
};
use crate::controller::QuorumController;
use crate::protocol::messages::{self, Request};
use crate::protocol::{ApiKey, ErrorCode};

macro_rules! served {
    ($($module:ident::$handler:ident $request:ident $([$($operation:ident $resource:ident),*])?,)*) => {
        /// The APIs that a controller serves, in the order of their keys.
        pub(crate) const SERVED: &[ApiKey] = &[$(messages::$request::API),*];

        /// The permissions that the handler of an API checks.
        pub(super) fn permissions(api: ApiKey) -> &'static [Permission] {
            $($(
                if api == messages::$request::API {
                    return &[$((Operation::$operation, ResourceType::$resource)),*];
                }
            )?)*
            super::permissions(api)
        }

        fn handle(
            broker: Rc<Broker>,
            context: RequestContext,
            reader: Reader,
        ) -> Result<ResponseFuture, RequestError> {
            let api = context.header.api;
            $(
                if api == messages::$request::API {
                    let request: messages::$request = decode_body(&context.header, reader)?;
                    return Ok(Box::pin(async move {
                        let response = $module::$handler(&broker, &context, request).await;
                        if context.peer.is_forwarded && needs_active_controller(&response) {
                            return Outcome::Close(RequestError::NotController);
                        }
                        respond::<messages::$request>(&broker, &context, response)
                    }));
                }
            )*
            Err(RequestError::UnsupportedApi(api))
        }
    };
}

// Handler, request type, and the permissions that the handler checks, unless they are those on a broker.
served! {
    quorum::fetch FetchRequest [ClusterAction Cluster],
    sasl_handshake::handle SaslHandshakeRequest,
    api_versions::handle ApiVersionsRequest,
    create_topics::handle CreateTopicsRequest,
    delete_topics::handle DeleteTopicsRequest,
    describe_acls::handle DescribeAclsRequest,
    create_acls::handle CreateAclsRequest,
    delete_acls::handle DeleteAclsRequest,
    describe_configs::handle DescribeConfigsRequest,
    alter_configs::handle AlterConfigsRequest,
    sasl_authenticate::handle SaslAuthenticateRequest,
    create_partitions::handle CreatePartitionsRequest,
    create_delegation_token::handle CreateDelegationTokenRequest,
    renew_delegation_token::handle RenewDelegationTokenRequest,
    expire_delegation_token::handle ExpireDelegationTokenRequest,
    describe_delegation_token::handle DescribeDelegationTokenRequest,
    elect_leaders::handle ElectLeadersRequest,
    incremental_alter_configs::handle IncrementalAlterConfigsRequest,
    alter_partition_reassignments::handle AlterPartitionReassignmentsRequest,
    list_partition_reassignments::handle ListPartitionReassignmentsRequest,
    alter_client_quotas::handle AlterClientQuotasRequest,
    describe_user_scram_credentials::handle DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials::handle AlterUserScramCredentialsRequest,
    quorum::vote VoteRequest [ClusterAction Cluster],
    quorum::begin_epoch BeginQuorumEpochRequest [ClusterAction Cluster],
    quorum::end_epoch EndQuorumEpochRequest [ClusterAction Cluster],
    quorum::describe DescribeQuorumRequest,
    partitions::alter AlterPartitionRequest [ClusterAction Cluster],
    update_features::handle UpdateFeaturesRequest,
    envelope::handle EnvelopeRequest [ClusterAction Cluster],
    quorum::fetch_snapshot FetchSnapshotRequest [ClusterAction Cluster],
    quorum::describe_controllers DescribeClusterRequest [ClusterAction Cluster, Alter Cluster, Describe Cluster],
    brokers::register BrokerRegistrationRequest [ClusterAction Cluster],
    brokers::heartbeat BrokerHeartbeatRequest [ClusterAction Cluster],
    unregister_broker::handle UnregisterBrokerRequest,
    brokers::allocate_producer_ids AllocateProducerIdsRequest [ClusterAction Cluster],
    partitions::assign_to_dirs AssignReplicasToDirsRequest [ClusterAction Cluster],
    add_raft_voter::handle AddRaftVoterRequest,
    remove_raft_voter::handle RemoveRaftVoterRequest,
    unregister_controller::handle UnregisterControllerRequest,
    quorum::exchange MillraceQuorumRequest [ClusterAction Cluster],
}

/// Starts to process a request that has arrived on a listener of the controller.
pub(super) fn dispatch(
    broker: Rc<Broker>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    controller(&broker).publish_image();
    let is_early = || !controller(&broker).quorum.status().is_loaded;
    if !permissions(context.header.api).is_empty()
        && broker.authorizer.as_ref().is_some_and(|it| !it.is_super_user(&context.peer))
        && is_early()
    {
        return Err(RequestError::AclsNotLoaded(context.peer.principal().to_string()));
    }
    start(broker, context, reader)
}

fn start(
    broker: Rc<Broker>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    if broker.authorizer.is_none() {
        return handle(broker, context, reader);
    }
    let response = handle(Rc::clone(&broker), context.clone(), reader.clone())?;
    Ok(authorization::audited(&broker, &context, &reader, response))
}

fn controller(broker: &Broker) -> &QuorumController {
    broker.controller.as_deref().expect("only the listeners of a controller use these handlers")
}

/// The controller, if the client may send the requests of brokers and controllers.
fn controller_for_nodes<'a>(
    broker: &'a Broker,
    context: &RequestContext,
) -> Result<&'a QuorumController, ErrorCode> {
    broker.authorize(context, Operation::ClusterAction, Resource::Cluster)?;
    Ok(controller(broker))
}

/// Whether a response says that another node has to process the request.
fn needs_active_controller(response: &impl Wire) -> bool {
    let codes = [ErrorCode::NotController.code(), ErrorCode::NotLeaderOrFollower.code()];
    let mut found = false;
    response.visit_error_codes(false, &mut |code| found |= codes.contains(&code));
    found
}
