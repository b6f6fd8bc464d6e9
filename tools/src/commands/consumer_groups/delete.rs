//! `kafka-consumer-groups --delete` and `--delete-offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use millrace_admin::groups::delete_group;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::text::escape::escape;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use serde_json::json;

use super::print_failure;
use crate::commands::error::{CommandError, exception, message};
use crate::commands::table::{self, Column, or_missing};
use crate::output::Output;

pub(in crate::commands) const SUCCESSFUL: &str = "Successful";

/// Deletes groups of a kind, except those for which `refuse` has a reason. Returns the deleted ones.
pub(in crate::commands) fn delete_groups<'a>(
    cluster: &mut Cluster,
    (kind, groups): (&str, &'a BTreeSet<String>),
    refuse: impl Fn(&str) -> Option<String>,
    out: &mut Output<'_>,
) -> Result<Vec<&'a str>, CommandError> {
    let (mut deleted, mut failures) = (Vec::new(), Vec::new());
    for group in groups {
        match refuse(group).or_else(|| delete_group(cluster, group).err().map(|it| exception(&it)))
        {
            None => deleted.push(group.as_str()),
            Some(why) => {
                failures.push(format!("* Group '{group}' could not be deleted due to: {why}"))
            }
        }
    }
    out.set("deleted", &deleted);
    let names = deleted.iter().map(|group| format!("'{}'", escape(group)));
    let names = names.collect::<Vec<_>>().join(", ");
    if failures.is_empty() {
        writeln!(out, "Deletion of requested {kind} groups ({names}) was successful.")?;
        return Ok(deleted);
    }
    print_failure(&format!("Deletion of some {kind} groups failed:"), out)?;
    failures.iter().try_for_each(|failure| out.error(failure))?;
    if !deleted.is_empty() {
        // Only this one of Kafka's tools ends the sentence.
        let end = if kind == "streams" { "." } else { "" };
        writeln!(out, "\nThese {kind} groups were deleted successfully: {names}{end}")?;
    }
    Ok(deleted)
}

/// Why a group in `state` cannot be deleted. `title` is its type at the start of a sentence.
pub(in crate::commands) fn refuse_unless_empty(
    title: &str,
    group: &str,
    state: &str,
) -> Option<String> {
    let class = "org.apache.kafka.common.errors.GroupNotEmptyException";
    (state != "Empty").then(|| format!("{class}: {title} group '{group}' is not EMPTY."))
}

pub(in crate::commands) fn delete_offsets(
    cluster: &mut Cluster,
    group: &str,
    (topics, mut partitions): (Vec<String>, Vec<NamedPartition>),
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let status = |error: Option<&RequestError>| {
        error.map_or(SUCCESSFUL.into(), |error| format!("Error: {}", exception(error)))
    };
    // A topic that does not exist has the partition -1.
    let mut rows: BTreeMap<NamedPartition, String> = BTreeMap::new();
    cluster.retry(|cluster| cluster.refresh_metadata(TopicSelection::Named(&topics)))?;
    for topic in &topics {
        partitions.extend(cluster.last_metadata().partitions(topic));
        if let Err(error) = cluster.last_metadata().topic(topic) {
            rows.insert(NamedPartition::new(topic, -1), status(Some(&error)));
        }
    }
    let unique: BTreeSet<_> = partitions.iter().collect();
    let indexes = unique.into_iter().map(|partition| {
        (partition, OffsetDeleteRequestPartition { partition_index: partition.index })
    });
    let request = OffsetDeleteRequest {
        group_id: group.into(),
        topics: by_topic(indexes, |name, partitions| OffsetDeleteRequestTopic { name, partitions }),
    };
    let what = "deleting offsets";
    let response = cluster.retry(|cluster| {
        cluster.with_coordinator(group, |client| {
            let response = client.request(&request)?;
            check_error_code(what, response.error_code, None).map(|()| response)
        })
    });
    match response {
        Ok(response) => {
            let mut has_failures = false;
            for topic in &response.topics {
                for partition in &topic.partitions {
                    has_failures |= partition.error_code != ErrorCode::None.code();
                    let error = check_error_code(what, partition.error_code, None).err();
                    rows.insert(
                        NamedPartition::new(&topic.name, partition.partition_index),
                        status(error.as_ref()),
                    );
                }
            }
            if has_failures {
                print_failure(
                    "Encountered some partition-level error, see the follow-up details.",
                    out,
                )?;
            } else {
                writeln!(
                    out,
                    "Request succeeded for deleting offsets from group {}.",
                    escape(group)
                )?;
            }
        }
        Err(error) => {
            print_failure(&message(&error), out)?;
            rows.extend(partitions.into_iter().map(|partition| (partition, status(Some(&error)))));
        }
    }
    for (partition, status) in &rows {
        let NamedPartition { topic, index } = partition;
        let index = (*index >= 0).then_some(index);
        out.push("partitions", json!({"topic": topic, "partition": index, "status": status}));
        if status != SUCCESSFUL {
            out.record_error(&format!("{topic}: {status}"));
        }
    }
    writeln!(out)?;
    let index =
        |partition: &NamedPartition| or_missing(Some(partition.index).filter(|index| *index >= 0));
    let columns = [
        Column::fitted("TOPIC", 15, rows.keys().map(|partition| &partition.topic)),
        Column::fixed("PARTITION", 10, rows.keys().map(index)),
        Column::fixed("STATUS", 15, rows.values()),
    ];
    Ok(table::print(&columns, out)?)
}
