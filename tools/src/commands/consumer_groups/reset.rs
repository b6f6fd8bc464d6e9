//! `kafka-consumer-groups --reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};
use millrace::protocol::ErrorCode;
use millrace_client::admin::OffsetSpec;
use millrace_client::clock::unix_ms;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::offsets::{Offsets, commit_request};
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::RequestError;
use millrace_engine::text::escape::escape;
use serde_json::json;

use super::group::describe_group;
use super::{GroupsArgs, print_failure, reset_file};
use crate::commands::error::{CommandError, invalid, print_error, print_warning};
use crate::commands::table::{self, Column};
use crate::output::Output;

#[derive(Args)]
#[group(conflicts_with_all = ["list", "describe", "delete", "delete_offsets"])]
#[command(group = ArgGroup::new("target"))]
pub(super) struct ResetArgs {
    /// Reset all topics for which the group has offsets.
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// Reset to the first record.
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Reset to the end.
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Reset to the committed offset, or to the end if there is none.
    #[arg(long, group = "target")]
    to_current: bool,
    /// Reset to this offset.
    #[arg(long, group = "target", value_name = "OFFSET", allow_negative_numbers = true)]
    to_offset: Option<i64>,
    /// Add this number, which may be negative, to the committed offset.
    #[arg(long, group = "target", value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Reset to a time such as 2026-01-31T12:00:00.000, in UTC unless an offset follows.
    #[arg(long, group = "target", value_name = "TIME", value_parser = parse_time)]
    to_datetime: Option<i64>,
    /// Reset to a time that long ago, such as P1DT2H30M.
    #[arg(long, group = "target", value_name = "DURATION", value_parser = parse_time_ago)]
    by_duration: Option<i64>,
    /// Reset to the offsets in a file that --export has written.
    #[arg(long, group = "target", value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Change the offsets.
    #[arg(long)]
    execute: bool,
    /// Only print the new offsets. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print the new offsets as CSV.
    #[arg(long)]
    export: bool,
}

/// Returns milliseconds since 1970.
fn parse_time(text: &str) -> Result<i64, jiff::Error> {
    let in_utc = |_| TimeZone::UTC.to_timestamp(text.parse::<DateTime>()?);
    Ok(text.parse::<Timestamp>().or_else(in_utc)?.as_millisecond())
}

/// Returns milliseconds since 1970.
fn parse_time_ago(text: &str) -> Result<i64, jiff::Error> {
    let duration = text.parse::<Span>()?.to_duration(SpanRelativeTo::days_are_24_hours())?;
    Ok(unix_ms().saturating_sub(duration.as_millis() as i64))
}

pub(super) fn reset_offsets(
    args: &GroupsArgs,
    cluster: &mut Cluster,
    groups: &BTreeSet<String>,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let reset = &args.reset;
    if !reset.all_topics && args.topic.is_empty() && reset.from_file.is_none() {
        return invalid("One of the reset scopes should be defined: --all-topics, --topic.");
    }
    if !reset.execute && !reset.dry_run {
        print_error("WARN: No action will be performed as the --execute option is missing.");
    }
    let only_group = args.group.first().filter(|_| args.group.len() == 1).map(String::as_str);
    let mut file =
        reset.from_file.as_ref().map(|path| reset_file::read(path, only_group)).transpose()?;
    let mut rows = Vec::new();
    for group in groups {
        let state = match describe_group(cluster, group) {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => "Dead".into(),
            described => described?.state,
        };
        if state != "Empty" && state != "Dead" {
            let text = format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            );
            print_failure(&text, out)?;
            continue;
        }
        let offsets = match file.as_mut().map(|file| file.remove(group)) {
            None => new_offsets(args, cluster, group, out)?,
            Some(Some(wanted)) => within_logs(cluster, wanted)?,
            Some(None) => {
                print_failure(&format!("No reset plan for group {group} found"), out)?;
                continue;
            }
        };
        if reset.execute && !offsets.is_empty() {
            cluster.retry(|cluster| {
                cluster.commit_offsets(&commit_request(group, (-1, ""), &offsets))
            })?;
        }
        rows.extend(
            offsets.into_iter().map(|(partition, offset)| (group.as_str(), partition, offset)),
        );
    }
    out.set("executed", reset.execute);
    let as_json = |(group, partition, offset): &(&str, NamedPartition, i64)| json!({"group": group, "topic": partition.topic, "partition": partition.index, "offset": offset});
    out.extend("offsets", rows.iter().map(as_json));
    if reset.export {
        for (group, partition, offset) in &rows {
            writeln!(
                out,
                "{}",
                reset_file::format_line(only_group.is_none().then_some(group), partition, *offset)
            )?;
        }
    }
    writeln!(out)?;
    if !reset.export && !groups.is_empty() {
        let columns = [
            Column::fitted("GROUP", 15, rows.iter().map(|(group, ..)| group)),
            Column::fitted("TOPIC", 15, rows.iter().map(|(_, partition, _)| &partition.topic)),
            Column::fixed("PARTITION", 10, rows.iter().map(|(_, partition, _)| partition.index)),
            Column::fixed("NEW-OFFSET", 0, rows.iter().map(|(.., offset)| offset)),
        ];
        table::print(&columns, out)?;
    }
    Ok(())
}

