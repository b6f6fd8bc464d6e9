//! Requests that the controllers of a cluster process: the broker forwards them with the identity of the client.
//!
//! In a single node the handlers of these APIs call the embedded controller instead. The response is sent when this broker has applied the
//! change, so that a client can use a new topic at once.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_config::dynamic::ServerProperties;
use millrace_formats::codec::{Message, Reader, Wire};
use millrace_formats::types::NodeId;
use millrace_metadata::MetadataImage;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::call::{
    AlterConfigResult, AlterConfigs, ConfigOp, IncrementalAlterConfigs,
};
use millrace_metadata::controller::topic_name::{CONSUMER_OFFSETS, OF_FIXED_SIZE};
use millrace_metadata::controller::{
    Controller, ControllerCall, ControllerReply, ControllerSettings,
};
use millrace_metadata::quota_kind::QuotaKind;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::cordons::CordonChange;
use super::incremental_alter_configs::authorize_dead_letter_topic;
use super::{
    Broker, Outcome, RequestContext, RequestError, ResponseFuture, alter_configs, count_errors,
    create_partitions, create_topics, decode_body, delete_topics, elect_leaders,
    incremental_alter_configs, loggers, respond, update_features,
};
use crate::cluster::forwarding::{Controllers, ForwardedClient};
use crate::limits::{METADATA_CHECK_INTERVAL_MS, METADATA_WAIT_MS};
use crate::protocol::messages::alter_configs::AlterConfigsResponseResource;
use crate::protocol::messages::incremental_alter_configs::IncrementalAlterConfigsResponseResource;
use crate::protocol::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, AlterClientQuotasRequest, AlterConfigsRequest,
    AlterConfigsResponse, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterUserScramCredentialsRequest, CreateAclsRequest, CreatePartitionsRequest,
    CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    ElectLeadersRequest, ElectLeadersResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse, Request,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UnregisterControllerRequest,
    UnregisterControllerResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use crate::protocol::{ApiKey, ErrorCode, HeaderError};

/// A request that the controllers process.
pub(super) trait Forwarded: Request + 'static {
    /// The response if they did not.
    fn failed(&self, version: i16, error: ApiError) -> Self::Response;

    /// Visits each error code with the name of its topic or group, if it has one.
    fn visit_results(response: &Self::Response, visit: &mut dyn FnMut(&str, i16)) {
        response.visit_error_codes(false, &mut |code| visit("", code));
    }

    /// Whether the metadata of this broker contain the changes that the response reports.
    fn is_applied(&self, _response: &Self::Response, _image: &MetadataImage) -> bool {
        true
    }

    /// The change of the cordons of the broker with this id that the controllers have accepted.
    fn cordon_change(
        &self,
        _response: &Self::Response,
        _node_id: NodeId,
    ) -> Option<CordonChange<'_>> {
        None
    }

    /// Removes what this broker rejects or handles itself, and returns the response for that.
    fn take_rejected(
        &mut self,
        _broker: &Broker,
        _context: &RequestContext,
    ) -> Option<Rejected<Self>> {
        None
    }
}

/// What a broker does not forward of a request.
pub(super) struct Rejected<R: Request> {
    response: R::Response,
    /// Whether nothing else was requested.
    is_all: bool,
    /// Adds the rejected part to the response of the controllers.
    merge: fn(&mut R::Response, R::Response),
}

macro_rules! forwarded {
    ($($request:ident),* $(,)?) => {
        /// The APIs that the controllers of a cluster process.
        pub(super) const FORWARDED: &[ApiKey] = &[$(<$request as Request>::API),*];

        /// Forwards a request if the controllers process its API. Returns `None` otherwise.
        pub(super) fn start(
            broker: &Rc<Broker>,
            context: &RequestContext,
            reader: &Reader,
        ) -> Option<Result<ResponseFuture, RequestError>> {
            broker.metadata_owner.forwards_to()?;
            $(
                if context.header.api == <$request as Request>::API {
                    return Some(forward::<$request>(broker, context, reader));
                }
            )*
            None
        }
    };
}

