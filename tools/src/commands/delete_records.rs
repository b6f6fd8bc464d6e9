//! `kafka-delete-records`.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use millrace_admin::fan_out::{Outcomes, ask_leaders, broker_timeout_ms, find_leaders};
use millrace_client::cluster::Cluster;
use millrace_client::offsets::Offsets;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::check_error_code;
use millrace_formats::text::escape::escape;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_records::{
    DeleteRecordsRequest, DeleteRecordsRequestPartition, DeleteRecordsRequestTopic,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

use super::connection::ConnectionArgs;
use super::error::{CommandError, exception, invalid};
use super::get_offsets::{LATEST, list_offsets};
use super::json_file;
use crate::output::Output;

/// The offset that stands for the high watermark.
const ALL_RECORDS: i64 = -1;

#[derive(Args)]
#[command(infer_long_args = true)]
pub(super) struct DeleteRecordsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The first offsets to keep, as `{"version": 1, "partitions": [{"topic": "a", "partition": 0, "offset": 5}]}`. The offset -1 deletes
    /// all records.
    #[arg(long, value_name = "FILE")]
    offset_json_file: PathBuf,
}

/// Like Kafka, ignores other fields. Without `flatten`, serde would also accept an array for an object.
#[derive(Deserialize)]
#[serde(expecting = "an object with the field `partitions`")]
struct OffsetFile {
    version: Option<i32>,
    partitions: Vec<Entry>,
    #[serde(flatten)]
    _others: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with the fields `topic`, `partition` and `offset`")]
struct Entry {
    topic: String,
    partition: i32,
    offset: i64,
    #[serde(flatten)]
    _others: IgnoredAny,
}

impl DeleteRecordsArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let path = &self.offset_json_file;
        let refuse = |reason| invalid(format!("{}: {reason}; nothing was deleted", path.display()));
        let mut offsets = match offsets_of(json_file::read(path)?) {
            Ok(offsets) => offsets,
            Err(reason) => return refuse(reason),
        };
        let cluster = &mut self.connection.admin()?.cluster;
        let partitions: Vec<_> = offsets.keys().cloned().collect();
        find_leaders(cluster, &partitions)?;
        if let Err(reason) = check(cluster, &partitions, &mut offsets) {
            return refuse(reason);
        }
        // The deletion comes first, because a closed output counts as success.
        let outcomes = delete(cluster, &partitions, &|partition| offsets[partition]);
        writeln!(out, "Executing records delete operation\nRecords delete operation completed:")?;
        let to_json = |(it, outcome): (&NamedPartition, &Result<i64, _>)| json!({"topic": it.topic, "partition": it.index, "low_watermark": outcome.as_ref().ok()});
        out.extend("partitions", outcomes.iter().map(to_json));
        for (partition, outcome) in &outcomes {
            let result = match outcome {
                Ok(offset) => format!("low_watermark: {offset}"),
                Err(error) => {
                    out.record_error(&error.to_string());
                    format!("error: {}", exception(error))
                }
            };
            writeln!(out, "partition: {}\t{result}", escape(&partition.to_string()))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn offsets_of(file: OffsetFile) -> Result<Offsets, String> {
    if let Some(version) = file.version.filter(|version| *version != 1) {
        return Err(format!("version {version} is not supported: use 1"));
    }
    let mut offsets = BTreeMap::new();
    for Entry { topic, partition, offset, .. } in file.partitions {
        let partition = NamedPartition { topic, index: partition };
        if offset < ALL_RECORDS {
            return Err(format!("the offset of {partition} is {offset}: use -1 for all records"));
        }
        if offsets.insert(partition.clone(), offset).is_some() {
            return Err(format!("{partition} is listed more than once"));
        }
    }
    Ok(offsets)
}

/// Finds what would let a part of the deletions fail. Replaces [`ALL_RECORDS`], so that a repeated request spares newer records.
fn check(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    offsets: &mut Offsets,
) -> Result<(), String> {
    // No record precedes offset 0, but the leader checks the permission and the cleanup policy.
    for (partition, outcome) in delete(cluster, partitions, &|_| 0) {
        outcome.map_err(|error| match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition) => format!("{partition} does not exist"),
            Some(ErrorCode::PolicyViolation) => {
                format!("the cleanup.policy of {partition} does not include delete")
            }
            Some(ErrorCode::TopicAuthorizationFailed) => {
                format!("{error}: the user needs Delete on the topic")
            }
            _ => error.to_string(),
        })?;
    }
    for (partition, outcome) in list_offsets(cluster, partitions, LATEST) {
        let (offset, end) = (offsets[&partition], outcome.map_err(|error| error.to_string())?);
        if offset > end {
            return Err(format!(
                "offset {offset} is beyond the end of {partition} at {end}: use -1 for all records"
            ));
        } else if offset == ALL_RECORDS {
            offsets.insert(partition, end);
        }
    }
    Ok(())
}

/// Returns the lowest start offset among the replicas of each partition.
fn delete(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    offset_of: &dyn Fn(&NamedPartition) -> i64,
) -> Outcomes<i64> {
    let timeout_ms = broker_timeout_ms(cluster);
    ask_leaders(cluster, partitions, None, &mut |client, partitions| {
        let entries = partitions.iter().map(|it| {
            (it, DeleteRecordsRequestPartition { partition_index: it.index, offset: offset_of(it) })
        });
        let topics =
            by_topic(entries, |name, partitions| DeleteRecordsRequestTopic { name, partitions });
        let mut outcomes = Outcomes::new();
        for topic in client.request(&DeleteRecordsRequest { topics, timeout_ms })?.topics {
            for found in topic.partitions {
                let partition = NamedPartition::new(&topic.name, found.partition_index);
                let what = format!("deleting records of {partition}");
                let result = check_error_code(&what, found.error_code, None);
                outcomes.insert(partition, result.map(|()| found.low_watermark));
            }
        }
        Ok(outcomes)
    })
}