fn new_offsets(
    args: &GroupsArgs,
    cluster: &mut Cluster,
    group: &str,
    out: &mut Output<'_>,
) -> Result<Offsets, CommandError> {
    let reset = &args.reset;
    let committed = cluster.retry(|cluster| cluster.committed_offsets(group, None))?;
    let (topics, mut partitions) = args.selected_topics()?;
    cluster.retry(|cluster| cluster.refresh_metadata(TopicSelection::Named(&topics)))?;
    for topic in &topics {
        cluster.last_metadata().topic(topic)?;
        partitions.extend(cluster.last_metadata().partitions(topic));
    }
    partitions.extend(committed.keys().filter(|_| reset.all_topics).cloned());
    partitions.sort();
    partitions.dedup();
    if let Some(offset) = reset.to_offset {
        return Ok(within_logs(
            cluster,
            partitions.into_iter().map(|partition| (partition, offset)).collect(),
        )?);
    }
    if let Some(shift) = reset.shift_by {
        let shifted = partitions.into_iter().map(|partition| match committed.get(&partition) {
            Some(committed) => Ok((partition, committed.offset.saturating_add(shift))),
            None => invalid(format!("Cannot shift offset for partition {partition} since there is no current committed offset")),
        });
        return Ok(within_logs(cluster, shifted.collect::<Result<_, _>>()?)?);
    }
    let mut offsets = look_up(
        cluster,
        &partitions,
        if reset.to_earliest { OffsetSpec::Earliest } else { OffsetSpec::Latest },
    )?;
    if reset.to_current {
        for (partition, offset) in &mut offsets {
            *offset = committed.get(partition).map_or(*offset, |committed| committed.offset);
        }
    }
    if let Some(time) = reset.to_datetime.or(reset.by_duration) {
        for (partition, offset) in look_up(cluster, &partitions, OffsetSpec::Timestamp(time))? {
            if offset >= 0 {
                offsets.insert(partition, offset);
            } else if !reset.export {
                let (index, topic) = (partition.index, escape(&partition.topic));
                writeln!(
                    out,
                    "\nWarn: Partition {index} from topic {topic} is empty. Falling back to latest known offset."
                )?;
            }
        }
    }
    Ok(offsets)
}

/// Moves offsets that are outside of their logs to the nearest end.
fn within_logs(cluster: &mut Cluster, mut offsets: Offsets) -> Result<Offsets, RequestError> {
    let partitions: Vec<_> = offsets.keys().cloned().collect();
    let starts = look_up(cluster, &partitions, OffsetSpec::Earliest)?;
    let ends = look_up(cluster, &partitions, OffsetSpec::Latest)?;
    for (partition, offset) in &mut offsets {
        let valid = (*offset).max(starts[partition]).min(ends[partition]);
        if valid != *offset {
            print_warning(&format!("offset {offset} is not in {partition}; using {valid}"));
            *offset = valid;
        }
    }
    Ok(offsets)
}

/// Returns an offset for every partition. Fails at once if one does not exist or has no leader.
fn look_up(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    spec: OffsetSpec,
) -> Result<Offsets, RequestError> {
    let topics =
        by_topic(partitions.iter().map(|partition| (partition, ())), |name, _| String::from(name));
    let mut found = BTreeMap::new();
    cluster.retry(|cluster| {
        cluster.refresh_metadata(TopicSelection::Named(&topics))?;
        match partitions
            .iter()
            .try_for_each(|partition| cluster.last_metadata().leader(partition).map(drop))
        {
            Ok(()) => cluster.find_offsets(partitions, spec, &mut found).map(Ok),
            missing => Ok(missing),
        }
    })??;
    Ok(found)
}