forwarded! {
    AddRaftVoterRequest,
    AlterClientQuotasRequest,
    AlterConfigsRequest,
    AlterPartitionReassignmentsRequest,
    AlterUserScramCredentialsRequest,
    CreateAclsRequest,
    CreatePartitionsRequest,
    CreateTopicsRequest,
    DeleteAclsRequest,
    DeleteTopicsRequest,
    DescribeQuorumRequest,
    ElectLeadersRequest,
    IncrementalAlterConfigsRequest,
    ListPartitionReassignmentsRequest,
    RemoveRaftVoterRequest,
    UnregisterBrokerRequest,
    UnregisterControllerRequest,
    UpdateFeaturesRequest,
}

/// Limits the versions that ApiVersions advertises to those that the controllers can process. Returns `None` if there are none.
pub(super) fn common_versions(
    controllers: Option<&Controllers>,
    api: ApiKey,
    (min, max): (i16, i16),
) -> Option<(i16, i16)> {
    let theirs = controllers.filter(|_| FORWARDED.contains(&api)).and_then(|c| c.versions_of(api));
    // Controllers have all other APIs since Kafka 4.0.
    if api == ApiKey::UnregisterController && controllers.is_some() && theirs.is_none() {
        return None;
    }
    let (their_min, their_max) = theirs.unwrap_or((min, max));
    let common = (min.max(their_min), max.min(their_max));
    (common.0 <= common.1).then_some(common)
}

impl RequestContext {
    /// The identity of the client for the controllers.
    pub(super) fn forwarded_client(&self) -> ForwardedClient {
        let address = self.peer.address.map(|address| address.ip());
        ForwardedClient { user: self.peer.principal().name.clone(), address }
    }
}

fn forward<R: Forwarded>(
    broker: &Rc<Broker>,
    context: &RequestContext,
    reader: &Reader,
) -> Result<ResponseFuture, RequestError> {
    let mut request: R = decode_body(&context.header, reader.clone())?;
    let (broker, context, frame) = (Rc::clone(broker), context.clone(), reader.input().clone());
    Ok(Box::pin(async move {
        let authorizer = broker.authorizer.as_ref();
        if authorizer.is_some_and(|it| it.denies_only_alias(&context.peer, R::API)) {
            broker.metrics.count_denial();
            let message = "An ACL denies this only to the other form of the user's name, which the controllers do not know. Add it for both forms.";
            let error =
                ApiError::with_message(ErrorCode::ClusterAuthorizationFailed, message.to_owned());
            return respond::<R>(&broker, &context, request.failed(context.version(), error));
        }
        let rejected = request.take_rejected(&broker, &context);
        let controllers = broker.metadata_owner.forwards_to().expect("`start` has found them");
        let outcome = match rejected {
            None => forward_frame(&broker, controllers, &context, &request, frame).await,
            Some(rejected) => {
                Ok(forward_rest(&broker, controllers, &context, &request, rejected).await)
            }
        };
        outcome.unwrap_or_else(|response| respond::<R>(&broker, &context, response))
    }))
}

/// Forwards a request as it is, and returns the response as it is. The error is a response of this broker.
async fn forward_frame<R: Forwarded>(
    broker: &Broker,
    controllers: &Controllers,
    context: &RequestContext,
    request: &R,
    frame: Bytes,
) -> Result<Outcome, R::Response> {
    let (api, version) = (context.header.api, context.version());
    let data = match controllers.forward(frame, &context.forwarded_client()).await {
        Ok(data) => data,
        Err(error) if error.code() == ErrorCode::UnsupportedVersion => {
            return Ok(Outcome::Close(HeaderError::UnknownVersion { api, version }.into()));
        }
        Err(error) => {
            tracing::warn!(%error, %api, requested_by = %context, "cannot forward a request to the controllers");
            return Err(request.failed(version, error.code().into()));
        }
    };
    let mut reader = Reader::trusted(data.clone());
    let header = crate::protocol::header::get_response_header(api, version, &mut reader);
    if let Ok(mut response) = header.and_then(|_| R::Response::decode(version, &mut reader)) {
        // The controllers do not pause a connection that all clients of this shard share.
        let their_ms = R::throttle_time_ms(&mut response).map_or(0, |ms| *ms);
        broker.throttle(context, QuotaKind::Mutation, u64::try_from(their_ms).unwrap_or(0));
        R::visit_results(&response, &mut |name, code| record_denial(broker, context, name, code));
        await_effects(broker, request, &response)
            .await
            .map_err(|it| request.failed(version, it))?;
        if context.peer.throttle.is_unreported() {
            return Ok(respond::<R>(broker, context, response));
        }
        count_errors(&broker.metrics, api, &response);
    }
    Ok(Outcome::Response(super::sized_frame(data)))
}

