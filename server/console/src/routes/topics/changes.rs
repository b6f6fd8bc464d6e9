//! Creates topics, adds partitions and deletes topics. The controller validates previews.

use std::time::Duration;

use millrace_client::admin::CONTROLLER_TIMEOUT_MS;
use millrace_client::clock;
use millrace_client::request_error::check_error_code;
use millrace_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsRequestTopic,
};
use millrace_protocol::messages::create_topics::{
    CreateTopicsRequest, CreateTopicsRequestConfig, CreateTopicsRequestTopic,
};
use serde::Deserialize;

use super::settings::{NewSettings, texts};
use super::{unknown_topic, visible_with};
use crate::call::{Call, Reply};
use crate::change::{Change, Command};
use crate::error::ApiError;
use crate::host::{Operation, Resource};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Create {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    settings: NewSettings,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AddPartitions {
    name: String,
    partitions: i32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Delete {
    name: String,
}

pub(super) fn create(call: &Call<'_>) -> Result<Reply, ApiError> {
    let Create { name, partitions, replication_factor, settings } = call.body()?;
    let mut command = command(call, "--create", &name);
    for (flag, count) in
        [("--partitions", partitions), ("--replication-factor", replication_factor.map(i32::from))]
    {
        match count {
            Some(count @ 1..) => command = command.option(flag, &count.to_string()),
            Some(_) => {
                return Err(ApiError::invalid(
                    "A topic needs at least one partition and one replica.",
                ));
            }
            None => {}
        }
    }
    let mut configs = Vec::new();
    for (name, value) in texts(&settings)? {
        let Some(value) = value else { continue };
        command = command.option("--config", &format!("{name}={value}"));
        configs.push(CreateTopicsRequestConfig { name: name.into(), value: Some(value.into()) });
    }
    let change = Change::new(command);
    let request = CreateTopicsRequest {
        topics: vec![CreateTopicsRequestTopic {
            name: name.as_str().into(),
            num_partitions: partitions.unwrap_or(-1),
            replication_factor: replication_factor.unwrap_or(-1),
            assignments: Vec::new(),
            configs,
        }],
        timeout_ms: CONTROLLER_TIMEOUT_MS,
        validate_only: !change.is_approved(call)?,
    };
    for result in call.cluster().with_any_broker(|client| client.request(&request))?.topics {
        check_error_code("creating the topic", result.error_code, result.error_message.as_ref())?;
    }
    wait_for_metadata(call, &|| partition_count(call, &name) > 0);
    change.reply()
}

pub(super) fn add_partitions(call: &Call<'_>) -> Result<Reply, ApiError> {
    let AddPartitions { name, partitions: count } = call.body()?;
    let change = Change::new(command(call, "--alter", &name).option("--partitions", &count.to_string())).loses(
        "Producers will send most keys to other partitions than before, so the order of old and new records \
         with the same key is lost. Partitions cannot be removed again.",
        &name,
    );
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsRequestTopic {
            name: name.as_str().into(),
            count,
            assignments: None,
        }],
        timeout_ms: CONTROLLER_TIMEOUT_MS,
        validate_only: !change.is_approved(call)?,
    };
    for result in call.cluster().with_any_broker(|client| client.request(&request))?.results {
        check_error_code("adding partitions", result.error_code, result.error_message.as_ref())?;
    }
    wait_for_metadata(call, &|| partition_count(call, &name) >= count as usize);
    change.reply()
}

pub(super) fn delete(call: &Call<'_>) -> Result<Reply, ApiError> {
    let Delete { name } = call.body()?;
    // The real request always goes to the broker, so that the audit log has its denial.
    let loss =
        if call.is_preview { loss_by_deletion(call, &name)? } else { ALL_RECORDS.to_owned() };
    let change = Change::new(command(call, "--delete", &name)).loses(loss, &name);
    if change.is_approved(call)? {
        call.cluster().with_any_broker(|client| client.delete_topic(&name))?;
    }
    wait_for_metadata(call, &|| partition_count(call, &name) == 0);
    change.reply()
}

const ALL_RECORDS: &str =
    "The topic will be deleted with its settings and all its records. This cannot be undone.";

fn loss_by_deletion(call: &Call<'_>, name: &str) -> Result<String, ApiError> {
    if !call.may(Operation::Delete, Resource::Topic, name)?
        && !call.may(Operation::Delete, Resource::Cluster, "")?
    {
        return Err(ApiError::forbidden("You may not delete this topic."));
    }
    call.console.monitor.invalidate();
    let visible = visible_with(call, name)?;
    let topic = visible.find(name).ok_or_else(unknown_topic)?.topic;
    let mut loss = ALL_RECORDS.to_owned();
    match topic.records() {
        Some(0) => loss += " It is empty.",
        Some(1) => loss += " It has 1 record.",
        Some(records) => loss += &format!(" It has up to {records} records."),
        None => {}
    }
    match visible.groups().filter(|it| it.topic(name).is_some()).count() {
        0 => {}
        1 => loss += " 1 group will lose its offsets in it.",
        groups => loss += &format!(" {groups} groups will lose their offsets in it."),
    }
    if visible.snapshot.lacks_offsets {
        loss += " Groups whose offsets the console leaves out may lose them, too.";
    }
    if topic.traffic.records_in > Some(0.0) {
        loss += " Clients are still writing to it.";
    }
    if topic.is_internal {
        loss += " The brokers keep the state of groups or transactions in it.";
    }
    Ok(loss)
}

fn command(call: &Call<'_>, action: &str, name: &str) -> Command {
    // For other actions, the flag is a regular expression. The period is the only special character of a valid name.
    let topic = if action == "--create" { name.to_owned() } else { name.replace('.', r"\.") };
    Command::new(call, "topics").flag(action).option("--topic", &topic)
}

fn partition_count(call: &Call<'_>, name: &str) -> usize {
    let topics = call.console.host.topology().unwrap_or_default().topics;
    topics.iter().find(|it| it.name == name).map_or(0, |it| it.partitions.len())
}

/// Waits about a second at most until this broker knows of a change, so that the next page shows it.
pub(super) fn wait_for_metadata(call: &Call<'_>, is_known: &dyn Fn() -> bool) {
    for attempt in 0..7 {
        if call.is_preview || is_known() {
            return;
        }
        clock::sleep(Duration::from_millis(10 << attempt));
    }
}
