//! Request handlers: one file per API, or per family of small ones.
//!
//! A handler is a function `handle(&Broker, &RequestContext, Request) -> Response` in the file of its API, with a row in `tables`.
//! If controllers serve the API too, it takes only the [`NodeContext`]. The handlers in `on_controller` take a [`ControllerContext`].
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
mod metadata_owner;
pub(crate) mod mirrors;
pub(crate) mod node_logins;
mod on_controller;
mod other_shards;
mod peer;
mod quotas;
pub(crate) mod relay;
mod sasl;
mod service;
mod share;
#[cfg(test)]
pub mod simulated_broker;
mod stage;
mod tables;
mod transactions;
pub(crate) mod trends;

mod add_offsets_to_txn;
mod add_partitions_to_txn;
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
mod create_partitions;
mod create_topics;
mod delegation_tokens;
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
mod listings;
mod loggers;
pub(crate) mod memory_use;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod raft_voters;
mod read_share_group_state;
mod read_share_group_state_summary;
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

pub(crate) use auto_create::create_for_broker;
use bytes::Bytes;
pub use context::{Broker, ControllerContext, NodeContext, RequestContext};
pub use describe_log_dirs::disk_space;
pub(crate) use metadata_owner::MetadataOwner;
use millrace_formats::codec::{DecodeError, EncodeError, Frame, Message, Reader, Wire, Writer};
use millrace_formats::types::Nanos;
pub use other_shards::serve_other_shards;
pub(crate) use other_shards::{on_shard, tell_shard};
pub use peer::{Peer, Principal};
pub use quotas::Rate;
use quotas::RequestTimer;
pub(crate) use sasl::learn_own_password;
pub use service::Service;
pub(crate) use share::handover::attach_share_state;
use stage::Stage;
pub(crate) use tables::SERVED_BY_CONTROLLER;
use tables::start_on_broker;
pub use tables::{SERVED, permissions};
pub use transactions::marker_delivery::deliver_markers;

use crate::log_levels::REQUESTS;
use crate::memory_budget::Reservation;
use crate::metrics::Metrics;
use crate::protocol::frame::{RESPONSE_BYTES, write_response};
use crate::protocol::messages::Request;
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
    /// The same for a ShareFetch request, or for a long list.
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
    /// The credential of the client with this principal no longer exists.
    #[error("the SCRAM user or the delegation token of {0} has been removed")]
    Revoked(String),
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
    /// Only brokers and admin tools may exceed the default limit of connections.
    #[error("max.connections reached (raise it, or add memory)")]
    TooManyConnections,
    /// A forwarded request has reached a controller that is not the active one. Its envelope reports that.
    #[error("this is not the active controller")]
    NotController,
    /// A Produce request with `acks=0` failed. Closing the connection is the only way to report it.
    #[error("a Produce request with acks=0 failed: {0}")]
    UnacknowledgedProduce(String),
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
    node: &Service,
    peer: &Rc<Peer>,
    frame: Bytes,
    received: Nanos,
) -> Result<ResponseFuture, RequestError> {
    if node.client.signals().suspension.is_active() {
        return Err(RequestError::Suspended);
    }
    if peer.stage.get() == Stage::RawTokens || sasl::begin_with_ticket(node, peer, &frame) {
        return Ok(sasl::answer_raw(node.clone(), Rc::clone(peer), frame));
    }
    let bytes = frame.len();
    let mut reader = Reader::new(frame);
    let header = match RequestHeader::get(&mut reader) {
        Ok(header) => header,
        Err(HeaderError::UnknownApiVersions { correlation_id, .. }) => {
            sasl::admit(node, peer, ApiKey::ApiVersions)?;
            node.metrics.count_request(ApiKey::ApiVersions, node.client.stats());
            return api_versions::unsupported_version(correlation_id);
        }
        Err(error) => return Err(error.into()),
    };
    if peer.is_on_reserve.get() {
        peer.claim_reserve(header.client_id.as_deref().unwrap_or_default())?;
    }
    if peer.stage.get() == Stage::Tokens && !Stage::Tokens.allows(header.api) {
        return Ok(sasl::interrupt(node.clone(), Rc::clone(peer), header));
    }
    sasl::admit(node, peer, header.api)?;
    let context = RequestContext { header, peer: Rc::clone(peer) };
    let api = context.header.api;
    if api != ApiKey::MillraceConsole && !matches!(node, Service::BeforeQuorum(..)) {
        node.metrics.count_request(api, node.client.stats());
        node.metrics.count_version(api, context.header.version);
        tracing::debug!(target: REQUESTS, %api, version = context.version(), bytes, client = %context, "request");
    }
    match node {
        Service::Broker(broker) => match api {
            ApiKey::Produce => produce::start(broker, detached(context), reader, received),
            ApiKey::Fetch => fetch::start(Rc::clone(broker), detached(context), reader, received),
            ApiKey::MillraceConsole => relay::start(Rc::clone(broker), context, reader),
            _ if broker.authorizer.is_some() => {
                let response =
                    forward_or_handle(Rc::clone(broker), context.clone(), reader.clone())?;
                Ok(authorization::audited(node, &context, &reader, response))
            }
            _ => forward_or_handle(Rc::clone(broker), context, reader),
        },
        _ if api == ApiKey::MillraceConsole => Err(RequestError::UnsupportedApi(api)),
        Service::Controller(node) => on_controller::dispatch(Rc::clone(node), context, reader),
        Service::BeforeQuorum(_, join_request) => {
            before_quorum::dispatch(node, join_request, context, reader)
        }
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
        ApiKey::StreamsGroupHeartbeat => {
            start_on_broker(Rc::clone(&broker), context.clone(), reader)
                .or_else(|error| streams_group_heartbeat::refuse_huge(broker, context, error))
        }
        ApiKey::MillraceMirror => tables::start_unlisted(broker, context, reader),
        api if listings::is_listing(api) => listings::start(broker, context, reader),
        _ => start_on_broker(broker, context, reader),
    });
    Ok(timer.measure(handled?))
}