fn record_denial(broker: &Broker, context: &RequestContext, name: &str, code: i16) {
    let resource = match ErrorCode::from_code(code) {
        Some(ErrorCode::ClusterAuthorizationFailed) => Resource::Cluster,
        Some(ErrorCode::GroupAuthorizationFailed) => Resource::Group(name),
        Some(ErrorCode::TopicAuthorizationFailed) if !name.is_empty() => Resource::Topic(name),
        _ => return,
    };
    broker.record_forwarded_denial(context, resource);
}

/// Forwards what this broker does not reject itself.
async fn forward_rest<R: Forwarded>(
    broker: &Broker,
    controllers: &Controllers,
    context: &RequestContext,
    request: &R,
    rejected: Rejected<R>,
) -> Outcome {
    let mut response = rejected.response;
    if !rejected.is_all {
        let version = context.version();
        let result = controllers.call_for(request, version, &context.forwarded_client()).await;
        let mut others =
            result.unwrap_or_else(|error| request.failed(version, error.code().into()));
        if let Err(error) = await_effects(broker, request, &others).await {
            others = request.failed(version, error);
        }
        (rejected.merge)(&mut others, response);
        response = others;
    }
    respond::<R>(broker, context, response)
}

/// Waits until the next request of the client will find the changes in effect.
async fn await_effects<R: Forwarded>(
    broker: &Broker,
    request: &R,
    response: &R::Response,
) -> Result<(), ApiError> {
    await_applied(broker, request, response).await;
    match request.cordon_change(response, broker.node_id()) {
        Some(change) => change.await_effect(broker).await,
        None => Ok(()),
    }
}

/// Waits until this broker has applied the changes, but not for long, because they are complete.
pub(super) async fn await_applied<R: Forwarded>(
    broker: &Broker,
    request: &R,
    response: &R::Response,
) {
    let env = broker.client.env();
    let deadline = env.now().plus_ms(METADATA_WAIT_MS);
    while !request.is_applied(response, &broker.image()) && env.now() < deadline {
        env.sleep_until(env.now().plus_ms(METADATA_CHECK_INTERVAL_MS)).await;
    }
}

impl Forwarded for CreateTopicsRequest {
    fn visit_results(response: &CreateTopicsResponse, visit: &mut dyn FnMut(&str, i16)) {
        response.topics.iter().for_each(|it| visit(&it.name, it.error_code));
    }

    fn failed(&self, _version: i16, error: ApiError) -> CreateTopicsResponse {
        let topics = self.topics.iter();
        let topics = topics.map(|topic| create_topics::error_response(&topic.name, error.clone()));
        CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
    }

    fn is_applied(&self, response: &CreateTopicsResponse, image: &MetadataImage) -> bool {
        let mut created = response.topics.iter().filter(|topic| topic.error_code == 0);
        self.validate_only || created.all(|topic| image.topics.by_name(&topic.name).is_some())
    }
}

impl Forwarded for DeleteTopicsRequest {
    fn visit_results(response: &DeleteTopicsResponse, visit: &mut dyn FnMut(&str, i16)) {
        response
            .responses
            .iter()
            .for_each(|it| visit(it.name.as_deref().unwrap_or_default(), it.error_code));
    }

    fn failed(&self, version: i16, error: ApiError) -> DeleteTopicsResponse {
        let topics = delete_topics::requested_topics(version, self.clone()).into_iter();
        let responses = topics.map(|topic| delete_topics::response(topic, error.clone()));
        DeleteTopicsResponse { responses: responses.collect(), ..Default::default() }
    }

    fn is_applied(&self, response: &DeleteTopicsResponse, image: &MetadataImage) -> bool {
        let mut deleted = response.responses.iter().filter(|topic| topic.error_code == 0);
        deleted.all(|topic| match &topic.name {
            _ if !topic.topic_id.is_zero() => image.topics.by_id(topic.topic_id).is_none(),
            Some(name) => image.topics.by_name(name).is_none(),
            None => true,
        })
    }
}

