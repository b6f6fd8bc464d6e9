//! Sets and removes client quotas (KIP-546).

use std::collections::{BTreeMap, BTreeSet};

use super::STRING_BYTES_MAX;
use super::error::ControllerError;
use super::write_batch::WriteBatch;
use crate::access::QuotaEntity;
use crate::quota_kind::{CLIENT_ID, IP, QuotaKind, USER};
use crate::record::{ClientQuota, QuotaEntityPart};

/// Sets and removes client quotas.
#[derive(Debug, Clone, PartialEq)]
pub struct AlterClientQuotas {
    /// The entities and their changes.
    pub changes: Vec<QuotaChanges>,
    /// Validate the call without changing anything.
    pub validate_only: bool,
}

/// The changes of one entity. Either all of them are made, or none.
#[derive(Debug, Clone, PartialEq)]
pub struct QuotaChanges {
    /// The clients that the quotas apply to.
    pub entity: QuotaEntity,
    /// The names of quotas with their new values. `None` removes a quota.
    pub values: Vec<(String, Option<f64>)>,
}

pub(super) fn alter(
    batch: &mut WriteBatch,
    changes: Vec<QuotaChanges>,
) -> Vec<(QuotaEntity, Result<(), ControllerError>)> {
    let mut by_entity = BTreeMap::new();
    for QuotaChanges { entity, values } in changes {
        let mut keys = BTreeSet::new();
        let is_unique = values.iter().all(|(key, _)| keys.insert(key));
        let values = (is_unique && !by_entity.contains_key(&entity)).then_some(values);
        by_entity.insert(entity, values);
    }
    let results = by_entity.into_iter().map(|(entity, values)| {
        let records = values
            .ok_or_else(|| "Ignoring duplicate entity or quota key".to_owned())
            .and_then(|values| records(batch, &entity, values))
            .map_err(ControllerError::InvalidRequest);
        let result = records.and_then(|it| batch.push(it.into_iter().map(Into::into).collect()));
        (entity, result)
    });
    results.collect()
}

/// The records for those values that differ from the current ones.
fn records(
    batch: &WriteBatch,
    entity: &QuotaEntity,
    values: Vec<(String, Option<f64>)>,
) -> Result<Vec<ClientQuota>, String> {
    let current = batch.image().quotas.entities.get(entity);
    // Entities that Kafka has stored have to stay changeable.
    if current.is_none() {
        check_entity(entity)?;
    }
    let part = |(kind, name): (&String, &Option<String>)| QuotaEntityPart {
        entity_type: kind.as_str().into(),
        entity_name: name.as_deref().map(Into::into),
    };
    let mut records = Vec::new();
    for (key, value) in values {
        if let Some(value) = value {
            check_value(entity, &key, value)?;
        }
        if current.and_then(|limits| limits.get(&key)) != value.as_ref() {
            records.push(ClientQuota {
                entity: entity.iter().map(part).collect(),
                key: key.into(),
                value: value.unwrap_or_default(),
                remove: value.is_none(),
            });
        }
    }
    Ok(records)
}

fn check_entity(entity: &QuotaEntity) -> Result<(), String> {
    if entity.is_empty() {
        return Err("Invalid empty client quota entity".to_owned());
    }
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return Err(format!("Unhandled client quota entity type: {kind}"));
        }
        if name.as_deref() == Some("") {
            return Err(format!("Empty {kind} not supported"));
        }
        if name.as_ref().is_some_and(|name| name.len() > STRING_BYTES_MAX) {
            return Err(format!("The name of the {kind} is too long"));
        }
    }
    if entity.contains_key(IP) && entity.len() > 1 {
        return Err(
            "Invalid quota entity combination, IP entity should not be combined with User or ClientId"
                .to_owned(),
        );
    }
    Ok(())
}

fn check_value(entity: &QuotaEntity, key: &str, value: f64) -> Result<(), String> {
    let kind = QuotaKind::from_name(key)
        .filter(|kind| (*kind == QuotaKind::Connection) == entity.contains_key(IP))
        .ok_or_else(|| format!("Invalid configuration key {key}"))?;
    if value.is_nan() || value <= 0.0 {
        return Err(format!("Quota {key} must be greater than 0"));
    }
    let (max, type_name) = match kind {
        QuotaKind::Request | QuotaKind::Mutation => return Ok(()),
        QuotaKind::Produce | QuotaKind::Fetch => (i64::MAX as f64, "a LONG"),
        QuotaKind::Connection => (f64::from(i32::MAX), "an INT"),
    };
    if value > max {
        return Err(format!("Proposed value for {key} is too large for {type_name}."));
    }
    if value.fract() > 1e-6 {
        return Err(format!("{key} cannot be a fractional value."));
    }
    Ok(())
}
