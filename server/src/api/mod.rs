//! Request handlers: one file per API, and the table of the APIs that the broker serves.
//!
//! A handler is a function `handle(&Broker, &RequestContext, Request) -> Response` in the file of its API.
//! The table in this file lists all APIs that ApiVersions advertises, with the permissions that each of them
//! needs: an API without a handler or without permissions does not compile. The listeners of a controller have their own table, in `on_controller`.
//!
//! Produce and Fetch are dispatched separately. Produce sends its batches to the shards before the next
//! request of the connection is read, so that pipelined requests keep their order. Transactional batches, and those after them,
//! wait in a queue of the connection.

pub(crate) mod activity;
mod api_error;
pub mod authorization;
mod auto_create;
mod before_quorum;
pub mod context;
mod cordons;
mod epoch_groups;
mod grouping;
pub(crate) mod leader;
pub(crate) mod node_logins;
pub(crate) mod on_controller;
mod other_shards;
mod peer;
mod quotas;
pub(crate) mod relay;
mod sasl;
mod share;
#[cfg(test)]
pub mod simulated_broker;
mod stage;
mod transactions;
pub(crate) mod trends;

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod conditions;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod controller_logins;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod expire_delegation_token;
mod fetch;
mod find_coordinator;
mod forwarding;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod loggers;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod read_share_group_state;
mod read_share_group_state_summary;
mod remove_raft_voter;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod write_share_group_state;
mod write_txn_markers;

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use authorization::{Operation, Permission, ResourceType};
pub(crate) use auto_create::create_for_broker;
use bytes::Bytes;
pub use context::{Broker, RequestContext};
pub use describe_log_dirs::disk_space;
use millrace_formats::codec::{DecodeError, EncodeError, Frame, Message, Reader, Wire};
use millrace_formats::types::Nanos;
pub use other_shards::serve_other_shards;
pub(crate) use other_shards::{on_shard, tell_shard};
pub use peer::{Peer, Principal};
pub use quotas::Rate;
use quotas::RequestTimer;
pub(crate) use sasl::learn_own_password;
use stage::Stage;
pub use transactions::marker_delivery::deliver_markers;

use crate::fetch_sessions::is_follower;
use crate::log_levels::REQUESTS;
use crate::memory_budget::Reservation;
use crate::metrics::Metrics;
use crate::protocol::frame::response_frame;
use crate::protocol::messages::{self, FetchRequest, ProduceRequest, Request};
use crate::protocol::{ApiKey, HeaderError, RequestHeader};
use crate::stages::{FetchTrace, ProduceTrace};

/// The result of a request.
#[derive(Debug)]
pub enum Outcome {
    /// The response to any request but Produce and Fetch, or an error response to those.
    Response(Frame),
    /// The response to a Produce request whose batches are durable.
    Produced(Frame, ProduceTrace),
    /// The response to a Fetch request. The reservation covers its records until they have been sent.
    Fetched(Frame, FetchTrace, Reservation),
    /// The same for a ShareFetch request.
    Acquired(Frame, Reservation),
    /// The client does not expect a response: Produce with `acks=0`.
    NoResponse,
    /// The connection must be closed.
    Close(RequestError),
}

impl Outcome {
    fn holding(self, memory: Reservation) -> Self {
        match self {
            Self::Response(frame) => Self::Acquired(frame, memory),
            other => other,
        }
    }
}

/// A request in progress. Requests advance only while they are polled, except that the batches of a Produce
/// request have already been sent to their shards.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Outcome>>>;