impl Forwarded for CreatePartitionsRequest {
    fn visit_results(response: &CreatePartitionsResponse, visit: &mut dyn FnMut(&str, i16)) {
        response.results.iter().for_each(|it| visit(&it.name, it.error_code));
    }

    fn failed(&self, _version: i16, error: ApiError) -> CreatePartitionsResponse {
        let topics = self.topics.iter();
        let results = topics.map(|topic| create_partitions::response(&topic.name, error.clone()));
        CreatePartitionsResponse { results: results.collect(), ..Default::default() }
    }

    fn is_applied(&self, response: &CreatePartitionsResponse, image: &MetadataImage) -> bool {
        let is_complete = |topic: &str| {
            let requested = self.topics.iter().find(|requested| requested.name == *topic);
            let last = requested.map_or(0, |requested| requested.count) - 1;
            image.topics.by_name(topic).is_none_or(|topic| topic.partition(last).is_some())
        };
        let mut extended = response.results.iter().filter(|topic| topic.error_code == 0);
        self.validate_only || extended.all(|topic| is_complete(&topic.name))
    }

    fn take_rejected(
        &mut self,
        _broker: &Broker,
        _context: &RequestContext,
    ) -> Option<Rejected<Self>> {
        let of_offsets = "Partitions cannot be added to __consumer_offsets in a cluster: groups would lose their \
            offsets when a Kafka broker restarts. Reassign its partitions to spread the load.";
        let mut results = Vec::new();
        for (name, reason) in [(CONSUMER_OFFSETS, of_offsets)].into_iter().chain(OF_FIXED_SIZE) {
            if self.topics.extract_if(.., |topic| topic.name == name).count() > 0 {
                let error = ApiError::with_message(ErrorCode::InvalidPartitions, reason);
                results.push(create_partitions::response(name, error));
            }
        }
        (!results.is_empty()).then(|| Rejected::<Self> {
            response: CreatePartitionsResponse { results, ..Default::default() },
            is_all: self.topics.is_empty(),
            merge: |others, mut rejected| others.results.append(&mut rejected.results),
        })
    }
}

impl Forwarded for ElectLeadersRequest {
    fn failed(&self, _version: i16, error: ApiError) -> ElectLeadersResponse {
        elect_leaders::error_response(self.clone(), &error)
    }
}

/// Implements [`Forwarded::failed`] for responses with an error for the whole request.
macro_rules! fail_as_a_whole {
    ($($request:ident $response:ident;)*) => {
        $(
            impl Forwarded for $request {
                fn failed(&self, _version: i16, error: ApiError) -> $response {
                    let ApiError { code: error_code, message: error_message } = error;
                    $response { error_code, error_message, ..Default::default() }
                }
            }
        )*
    };
}

fail_as_a_whole! {
    AddRaftVoterRequest AddRaftVoterResponse;
    AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse;
    DescribeQuorumRequest DescribeQuorumResponse;
    ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse;
    RemoveRaftVoterRequest RemoveRaftVoterResponse;
    UnregisterBrokerRequest UnregisterBrokerResponse;
    UnregisterControllerRequest UnregisterControllerResponse;
}

impl Forwarded for UpdateFeaturesRequest {
    fn failed(&self, _version: i16, error: ApiError) -> UpdateFeaturesResponse {
        let ApiError { code: error_code, message: error_message } = error;
        UpdateFeaturesResponse { error_code, error_message, ..Default::default() }
    }

    fn take_rejected(
        &mut self,
        broker: &Broker,
        context: &RequestContext,
    ) -> Option<Rejected<Self>> {
        let error = update_features::check_before_forwarding(broker, context, self).err()?;
        Some(Rejected {
            response: self.failed(context.version(), error),
            is_all: true,
            merge: |_, _| {},
        })
    }
}

/// The resources whose settings the controllers validate. They accept any value for a broker, because only brokers know their settings.
const VALIDATED_BY_CONTROLLERS: [ResourceKind; 3] =
    [ResourceKind::TOPIC, ResourceKind::GROUP, ResourceKind::CLIENT_METRICS];

