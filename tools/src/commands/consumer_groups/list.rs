//! `--list` of `kafka-consumer-groups`, `kafka-share-groups` and `kafka-streams-groups`.

use std::collections::BTreeMap;

use millrace_admin::health::groups::is_consumer_group;
use millrace_client::cluster::Cluster;
use millrace_client::request_error::RequestError;
use millrace_formats::codec::Str;
use millrace_protocol::messages::list_groups::ListGroupsResponseGroup;
use serde_json::json;

use crate::commands::error::{CommandError, invalid};
use crate::commands::groups::list_all;
use crate::commands::table::{self, Column};
use crate::output::Output;

const STATES: [&str; 7] = [
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
    "Dead",
    "Empty",
    "Assigning",
    "Reconciling",
];
const TYPES: [&str; 2] = ["Classic", "Consumer"];

/// The consumer groups of all brokers, by name.
pub(super) fn consumer_groups(
    cluster: &mut Cluster,
) -> Result<BTreeMap<String, ListGroupsResponseGroup>, RequestError> {
    let mut groups = list_all(cluster)?;
    groups.retain(|_, group| is_consumer_group(group));
    Ok(groups)
}

/// The filters are the values of `--state` and `--type`.
pub(super) fn print(
    cluster: &mut Cluster,
    state_filter: Option<&str>,
    type_filter: Option<&str>,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let states = parse_filter("--state", state_filter, &STATES)?;
    let types = parse_filter("--type", type_filter, &TYPES)?;
    let groups = consumer_groups(cluster)?;
    let rows = groups.iter().map(|(name, group)| {
        // Brokers that do not report a type have only classic groups.
        let kind = find(&TYPES, &group.group_type).unwrap_or(TYPES[0]);
        (name, kind, find(&STATES, &group.group_state).unwrap_or("Unknown"))
    });
    let rows = rows.filter(|(_, kind, state)| {
        (types.is_empty() || types.contains(kind)) && (states.is_empty() || states.contains(state))
    });
    let as_json = |(name, kind, state)| json!({"group": name, "type": kind, "state": state});
    out.extend("groups", rows.clone().map(as_json));
    if state_filter.is_none() && type_filter.is_none() {
        return Ok(groups.keys().try_for_each(|name| out.line(name))?);
    }
    let mut columns =
        vec![Column::fitted("GROUP", 15, rows.clone().map(|(name, ..)| name)).widened(10)];
    if type_filter.is_some() {
        columns.push(Column::fixed("TYPE", 20, rows.clone().map(|(_, kind, _)| kind)));
    }
    if state_filter.is_some() {
        columns.push(Column::fixed("STATE", 20, rows.map(|(.., state)| state)));
    }
    Ok(table::print(&columns, out)?)
}

/// The states of all groups of a type, by name.
pub(in crate::commands) fn states_of_type(
    cluster: &mut Cluster,
    kind: &str,
) -> Result<BTreeMap<String, Str>, RequestError> {
    let all = list_all(cluster)?.into_iter();
    let own = all.filter(|(_, group)| group.group_type.eq_ignore_ascii_case(kind));
    Ok(own.map(|(name, group)| (name, group.group_state)).collect())
}

/// Lists the groups of a type that has the states `known`. `filter` is the value of `--state`.
pub(in crate::commands) fn print_type(
    cluster: &mut Cluster,
    (kind, known): (&str, &[&'static str]),
    filter: Option<&str>,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let states = parse_filter("--state", filter, known)?;
    let mut groups = states_of_type(cluster, kind)?;
    groups.retain(|_, state| states.is_empty() || states.contains(&state.as_str()));
    let rows = groups.iter().map(|(name, state)| json!({"group": name, "state": state.as_str()}));
    out.extend("groups", rows);
    if filter.is_none() {
        return Ok(groups.keys().try_for_each(|name| out.line(name))?);
    }
    let columns =
        [Column::fitted("GROUP", 15, groups.keys()), Column::fixed("STATE", 0, groups.values())];
    Ok(table::print(&columns, out)?)
}

fn find(names: &[&'static str], text: &str) -> Option<&'static str> {
    names.iter().copied().find(|name| name.eq_ignore_ascii_case(text))
}

fn parse_filter(
    flag: &str,
    list: Option<&str>,
    names: &[&'static str],
) -> Result<Vec<&'static str>, CommandError> {
    let items = list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty());
    let name = |item| match find(names, item) {
        Some(name) => Ok(name),
        None => invalid(format!("{flag} {item} is invalid: expected {}", names.join(", "))),
    };
    items.map(name).collect()
}