/// An error that the protocol cannot express in a response, so that the connection must be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The header is malformed, or names an unknown API or version.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The broker does not support this API.
    #[error("unsupported API {0}")]
    UnsupportedApi(ApiKey),
    /// The request body cannot be decoded.
    #[error("malformed {api} request, version {version}: {cause}")]
    MalformedBody {
        /// The API key of the request.
        api: ApiKey,
        /// The version of the request.
        version: i16,
        /// Why decoding failed.
        cause: DecodeError,
    },
    /// The response cannot be encoded, which is a bug in the broker.
    #[error("cannot encode the response to {api}, version {version}: {cause}")]
    UnencodableResponse {
        /// The API key of the request.
        api: ApiKey,
        /// The version of the request.
        version: i16,
        /// Why encoding failed.
        cause: EncodeError,
    },
    /// The stage of the connection does not allow this API.
    #[error(
        "unexpected {0} request before the SASL authentication is complete (check security.protocol in the client)"
    )]
    Unauthenticated(ApiKey),
    /// The client has not authenticated. The text is the cause.
    #[error("authentication failed: {0}")]
    AuthenticationFailed(String),
    /// The client with this principal has not authenticated again in time.
    #[error(
        "the SASL session of {0} has expired (connections.max.reauth.ms, or the lifetime of its token)"
    )]
    SessionExpired(String),
    /// The broker serves no client at present.
    #[error("the cluster has ACLs, but this broker has no authorizer")]
    Suspended,
    /// The client should try again, because a denial would make a broker give up.
    #[error(
        "the controller has not loaded the ACLs yet, and serves only super.users until then: {0} has to wait"
    )]
    AclsNotLoaded(String),
    /// The client has logged in with a password that the controller cannot confirm yet.
    #[error(
        "the controller has not caught up with its quorum, so its SCRAM users may be outdated: {0} has to wait"
    )]
    UsersNotLoaded(String),
    /// The same, and the cluster has turned out to have other credentials.
    #[error(
        "{0} logged in before the controller had the cluster's credentials, and has to log in again"
    )]
    OutdatedLogin(String),
    /// A forwarded request has reached a controller that is not the active one. Its envelope reports that.
    #[error("this is not the active controller")]
    NotController,
    /// A Produce request with `acks=0` failed. Closing the connection is the only way to report it.
    #[error("a Produce request with acks=0 failed: {0}")]
    UnacknowledgedProduce(String),
}

macro_rules! served {
    (
        { $($own_dispatch:ident [$($own_operation:ident $own_resource:ident),*],)* }
        $($module:ident $request:ident [$($operation:ident $resource:ident),*] $($memory:ident)?,)*
    ) => {
        /// The APIs that the broker serves, in the order of their keys.
        pub const SERVED: &[ApiKey] =
            &[$(ApiKey::$own_dispatch,)* $(requests::$request::API),*];

        const PERMISSIONS: &[&[Permission]] = &[
            $(&[$((Operation::$own_operation, ResourceType::$own_resource)),*],)*
            $(&[$((Operation::$operation, ResourceType::$resource)),*],)*
        ];

        fn handle(
            broker: Rc<Broker>,
            context: RequestContext,
            reader: Reader,
        ) -> Result<ResponseFuture, RequestError> {
            let api = context.header.api;
            $(
                if api == requests::$request::API {
                    let request: requests::$request = decode_body(&context.header, reader)?;
                    return Ok(Box::pin(async move {
                        $(let mut $memory = consumer_memory(&broker, &context);)?
                        let response = $module::handle(&broker, &context, request $(, &mut $memory)?).await;
                        respond::<requests::$request>(&broker, &context, response)$(.holding($memory))?
                    }));
                }
            )*
            Err(RequestError::UnsupportedApi(api))
        }
    };
}

/// The types into which requests are decoded.
mod requests {
    pub(super) use super::messages::*;
    pub(super) use super::transactions::marker_request::TimedMarkersRequest;
}

