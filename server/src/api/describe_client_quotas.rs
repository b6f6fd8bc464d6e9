//! DescribeClientQuotas, versions 0 to 1.
//!
//! Lists the entities that match all components of a filter. A strict filter excludes entities that have further parts.

use std::collections::BTreeMap;

use millrace_metadata::access::QuotaEntity;
use millrace_metadata::quota_kind::{CLIENT_ID, IP, USER};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{Broker, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_client_quotas::{
    ClientQuotaEntity, DescribeClientQuotasResponseEntry, DescribeClientQuotasResponseValue,
};
use crate::protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};

/// The names that a component of a filter matches.
enum Match<'a> {
    /// This name, or with `None` the default.
    Exact(Option<&'a str>),
    Any,
}

pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let authorization = broker.authorize(context, Operation::DescribeConfigs, Resource::Cluster);
    let filter = match authorization.map_err(ApiError::from).and_then(|()| filter(&request)) {
        Ok(filter) => filter,
        Err(ApiError { code: error_code, message: error_message }) => {
            return DescribeClientQuotasResponse {
                error_code,
                error_message,
                ..Default::default()
            };
        }
    };
    let matches = |entity: &QuotaEntity| {
        let has_part = |(kind, wanted): (&&str, &Match<'_>)| match (entity.get(*kind), wanted) {
            (Some(name), Match::Exact(wanted)) => name.as_deref() == *wanted,
            (name, _) => name.is_some(),
        };
        filter.iter().all(has_part) && (!request.strict || entity.len() == filter.len())
    };
    let value = |(key, value): (&String, &f64)| DescribeClientQuotasResponseValue {
        key: key.as_str().into(),
        value: *value,
    };
    let image = broker.image();
    let found = image.quotas.entities.iter().filter(|(entity, _)| matches(entity));
    let entries = found.map(|(entity, values)| DescribeClientQuotasResponseEntry {
        entity: entity_parts(entity),
        values: values.iter().map(value).collect(),
    });
    DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() }
}

pub(super) fn entity_parts(entity: &QuotaEntity) -> Vec<ClientQuotaEntity> {
    let parts = entity.iter().map(|(kind, name)| ClientQuotaEntity {
        entity_type: kind.as_str().into(),
        entity_name: name.as_deref().map(Into::into),
    });
    parts.collect()
}

/// The components by entity type.
fn filter(request: &DescribeClientQuotasRequest) -> Result<BTreeMap<&str, Match<'_>>, ApiError> {
    let invalid = |message: &str| Err(ApiError::with_message(ErrorCode::InvalidRequest, message));
    let mut filter = BTreeMap::new();
    for component in &request.components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.");
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            let message = format!("Unsupported entity type {kind}");
            return Err(ApiError::with_message(ErrorCode::UnsupportedVersion, message));
        }
        let wanted = match (component.match_type, component.r#match.as_deref()) {
            (0, name @ Some(_)) | (1, name @ None) => Match::Exact(name),
            (2, None) => Match::Any,
            (0..=2, _) => {
                return invalid("An exact match needs a name, and other matches must have none.");
            }
            (other, _) => return invalid(&format!("Unknown match type {other}")),
        };
        if filter.insert(kind, wanted).is_some() {
            return invalid(&format!(
                "Entity type {kind} cannot appear more than once in the filter."
            ));
        }
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        return invalid("An IP filter component cannot be combined with a user or client id.");
    }
    Ok(filter)
}
