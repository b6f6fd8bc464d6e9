//! What a broker checks before it forwards changes of settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_config::dynamic::ServerProperties;
use millrace_formats::types::NodeId;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::call::{
    AlterConfigResult, AlterConfigs, ConfigOp, IncrementalAlterConfigs,
};
use millrace_metadata::controller::{
    Controller, ControllerCall, ControllerReply, ControllerSettings,
};

use super::{Forwarded, Rejected};
use crate::api::api_error::ApiError;
use crate::api::authorization::{Operation, Resource};
use crate::api::cordons::CordonChange;
use crate::api::incremental_alter_configs::authorize_dead_letter_topic;
use crate::api::{Broker, RequestContext, alter_configs, incremental_alter_configs, loggers};
use crate::protocol::messages::alter_configs::AlterConfigsResponseResource;
use crate::protocol::messages::incremental_alter_configs::IncrementalAlterConfigsResponseResource;
use crate::protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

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
    use std::rc::Rc;

    use super::*;
    use crate::api::simulated_broker;
    use crate::protocol::header::RequestHeader;
    use crate::protocol::messages::alter_configs::{
        AlterConfigsRequestConfig, AlterConfigsRequestResource,
    };
    use crate::protocol::messages::incremental_alter_configs::{
        IncrementalAlterConfigsRequestConfig, IncrementalAlterConfigsRequestResource,
    };
    use crate::protocol::{ApiKey, ErrorCode};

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