// Handler module, request type, and the permissions that the handler checks. They are those of Kafka. If an
// operation on the cluster can replace one on every topic or group, both are listed. A handler that returns records takes `memory` for them.
served! {
    {
        Produce [Write Topic, Write TransactionalId],
        Fetch [Read Topic, ClusterAction Cluster],
    }
    list_offsets ListOffsetsRequest [Describe Topic],
    metadata MetadataRequest [Describe Topic, Create Topic, Create Cluster, Describe Cluster],
    offset_commit OffsetCommitRequest [Read Group, Read Topic],
    offset_fetch OffsetFetchRequest [Describe Group, Describe Topic],
    find_coordinator FindCoordinatorRequest [Describe Group, Describe TransactionalId, ClusterAction Cluster],
    join_group JoinGroupRequest [Read Group],
    heartbeat HeartbeatRequest [Read Group],
    leave_group LeaveGroupRequest [Read Group],
    sync_group SyncGroupRequest [Read Group],
    describe_groups DescribeGroupsRequest [Describe Group],
    list_groups ListGroupsRequest [Describe Group, Describe Cluster],
    sasl_handshake SaslHandshakeRequest [],
    api_versions ApiVersionsRequest [],
    create_topics CreateTopicsRequest [Create Topic, Create Cluster, DescribeConfigs Topic],
    delete_topics DeleteTopicsRequest [Delete Topic, Delete Cluster, Describe Topic],
    delete_records DeleteRecordsRequest [Delete Topic],
    init_producer_id InitProducerIdRequest
        [IdempotentWrite Cluster, Write Topic, Write TransactionalId],
    offset_for_leader_epoch OffsetForLeaderEpochRequest [Describe Topic, ClusterAction Cluster],
    add_partitions_to_txn AddPartitionsToTxnRequest
        [Write TransactionalId, Write Topic, ClusterAction Cluster],
    add_offsets_to_txn AddOffsetsToTxnRequest [Write TransactionalId, Read Group],
    end_txn EndTxnRequest [Write TransactionalId],
    write_txn_markers TimedMarkersRequest [Alter Cluster, ClusterAction Cluster],
    txn_offset_commit TxnOffsetCommitRequest [Write TransactionalId, Read Group, Read Topic],
    describe_acls DescribeAclsRequest [Describe Cluster],
    create_acls CreateAclsRequest [Alter Cluster],
    delete_acls DeleteAclsRequest [Alter Cluster],
    describe_configs DescribeConfigsRequest
        [DescribeConfigs Cluster, DescribeConfigs Group, DescribeConfigs Topic, Describe Cluster],
    alter_configs AlterConfigsRequest
        [AlterConfigs Cluster, AlterConfigs Group, AlterConfigs Topic, Create Cluster, Create Topic, Write Topic],
    alter_replica_log_dirs AlterReplicaLogDirsRequest [Alter Cluster],
    describe_log_dirs DescribeLogDirsRequest [Describe Cluster],
    sasl_authenticate SaslAuthenticateRequest [],
    create_partitions CreatePartitionsRequest [Alter Topic],
    create_delegation_token CreateDelegationTokenRequest [],
    renew_delegation_token RenewDelegationTokenRequest [],
    expire_delegation_token ExpireDelegationTokenRequest [],
    describe_delegation_token DescribeDelegationTokenRequest [],
    delete_groups DeleteGroupsRequest [Delete Group],
    elect_leaders ElectLeadersRequest [Alter Cluster],
    incremental_alter_configs IncrementalAlterConfigsRequest
        [AlterConfigs Cluster, AlterConfigs Group, AlterConfigs Topic, Create Cluster, Create Topic, Write Topic],
    alter_partition_reassignments AlterPartitionReassignmentsRequest [Alter Cluster],
    list_partition_reassignments ListPartitionReassignmentsRequest [Describe Cluster],
    offset_delete OffsetDeleteRequest [Delete Group, Read Topic],
    describe_client_quotas DescribeClientQuotasRequest [DescribeConfigs Cluster],
    alter_client_quotas AlterClientQuotasRequest [AlterConfigs Cluster],
    describe_user_scram_credentials DescribeUserScramCredentialsRequest [Describe Cluster],
    alter_user_scram_credentials AlterUserScramCredentialsRequest [Alter Cluster],
    describe_quorum DescribeQuorumRequest [Describe Cluster],
    update_features UpdateFeaturesRequest [Alter Cluster],
    describe_cluster DescribeClusterRequest [Describe Cluster],
    describe_producers DescribeProducersRequest [Read Topic],
    unregister_broker UnregisterBrokerRequest [Alter Cluster],
    describe_transactions DescribeTransactionsRequest [Describe TransactionalId, Describe Topic],
    list_transactions ListTransactionsRequest [Describe TransactionalId],
    consumer_group_heartbeat ConsumerGroupHeartbeatRequest [Read Group, Describe Topic],
    consumer_group_describe ConsumerGroupDescribeRequest [Describe Group, Describe Topic],
    list_config_resources ListConfigResourcesRequest [DescribeConfigs Cluster],
    describe_topic_partitions DescribeTopicPartitionsRequest [Describe Topic],
    share_group_heartbeat ShareGroupHeartbeatRequest [Read Group, Describe Topic],
    share_group_describe ShareGroupDescribeRequest [Describe Group, Describe Topic],
    share_fetch ShareFetchRequest [Read Group, Read Topic] memory,
    share_acknowledge ShareAcknowledgeRequest [Read Group, Read Topic],
    add_raft_voter AddRaftVoterRequest [Alter Cluster],
    remove_raft_voter RemoveRaftVoterRequest [Alter Cluster],
    initialize_share_group_state InitializeShareGroupStateRequest [ClusterAction Cluster],
    read_share_group_state ReadShareGroupStateRequest [ClusterAction Cluster],
    write_share_group_state WriteShareGroupStateRequest [ClusterAction Cluster],
    delete_share_group_state DeleteShareGroupStateRequest [ClusterAction Cluster],
    read_share_group_state_summary ReadShareGroupStateSummaryRequest [ClusterAction Cluster],
    streams_group_heartbeat StreamsGroupHeartbeatRequest
        [Read Group, Describe Topic, Create Topic, Create Cluster],
    streams_group_describe StreamsGroupDescribeRequest [Describe Group, Describe Topic],
    describe_share_group_offsets DescribeShareGroupOffsetsRequest [Describe Group, Describe Topic],
    alter_share_group_offsets AlterShareGroupOffsetsRequest [Read Group, Read Topic],
    delete_share_group_offsets DeleteShareGroupOffsetsRequest [Delete Group, Read Topic],
    unregister_controller UnregisterControllerRequest [Alter Cluster],
}