/// Validates changes of settings as a single node does.
fn validate_configs(broker: &Broker, call: ControllerCall) -> Vec<AlterConfigResult> {
    let settings = ControllerSettings {
        node_id: broker.node_id(),
        partitions_default: 1,
        replication_factor_default: 1,
        delete_topic_enable: true,
        supported_features: Vec::new(),
    };
    let config = Arc::new(ServerProperties(Arc::clone(&broker.config)));
    let mut controller = Controller::new(settings, config, broker.image(), 0, 0);
    let mut random = || broker.random();
    match controller.call(0, call, &mut random).reply {
        ControllerReply::IncrementalAlterConfigs(results)
        | ControllerReply::AlterConfigs(results) => results,
        _ => Vec::new(),
    }
}

/// Implements [`Forwarded`] for a request with changes of configurations. `take_local` handles those that belong to this process.
macro_rules! config_requests {
    ($($request:ident $response:ident $resource:ident $call:ident $module:ident::$changes:ident, $has_value:expr, $take_local:expr, $cordon:expr;)*) => {
        $(
            impl Forwarded for $request {
                fn failed(&self, _version: i16, error: ApiError) -> $response {
                    let responses = self.resources.iter().map(|resource| $resource {
                        error_code: error.code,
                        error_message: error.message.clone(),
                        resource_type: resource.resource_type,
                        resource_name: resource.resource_name.clone(),
                    });
                    $response { responses: responses.collect(), ..Default::default() }
                }

                fn visit_results(response: &$response, visit: &mut dyn FnMut(&str, i16)) {
                    response.responses.iter().for_each(|it| visit(&it.resource_name, it.error_code));
                }

                fn cordon_change(&self, response: &$response, node_id: NodeId) -> Option<CordonChange<'_>> {
                    let is_own = |kind: i8, name: &str| ResourceKind(kind) == ResourceKind::BROKER && name == node_id.to_string();
                    let result = response.responses.iter().find(|it| is_own(it.resource_type, &it.resource_name))?;
                    let resource = self.resources.iter().find(|it| is_own(it.resource_type, &it.resource_name));
                    resource.filter(|_| result.error_code == 0 && !self.validate_only).and_then($cordon)
                }

                fn take_rejected(&mut self, broker: &Broker, context: &RequestContext) -> Option<Rejected<Self>> {
                    let mut responses = $take_local(broker, context, self);
                    let checked = self.resources.iter().filter(|resource| {
                        let mut keys = BTreeSet::new();
                        // The controllers would take a null value for a deletion, and the last of two values of a key.
                        let is_well_formed = resource.configs.iter().all($has_value)
                            && resource.configs.iter().all(|config| keys.insert(config.name.as_str()));
                        !(is_well_formed && VALIDATED_BY_CONTROLLERS.contains(&ResourceKind(resource.resource_type)))
                    });
                    let (mut of_brokers, mut resources): (Vec<_>, Vec<_>) = checked.map($module::$changes).partition(|it| {
                        [ResourceKind::BROKER, ResourceKind::BROKER_LOGGER].contains(&ResourceKind(it.kind))
                    });
                    let mut errors = Vec::new();
                    // The validation opens the files that the client names, so it cannot wait for the decision of the controllers.
                    if !of_brokers.is_empty()
                        && let Err(denied) = broker.authorize(context, Operation::AlterConfigs, Resource::Cluster)
                    {
                        errors.extend(of_brokers.into_iter().map(|it| (it.kind, it.name, ApiError::from(denied))));
                    } else {
                        resources.append(&mut of_brokers);
                    }
                    if !resources.is_empty() {
                        let call = ControllerCall::$call($call { resources, validate_only: true });
                        let results = validate_configs(broker, call).into_iter();
                        errors.extend(results.map(|it| (it.kind, it.name, ApiError::from(&it.result))));
                    }
                    // Kafka's controllers do not check the permissions for dead-letter topics.
                    errors.retain(|(.., error)| *error != ApiError::NONE);
                    let invalid: BTreeSet<_> = errors.iter().map(|(kind, name, _)| (*kind, name.clone())).collect();
                    for resource in self.resources.iter().filter(|it| ResourceKind(it.resource_type) == ResourceKind::GROUP) {
                        let key = (resource.resource_type, resource.resource_name.to_string());
                        if !invalid.contains(&key)
                            && let Err(denied) = authorize_dead_letter_topic(broker, context, &key.1, $module::added(resource))
                        {
                            errors.push((key.0, key.1, denied));
                        }
                    }
                    for (kind, name, error) in errors {
                        self.resources.retain(|r| r.resource_type != kind || *r.resource_name != *name);
                        responses.push($resource {
                            error_code: error.code,
                            error_message: error.message,
                            resource_type: kind,
                            resource_name: name.into(),
                        });
                    }
                    (!responses.is_empty()).then(|| Rejected::<Self> {
                        response: $response { responses, ..Default::default() },
                        is_all: self.resources.is_empty(),
                        merge: |others: &mut $response, mut rejected: $response| others.responses.append(&mut rejected.responses),
                    })
                }
            }
        )*
    };
}

