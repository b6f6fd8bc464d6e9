//! The quotas of users, clients and addresses.

use std::collections::BTreeMap;

use millrace_admin::admin::Admin;
use millrace_admin::quotas;
use millrace_client::request_error::RequestError;
use millrace_metadata::quota_kind::{CLIENT_ID, IP, QuotaKind, USER};
use millrace_protocol::messages::alter_client_quotas::AlterClientQuotasRequestOp;
use millrace_protocol::messages::describe_client_quotas::{
    ClientQuotaEntity, DescribeClientQuotasRequestComponent, DescribeClientQuotasResponseEntry,
};
use serde_json::{Map, json};

use super::changes::Changes;
use super::entity::{Entity, EntityType, Selection};
use crate::commands::double::java_double;
use crate::commands::error::{CommandError, invalid};
use crate::commands::java_values::parse_double;
use crate::output::Output;

/// The types of the protocol in the order of the output, with their names in text and in JSON.
const PARTS: [(&str, &str, &str); 3] =
    [(USER, "user-principal", "user"), (CLIENT_ID, "client-id", "client_id"), (IP, "ip", "ip")];

const MATCH_NAME: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

fn in_protocol(entity: &Entity) -> ClientQuotaEntity {
    let entity_type = match entity.kind {
        EntityType::Users => USER,
        EntityType::Ips => IP,
        _ => CLIENT_ID,
    };
    ClientQuotaEntity {
        entity_type: entity_type.into(),
        entity_name: entity.own_name().map(Into::into),
    }
}

/// The quotas of the entities that have exactly the selected types.
fn fetch(
    admin: &mut Admin,
    selection: &Selection,
) -> Result<Vec<DescribeClientQuotasResponseEntry>, RequestError> {
    let component = |entity: &Entity| {
        let ClientQuotaEntity { entity_type, entity_name } = in_protocol(entity);
        let match_type = match entity.name.as_deref() {
            None => MATCH_ANY,
            Some("") => MATCH_DEFAULT,
            Some(_) => MATCH_NAME,
        };
        DescribeClientQuotasRequestComponent { entity_type, match_type, r#match: entity_name }
    };
    let components = selection.iter().map(component).collect();
    quotas::describe(admin, components, true)
}

pub(super) fn describe(
    admin: &mut Admin,
    selection: &Selection,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let mut lines = Vec::new();
    for entry in fetch(admin, selection)? {
        let (mut subjects, mut entity) = (Vec::new(), Map::new());
        for (kind, label, field) in PARTS {
            let Some(part) = entry.entity.iter().find(|it| it.entity_type == kind) else {
                continue;
            };
            let name = part.entity_name.as_deref();
            entity.insert(field.to_owned(), name.into());
            subjects.push(match name {
                Some(name) => format!("{label} '{name}'"),
                None => format!("the default {label}"),
            });
        }
        let values: BTreeMap<_, _> =
            entry.values.iter().map(|it| (it.key.as_str(), it.value)).collect();
        let texts: Vec<_> =
            values.iter().map(|(name, value)| format!("{name}={}", java_double(*value))).collect();
        let line = format!("Quota configs for {} are {}", subjects.join(", "), texts.join(", "));
        lines.push((line, json!({"entity": entity, "values": values})));
    }
    lines.sort_by(|a, b| a.0.cmp(&b.0));
    out.extend("quotas", lines.iter().map(|(_, quota)| quota));
    Ok(lines.iter().try_for_each(|(line, _)| out.line(line))?)
}

pub(super) fn alter(
    admin: &mut Admin,
    selection: &Selection,
    changes: &Changes,
) -> Result<(), CommandError> {
    check_names(selection.first.kind, changes)?;
    let mut ops = Vec::new();
    for (name, text) in &changes.added {
        let Some(value) = parse_double(text) else {
            return invalid(format!("Cannot parse quota configuration value for {name}: {text}"));
        };
        ops.push(AlterClientQuotasRequestOp { key: name.into(), value, remove: false });
    }
    let current = if changes.deleted.is_empty() { Vec::new() } else { fetch(admin, selection)? };
    for name in &changes.deleted {
        if !current.iter().flat_map(|entry| &entry.values).any(|it| it.key == name.as_str()) {
            return invalid(format!(
                "Invalid config(s): {name} is not set, so it cannot be deleted"
            ));
        }
        ops.push(AlterClientQuotasRequestOp { key: name.into(), value: 0.0, remove: true });
    }
    let entity = selection.iter().map(in_protocol).collect();
    Ok(quotas::alter(admin, entity, ops, false)?)
}

fn check_names(kind: EntityType, changes: &Changes) -> Result<(), CommandError> {
    let applies =
        |quota: &QuotaKind| (*quota == QuotaKind::Connection) == (kind == EntityType::Ips);
    let known: Vec<_> = QuotaKind::ALL.into_iter().filter(applies).map(QuotaKind::name).collect();
    let unknown: Vec<_> = changes.names().filter(|name| !known.contains(name)).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    let others = if kind == EntityType::Users { ", SCRAM-SHA-256, SCRAM-SHA-512" } else { "" };
    invalid(format!(
        "Unexpected config names: {} ({} can have {}{others})",
        unknown.join(", "),
        kind.name(),
        known.join(", ")
    ))
}
