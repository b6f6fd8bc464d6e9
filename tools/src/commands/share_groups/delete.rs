//! `kafka-share-groups --delete` and `--delete-offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use millrace_client::cluster::Cluster;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use serde_json::json;

use super::TYPE;
use crate::commands::consumer_groups::delete::{self, SUCCESSFUL};
use crate::commands::consumer_groups::{list, print_failure};
use crate::commands::error::{CommandError, message};
use crate::commands::table::{self, Column};
use crate::output::Output;

pub(super) fn delete_groups(
    cluster: &mut Cluster,
    groups: &BTreeSet<String>,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let existing = list::states_of_type(cluster, TYPE)?;
    let refuse = |group: &str| match existing.get(group) {
        Some(state) => delete::refuse_unless_empty("Share", group, state),
        None => Some(format!(
            "org.apache.kafka.common.errors.GroupIdNotFoundException: Group '{group}' is not a share group."
        )),
    };
    delete::delete_groups(cluster, (TYPE, groups), refuse, out).map(drop)
}

pub(super) fn delete_offsets(
    cluster: &mut Cluster,
    group: &str,
    topics: &[String],
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let topics: BTreeSet<&str> = topics.iter().map(String::as_str).collect();
    let named = topics
        .iter()
        .map(|name| DeleteShareGroupOffsetsRequestTopic { topic_name: (*name).into() });
    let request =
        DeleteShareGroupOffsetsRequest { group_id: group.into(), topics: named.collect() };
    let what = "deleting offsets";
    let response = cluster.retry(|cluster| {
        cluster.with_coordinator(group, |client| {
            let response = client.request(&request)?;
            check_error_code(what, response.error_code, response.error_message.as_ref())
                .map(|()| response)
        })
    });
    let failure = |error: &RequestError| format!("Error: {}", message(error));
    let mut rows: BTreeMap<&str, String> = BTreeMap::new();
    match &response {
        Ok(response) => {
            for topic in &response.responses {
                let error =
                    check_error_code(what, topic.error_code, topic.error_message.as_ref()).err();
                rows.insert(&topic.topic_name, error.as_ref().map_or(SUCCESSFUL.into(), failure));
            }
        }
        Err(error) => {
            print_failure(&message(error), out)?;
            rows.extend(topics.into_iter().map(|topic| (topic, failure(error))));
        }
    }
    for (topic, status) in &rows {
        out.push("topics", json!({"topic": topic, "status": status}));
        if status != SUCCESSFUL {
            out.record_error(&format!("{topic}: {status}"));
        }
    }
    writeln!(out)?;
    let columns =
        [Column::fitted("TOPIC", 15, rows.keys()), Column::fixed("STATUS", 0, rows.values())];
    Ok(table::print(&columns, out)?)
}