config_requests! {
    AlterConfigsRequest AlterConfigsResponse AlterConfigsResponseResource AlterConfigs
        alter_configs::values_of, |config| config.value.is_some(), |_, _, _: &mut _| Vec::new(),
        |resource| Some(CordonChange::of_values(resource));
    IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse IncrementalAlterConfigsResponseResource
        IncrementalAlterConfigs incremental_alter_configs::changes_of,
        |config| config.value.is_some() || ConfigOp::from_id(config.config_operation) == Some(ConfigOp::Delete),
        loggers::take_changes, CordonChange::of_changes;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::simulated_broker;
    use crate::protocol::header::RequestHeader;
    use crate::protocol::messages::alter_configs::{
        AlterConfigsRequestConfig, AlterConfigsRequestResource,
    };
    use crate::protocol::messages::incremental_alter_configs::{
        IncrementalAlterConfigsRequestConfig, IncrementalAlterConfigsRequestResource,
    };

    const TOPIC: i8 = ResourceKind::TOPIC.0;
    const INVALID: i16 = ErrorCode::InvalidRequest.code();

    #[test]
    fn malformed_changes_of_settings_do_not_reach_the_controllers() {
        simulated_broker::run_with_defaults(None, |client| async move {
            let api = ApiKey::IncrementalAlterConfigs;
            let header = RequestHeader { api, version: 1, correlation_id: 7, client_id: None };
            let context = RequestContext { header, peer: Rc::clone(&client.peer) };
            let (set, delete) = (0, 1);
            for (resource_type, config_operation, values, error) in [
                (TOPIC, set, &[Some("1")][..], None),
                (TOPIC, delete, &[None], None),
                (TOPIC, set, &[None], Some(INVALID)),
                (ResourceKind::GROUP.0, set, &[None], Some(INVALID)),
                (TOPIC, set, &[Some("1"), Some("2")], Some(INVALID)),
                (99, set, &[Some("1")], Some(INVALID)),
            ] {
                let configs = values.iter().map(|value| IncrementalAlterConfigsRequestConfig {
                    name: "retention.ms".into(),
                    config_operation,
                    value: value.map(Into::into),
                });
                let resources = vec![IncrementalAlterConfigsRequestResource {
                    resource_type,
                    resource_name: "orders".into(),
                    configs: configs.collect(),
                }];
                let mut request =
                    IncrementalAlterConfigsRequest { resources, validate_only: false };
                let rejected = request.take_rejected(&client.broker, &context);
                assert_eq!(rejected.map(|it| it.response.responses[0].error_code), error);
                assert_eq!(request.resources.is_empty(), error.is_some());
            }
            let resource = |name: &str, value: Option<&str>| AlterConfigsRequestResource {
                resource_type: TOPIC,
                resource_name: name.into(),
                configs: vec![AlterConfigsRequestConfig {
                    name: "retention.ms".into(),
                    value: value.map(Into::into),
                }],
            };
            let resources = vec![resource("orders", None), resource("logs", Some("1"))];
            let mut request = AlterConfigsRequest { resources, validate_only: false };
            let rejected = request.take_rejected(&client.broker, &context).unwrap();
            assert_eq!(rejected.response.responses[0].error_code, INVALID);
            assert_eq!(request.resources, [resource("logs", Some("1"))]);
        });
    }
}