/// The permissions that the handler of an API checks.
#[must_use]
pub fn permissions(api: ApiKey) -> &'static [Permission] {
    if api == ApiKey::MillraceConsole {
        return &[
            (Operation::ClusterAction, ResourceType::Cluster),
            (Operation::Alter, ResourceType::Cluster),
        ];
    }
    let index = SERVED.iter().position(|served| *served == api);
    index.and_then(|index| PERMISSIONS.get(index)).copied().unwrap_or_default()
}

/// Whether the request in this frame can start before earlier requests of the connection have completed.
/// This is true for Produce only, and only behind other Produce requests.
#[must_use]
pub fn is_pipelined(frame: &[u8]) -> bool {
    frame.starts_with(&ApiKey::Produce.code().to_be_bytes())
}

/// Starts to process a request whose last byte arrived at `received`. When this returns, the batches of a
/// Produce request have been sent to their shards, or have their place in the connection's queue.
///
/// # Errors
/// [`RequestError`] if the connection must be closed.
pub fn dispatch(
    broker: &Rc<Broker>,
    peer: &Rc<Peer>,
    frame: Bytes,
    received: Nanos,
) -> Result<ResponseFuture, RequestError> {
    if broker.client.signals().suspension.is_active() {
        return Err(RequestError::Suspended);
    }
    if peer.stage.get() == Stage::RawTokens {
        return Ok(sasl::answer_raw(Rc::clone(broker), Rc::clone(peer), frame));
    }
    let bytes = frame.len();
    let mut reader = Reader::new(frame);
    let header = match RequestHeader::get(&mut reader) {
        Ok(header) => header,
        Err(HeaderError::UnknownApiVersions { correlation_id, .. }) => {
            sasl::admit(broker, peer, ApiKey::ApiVersions)?;
            broker.metrics.count_request(ApiKey::ApiVersions, broker.client.stats());
            return api_versions::unsupported_version(correlation_id);
        }
        Err(error) => return Err(error.into()),
    };
    if peer.stage.get() == Stage::Tokens && !Stage::Tokens.allows(header.api) {
        return Ok(sasl::interrupt(Rc::clone(broker), Rc::clone(peer), header));
    }
    sasl::admit(broker, peer, header.api)?;
    if let Some(join_request) = &broker.join_request {
        let context = RequestContext { header, peer: Rc::clone(peer) };
        return before_quorum::dispatch(broker, join_request, context, reader);
    }
    if header.api == ApiKey::MillraceConsole {
        let context = RequestContext { header, peer: Rc::clone(peer) };
        return relay::start(Rc::clone(broker), context, reader);
    }
    broker.metrics.count_request(header.api, broker.client.stats());
    let context = RequestContext { header, peer: Rc::clone(peer) };
    tracing::debug!(target: REQUESTS, api = %context.header.api, version = context.version(), bytes, client = %context, "request");
    let broker = Rc::clone(broker);
    match context.header.api {
        _ if broker.controller.is_some() => on_controller::dispatch(broker, context, reader),
        ApiKey::Produce => produce(&broker, context, reader, FrameInfo { received, bytes }),
        ApiKey::Fetch => fetch(broker, context, reader, received),
        _ if broker.authorizer.is_some() => {
            let response = forward_or_handle(Rc::clone(&broker), context.clone(), reader.clone())?;
            Ok(authorization::audited(&broker, &context, &reader, response))
        }
        _ => forward_or_handle(broker, context, reader),
    }
}

fn forward_or_handle(
    broker: Rc<Broker>,
    context: RequestContext,
    reader: Reader,
) -> Result<ResponseFuture, RequestError> {
    let timer = RequestTimer::start(&broker, &context, false);
    let forwarded = forwarding::start(&broker, &context, &reader);
    let handled = forwarded.unwrap_or_else(|| match context.header.api {
        ApiKey::StreamsGroupHeartbeat => handle(Rc::clone(&broker), context.clone(), reader)
            .or_else(|error| streams_group_heartbeat::refuse_huge(broker, context, error)),
        _ => handle(broker, context, reader),
    });
    Ok(timer.measure(handled?))
}

struct FrameInfo {
    received: Nanos,
    bytes: usize,
}

