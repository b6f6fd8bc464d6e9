//! AlterClientQuotas, versions 0 to 1.
//!
//! Sets and removes quotas. The response is sent when they are durable in the metadata log and known to every shard.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs};

use millrace_metadata::MetadataImage;
use millrace_metadata::access::QuotaEntity;
use millrace_metadata::controller::client_quotas::{AlterClientQuotas, QuotaChanges};
use millrace_metadata::quota_kind::IP;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::describe_client_quotas::entity_parts;
use super::forwarding::Forwarded;
use super::{NodeContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequestEntry, AlterClientQuotasResponseEntry,
};
use crate::protocol::messages::describe_client_quotas::ClientQuotaEntity;
use crate::protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    if let Err(error) = node.authorize(context, Operation::AlterConfigs, Resource::Cluster) {
        return request.failed(context.version(), error.into());
    }
    let validate_only = request.validate_only;
    let mut changes: Vec<_> = request.entries.iter().map(changes).collect();
    let mut refused = BTreeMap::new();
    for entity in changes.iter().map(|it| it.entity.clone()).collect::<BTreeSet<_>>() {
        if let Err(error) = check_host(node, &entity).await {
            refused.insert(entity, error);
        }
    }
    changes.retain(|it| !refused.contains_key(&it.entity));
    let call = AlterClientQuotas { changes, validate_only };
    let results = match node.call_controller(call).await {
        Ok(results) => results,
        Err(error) => return request.failed(context.version(), error.into()),
    };
    let entries = results.iter().map(|(entity, result)| {
        if result.is_ok() && !validate_only {
            let image = node.image();
            let quotas = image.quotas.entities.get(entity);
            tracing::info!(?entity, ?quotas, requested_by = %context, "client quotas changed");
        }
        response_entry(entity_parts(entity), result.into())
    });
    let refused = refused.into_iter().map(|(it, error)| response_entry(entity_parts(&it), error));
    AlterClientQuotasResponse { entries: entries.chain(refused).collect(), ..Default::default() }
}

/// Like Kafka, accepts an address or a host name that resolves. A stored name stays changeable when it no longer does.
async fn check_host(node: &NodeContext, entity: &QuotaEntity) -> Result<(), ApiError> {
    let Some(Some(host)) = entity.get(IP) else { return Ok(()) };
    if host.parse::<IpAddr>().is_ok() || node.image().quotas.entities.contains_key(entity) {
        return Ok(());
    }
    let name = host.clone();
    let resolves = move || (name.as_str(), 0).to_socket_addrs().is_ok();
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    if is_name && node.client.env().run_blocking(resolves).await.unwrap_or(false) {
        return Ok(());
    }
    let message = format!("{host} is not a valid IP or resolvable host.");
    Err(ApiError::with_message(ErrorCode::InvalidRequest, message))
}

fn entity(parts: &[ClientQuotaEntity]) -> QuotaEntity {
    let name = |part: &ClientQuotaEntity| part.entity_name.as_deref().map(str::to_owned);
    parts.iter().map(|part| (part.entity_type.to_string(), name(part))).collect()
}

fn changes(entry: &AlterClientQuotasRequestEntry) -> QuotaChanges {
    let values = entry.ops.iter().map(|op| (op.key.to_string(), (!op.remove).then_some(op.value)));
    QuotaChanges { entity: entity(&entry.entity), values: values.collect() }
}

fn response_entry(
    entity: Vec<ClientQuotaEntity>,
    error: ApiError,
) -> AlterClientQuotasResponseEntry {
    AlterClientQuotasResponseEntry { error_code: error.code, error_message: error.message, entity }
}

impl Forwarded for AlterClientQuotasRequest {
    fn failed(&self, _version: i16, error: ApiError) -> AlterClientQuotasResponse {
        let entries =
            self.entries.iter().map(|it| response_entry(it.entity.clone(), error.clone()));
        AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() }
    }

    fn is_applied(&self, response: &AlterClientQuotasResponse, image: &MetadataImage) -> bool {
        let errors: BTreeMap<_, _> =
            response.entries.iter().map(|it| (entity(&it.entity), it.error_code)).collect();
        let mut made =
            self.entries.iter().map(changes).filter(|it| errors.get(&it.entity) == Some(&0));
        self.validate_only
            || made.all(|QuotaChanges { entity, values }| {
                let current = image.quotas.entities.get(&entity);
                values
                    .iter()
                    .all(|(key, value)| current.and_then(|it| it.get(key)) == value.as_ref())
            })
    }
}