/// Once a Produce or Fetch request has started, nothing refers to its frame. The next one can use that memory while it is in the cache.
#[inline]
fn detached(mut context: RequestContext) -> RequestContext {
    if let Some(id) = &mut context.header.client_id {
        *id = context.peer.client_id.detached(id);
    }
    context
}

/// An empty reservation for the records of a consumer.
fn consumer_memory(broker: &Broker, context: &RequestContext) -> Reservation {
    match context.peer.is_reading.get() {
        true => broker.response_memory.active_readers().reservation(),
        false => broker.response_memory.unproven_readers().reservation(),
    }
}

/// Decodes a request body. Like Kafka, it ignores bytes that follow the body.
fn decode_body<M: Message>(header: &RequestHeader, reader: Reader) -> Result<M, RequestError> {
    let mut message = M::default();
    decode_body_into(header, reader, &mut message).map(|()| message)
}

#[inline]
fn decode_body_into(
    header: &RequestHeader,
    mut reader: Reader,
    message: &mut impl Message,
) -> Result<(), RequestError> {
    let malformed =
        |cause| RequestError::MalformedBody { api: header.api, version: header.version, cause };
    message.decode_into(header.version, &mut reader).map_err(malformed)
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
    node: &NodeContext,
    context: &RequestContext,
    mut response: R::Response,
) -> Outcome {
    let ms = context.peer.throttle.take_ms();
    if let Some(field) = R::throttle_time_ms(&mut response) {
        *field = ms.max(*field);
    }
    encode_response::<R>(&node.metrics, &context.header, &response)
}

fn encode_response<R: Request>(
    metrics: &Metrics,
    header: &RequestHeader,
    response: &R::Response,
) -> Outcome {
    let frame = encode_frame(metrics, header, response, Writer::framed(RESPONSE_BYTES));
    frame.map_or_else(Outcome::Close, Outcome::Response)
}

#[inline]
fn encode_frame(
    metrics: &Metrics,
    header: &RequestHeader,
    response: &impl Message,
    writer: Writer,
) -> Result<Frame, RequestError> {
    count_errors(metrics, header.api, response);
    let RequestHeader { api, version, .. } = *header;
    write_response(header, response, writer).map_err(|cause| RequestError::UnencodableResponse {
        api,
        version,
        cause,
    })
}
