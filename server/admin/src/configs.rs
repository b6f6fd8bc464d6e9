//! The requests that read and change the settings of topics, brokers and groups.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsRequestResource, DescribeConfigsResponseConfig,
};
use millrace_protocol::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestConfig,
    IncrementalAlterConfigsRequestResource,
};

/// The sources of the dynamic settings of a broker.
pub(crate) const OF_BROKER: i8 = 2;
pub(crate) const OF_ALL_BROKERS: i8 = 3;

pub type ConfigEntries = Vec<DescribeConfigsResponseConfig>;

/// A type of resource, with its number in the protocol.
#[derive(Clone, Copy)]
pub enum ConfigKind {
    Topic = 2,
    Broker = 4,
    Group = 32,
}

pub fn config_value<'a>(entries: &'a ConfigEntries, name: &str) -> Option<&'a str> {
    entries.iter().find(|it| it.name == name)?.value.as_deref()
}

/// Omits topics that have been deleted meanwhile.
pub fn describe(
    client: &mut BlockingClient,
    kind: ConfigKind,
    names: &[String],
    keys: Option<&[&str]>,
    include_synonyms: bool,
) -> Result<Vec<(String, ConfigEntries)>, RequestError> {
    let resources = names.iter().map(|name| DescribeConfigsRequestResource {
        resource_type: kind as i8,
        resource_name: name.into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).into()).collect()),
    });
    let response = client.request(&DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms,
        include_documentation: false,
    })?;
    let mut found = Vec::new();
    for result in response.results {
        if result.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            let what = format!("reading the configuration of `{}`", result.resource_name);
            check_error_code(&what, result.error_code, result.error_message.as_ref())?;
            found.push((result.resource_name.into(), result.configs));
        }
    }
    Ok(found)
}

/// A change without a value deletes the setting.
pub fn alter(
    client: &mut BlockingClient,
    kind: ConfigKind,
    name: &str,
    changes: &[(&str, Option<String>)],
    validate_only: bool,
) -> Result<(), RequestError> {
    let resources = vec![changed_resource(kind, name, changes)];
    let response = client.request(&IncrementalAlterConfigsRequest { resources, validate_only })?;
    let what = format!("changing the configuration of `{name}`");
    let mut results = response.responses.iter();
    results.try_for_each(|it| check_error_code(&what, it.error_code, it.error_message.as_ref()))
}

pub(crate) fn changed_resource(
    kind: ConfigKind,
    name: &str,
    changes: &[(&str, Option<String>)],
) -> IncrementalAlterConfigsRequestResource {
    let configs = changes.iter().map(|(name, value)| IncrementalAlterConfigsRequestConfig {
        name: (*name).into(),
        config_operation: i8::from(value.is_none()),
        value: value.as_ref().map(Into::into),
    });
    IncrementalAlterConfigsRequestResource {
        resource_type: kind as i8,
        resource_name: name.into(),
        configs: configs.collect(),
    }
}
