//! The quotas of users, client ids and addresses.

use millrace_admin::quotas;
use millrace_protocol::messages::alter_client_quotas::AlterClientQuotasRequestOp;
use millrace_protocol::messages::describe_client_quotas::ClientQuotaEntity;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::check_new_name;
use crate::call::{Call, Reply};
use crate::change::{Change, Command};
use crate::error::ApiError;
use crate::paging::{Column, Key, Paging};

/// The types of entities in the protocol, with their flags.
const PARTS: [(&str, &str); 3] = [("user", "--user"), ("client-id", "--client"), ("ip", "--ip")];

/// An empty name stands for the default, as in `millrace-tools`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Quota {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    values: Map<String, Value>,
}

const COLUMNS: &[Column<Quota>] = &[
    ("user", |it| it.user.as_deref().map_or(Key::Unknown, Key::Text)),
    ("client_id", |it| it.client_id.as_deref().map_or(Key::Unknown, Key::Text)),
    ("ip", |it| it.ip.as_deref().map_or(Key::Unknown, Key::Text)),
];

impl Quota {
    /// In the order of [`PARTS`].
    fn names(&self) -> [Option<&str>; 3] {
        [self.user.as_deref(), self.client_id.as_deref(), self.ip.as_deref()]
    }
}

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    Reply::json(&Paging::of(call)?.page(all(call)?, COLUMNS)?)
}

/// Sets the values that are numbers, and removes those that are null.
pub(super) fn set(call: &Call<'_>) -> Result<Reply, ApiError> {
    let quota: Quota = call.body()?;
    let Some(name) = quota.names().into_iter().flatten().next() else {
        return Err(ApiError::invalid("A quota needs a user, a client id or an address."));
    };
    let (mut command, mut entity) = (Command::new(call, "configs").flag("--alter"), Vec::new());
    for ((kind, flag), name) in PARTS.into_iter().zip(quota.names()) {
        command = match name {
            None => continue,
            Some("") => command.flag(&format!("{flag}-defaults")),
            Some(name) => command.option(flag, name),
        };
        let entity_name = name.filter(|it| !it.is_empty()).map(Into::into);
        entity.push(ClientQuotaEntity { entity_type: kind.into(), entity_name });
    }
    let (mut ops, mut added, mut removed) = (Vec::new(), Vec::new(), Vec::new());
    for (key, value) in &quota.values {
        let (number, remove) = (value.as_f64(), value.is_null());
        match number {
            Some(number) => added.push(format!("{key}={number}")),
            None if remove => removed.push(key.clone()),
            None => {
                return Err(ApiError::invalid("A limit must be a number, or null to remove it."));
            }
        }
        ops.push(AlterClientQuotasRequestOp {
            key: key.into(),
            value: number.unwrap_or(0.0),
            remove,
        });
    }
    if ops.is_empty() {
        return Err(ApiError::invalid("A quota needs at least one limit."));
    }
    if !added.is_empty() {
        let mut names = quota.names().into_iter().flatten().filter(|it| !it.is_empty());
        names.try_for_each(|name| check_new_name("name", name))?;
    }
    for (option, values) in [("--add-config", &added), ("--delete-config", &removed)] {
        if !values.is_empty() {
            command = command.option(option, &values.join(","));
        }
    }
    let mut change = Change::new(command);
    if !removed.is_empty() {
        let loss = format!(
            "This removes {}. The clients then have the limit of a more general quota, or none.",
            removed.join(" and ")
        );
        change = change.loses(loss, if name.is_empty() { "default" } else { name });
    } else if name.is_empty() {
        let loss = "This is a default, which limits every client that has no more specific quota.";
        change = change.loses(loss, "default");
    }
    let validate_only = !change.is_approved(call)?;
    quotas::alter(&mut call.admin(), entity, ops, validate_only)?;
    change.reply()
}

fn all(call: &Call<'_>) -> Result<Vec<Quota>, ApiError> {
    let mut all = Vec::new();
    for entry in quotas::describe(&mut call.admin(), Vec::new(), false)? {
        let [user, client_id, ip] = PARTS.map(|(kind, _)| {
            let part = entry.entity.iter().find(|it| it.entity_type == kind)?;
            Some(part.entity_name.as_deref().unwrap_or_default().to_owned())
        });
        let mut values = Map::new();
        for limit in entry.values {
            values.insert(limit.key.into(), limit.value.into());
        }
        all.push(Quota { user, client_id, ip, values });
    }
    Ok(all)
}