fn produce(
    broker: &Rc<Broker>,
    mut context: RequestContext,
    reader: Reader,
    frame: FrameInfo,
) -> Result<ResponseFuture, RequestError> {
    // Once the records are appended, nothing refers to the frame, and the next one can use its memory while that is in the cache.
    context.header.client_id = context.header.client_id.map(|id| id.detached());
    let request: ProduceRequest = decode_body(&context.header, reader)?;
    let timer = RequestTimer::start(broker, &context, request.acks == 0);
    broker.record_produced(&context, frame.bytes);
    let throttle_time_ms = context.peer.throttle.take_ms();
    let response = produce::start(broker, &context, request);
    let broker = Rc::clone(broker);
    Ok(timer.measure(Box::pin(async move {
        let produce::ProduceResult { mut response, times, partitions } = match response.await {
            Ok(Some(result)) => result,
            Ok(None) => return Outcome::NoResponse,
            Err(error) => return Outcome::Close(error),
        };
        response.throttle_time_ms = throttle_time_ms;
        match (
            encode_response::<ProduceRequest>(&broker.metrics, &context.header, &response),
            times,
        ) {
            (Outcome::Response(response), Some(times)) => {
                let FrameInfo { received, bytes } = frame;
                let RequestHeader { correlation_id, client_id, .. } = context.header;
                let topic = context.peer.activity.take_main_topic();
                let trace = ProduceTrace {
                    received,
                    times,
                    correlation_id,
                    client_id,
                    bytes,
                    partitions,
                    topic,
                };
                Outcome::Produced(response, trace)
            }
            (outcome, _) => outcome,
        }
    })))
}

fn fetch(
    broker: Rc<Broker>,
    context: RequestContext,
    reader: Reader,
    received: Nanos,
) -> Result<ResponseFuture, RequestError> {
    let request: FetchRequest = decode_body(&context.header, reader)?;
    let timer = RequestTimer::start(&broker, &context, is_follower(&request));
    Ok(timer.measure(Box::pin(async move {
        let mut memory = match is_follower(&request) {
            true => broker.response_memory.followers().reservation(),
            false => consumer_memory(&broker, &context),
        };
        let (mut response, times) = fetch::handle(&broker, &context, request, &mut memory).await;
        response.throttle_time_ms = context.peer.throttle.take_ms();
        match (encode_response::<FetchRequest>(&broker.metrics, &context.header, &response), times)
        {
            (Outcome::Response(response), Some(times)) => {
                let topic = context.peer.activity.take_main_topic();
                Outcome::Fetched(response, FetchTrace { received, times, topic }, memory)
            }
            (outcome, _) => outcome,
        }
    })))
}

/// An empty reservation for the records of a consumer.
fn consumer_memory(broker: &Broker, context: &RequestContext) -> Reservation {
    match context.peer.is_reading.get() {
        true => broker.response_memory.active_readers().reservation(),
        false => broker.response_memory.unproven_readers().reservation(),
    }
}

/// Decodes a request body. Like Kafka, it ignores bytes that follow the body.
fn decode_body<M: Message>(header: &RequestHeader, mut reader: Reader) -> Result<M, RequestError> {
    let malformed =
        |cause| RequestError::MalformedBody { api: header.api, version: header.version, cause };
    M::decode(header.version, &mut reader).map_err(malformed)
}

/// Puts the size prefix before bytes that are already encoded.
fn sized_frame(data: Bytes) -> Frame {
    let size = i32::try_from(data.len()).unwrap_or(i32::MAX).to_be_bytes();
    let len = size.len() + data.len();
    let parts = [Bytes::copy_from_slice(&size), data];
    Frame { parts: parts.into_iter().filter(|part| !part.is_empty()).collect(), len }
}

fn count_errors(metrics: &Metrics, api: ApiKey, response: &impl Wire) {
    response.visit_error_codes(false, &mut |code| metrics.count_error(api, code));
}

/// Encodes the response to a request that is not pipelined, with its throttle time.
fn respond<R: Request>(
    broker: &Broker,
    context: &RequestContext,
    mut response: R::Response,
) -> Outcome {
    let ms = context.peer.throttle.take_ms();
    if let Some(field) = R::throttle_time_ms(&mut response) {
        *field = ms.max(*field);
    }
    encode_response::<R>(&broker.metrics, &context.header, &response)
}

fn encode_response<R: Request>(
    metrics: &Metrics,
    header: &RequestHeader,
    response: &R::Response,
) -> Outcome {
    count_errors(metrics, header.api, response);
    match response_frame(header, response) {
        Ok(frame) => Outcome::Response(frame),
        Err(cause) => Outcome::Close(RequestError::UnencodableResponse {
            api: header.api,
            version: header.version,
            cause,
        }),
    }
}
