//! `--reset-offsets` of `kafka-consumer-groups`, `kafka-share-groups` and `kafka-streams-groups`.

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
use millrace_engine::codec::Str;
use millrace_engine::text::escape::escape;
use serde_json::json;

use super::{parse_topics, print_failure, reset_file};
use crate::commands::error::{CommandError, invalid, print_error, print_warning};
use crate::commands::table::{self, Column};
use crate::output::Output;

#[derive(Args)]
#[group(conflicts_with_all = ["list", "describe", "delete", "delete_offsets"])]
#[command(group = ArgGroup::new("target"))]
pub(super) struct ResetArgs {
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
    /// Only print the new offsets.
    #[arg(long)]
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

/// What a command adds to [`ResetArgs`]: its kind of group, and its flags that select partitions.
pub(in crate::commands) trait Scope {
    const FLAGS: &str;
    /// The least widths of the columns with names, and of that with offsets.
    const WIDTHS: [usize; 2];

    fn is_given(&self) -> bool;

    fn state(cluster: &mut Cluster, group: &str) -> Result<Str, RequestError>;

    fn committed(cluster: &mut Cluster, group: &str) -> Result<Offsets, RequestError> {
        let committed = cluster.retry(|cluster| cluster.committed_offsets(group, None))?;
        Ok(committed.into_iter().map(|(partition, it)| (partition, it.offset)).collect())
    }

    fn commit(cluster: &mut Cluster, group: &str, offsets: &Offsets) -> Result<(), RequestError> {
        cluster.retry(|cluster| cluster.commit_offsets(&commit_request(group, (-1, ""), offsets)))
    }

    /// The selected partitions. The group has offsets for those in `committed`.
    fn partitions(
        &self,
        cluster: &mut Cluster,
        group: &str,
        committed: &[NamedPartition],
    ) -> Result<Vec<NamedPartition>, CommandError>;
}

impl ResetArgs {
    /// `named` are the values of `--group`.
    pub(super) fn run<'a, S: Scope>(
        &self,
        scope: &S,
        cluster: &mut Cluster,
        (groups, named): (&'a BTreeSet<String>, &[String]),
        out: &mut Output<'_>,
    ) -> Result<Vec<&'a str>, CommandError> {
        if !scope.is_given() && self.from_file.is_none() {
            return invalid(format!("One of the reset scopes should be defined: {}.", S::FLAGS));
        }
        if !self.execute && !self.dry_run {
            print_error("WARN: No action will be performed as the --execute option is missing.");
        }
        let only_group = named.first().filter(|_| named.len() == 1).map(String::as_str);
        let mut file =
            self.from_file.as_ref().map(|path| reset_file::read(path, only_group)).transpose()?;
        let (mut rows, mut done) = (Vec::new(), Vec::new());
        for group in groups {
            let state = match S::state(cluster, group) {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => "Dead".into(),
                state => state?,
            };
            if state != "Empty" && state != "Dead" {
                let text = format!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                );
                print_failure(&text, out)?;
                continue;
            }
            let offsets = match file.as_mut().map(|file| file.remove(group)) {
                None => new_offsets((self, scope), cluster, group, out)?,
                Some(Some(wanted)) => within_logs(cluster, wanted)?,
                Some(None) => {
                    print_failure(&format!("No reset plan for group {group} found"), out)?;
                    continue;
                }
            };
            if self.execute && !offsets.is_empty() {
                S::commit(cluster, group, &offsets)?;
            }
            done.extend(self.execute.then_some(group.as_str()));
            rows.extend(
                offsets.into_iter().map(|(partition, offset)| (group.as_str(), partition, offset)),
            );
        }
        out.set("executed", self.execute);
        let as_json = |(group, partition, offset): &(&str, NamedPartition, i64)| json!({"group": group, "topic": partition.topic, "partition": partition.index, "offset": offset});
        out.extend("offsets", rows.iter().map(as_json));
        if self.export {
            for (group, partition, offset) in &rows {
                writeln!(
                    out,
                    "{}",
                    reset_file::format_line(
                        only_group.is_none().then_some(group),
                        partition,
                        *offset
                    )
                )?;
            }
        }
        writeln!(out)?;
        if !self.export && !groups.is_empty() {
            let columns = [
                Column::fitted("GROUP", S::WIDTHS[0], rows.iter().map(|(group, ..)| group)),
                Column::fitted(
                    "TOPIC",
                    S::WIDTHS[0],
                    rows.iter().map(|(_, partition, _)| &partition.topic),
                ),
                Column::fixed(
                    "PARTITION",
                    10,
                    rows.iter().map(|(_, partition, _)| partition.index),
                ),
                Column::fixed("NEW-OFFSET", S::WIDTHS[1], rows.iter().map(|(.., offset)| offset)),
            ];
            table::print(&columns, out)?;
        }
        Ok(done)
    }
}

/// The partitions that the values of `--topic` name.
pub(in crate::commands) fn selected_partitions(
    cluster: &mut Cluster,
    flags: &[String],
) -> Result<Vec<NamedPartition>, CommandError> {
    let (topics, mut partitions) = parse_topics(flags)?;
    cluster.retry(|cluster| cluster.refresh_metadata(TopicSelection::Named(&topics)))?;
    for topic in &topics {
        cluster.last_metadata().topic(topic)?;
        partitions.extend(cluster.last_metadata().partitions(topic));
    }
    Ok(partitions)
}

fn new_offsets<S: Scope>(
    (reset, scope): (&ResetArgs, &S),
    cluster: &mut Cluster,
    group: &str,
    out: &mut Output<'_>,
) -> Result<Offsets, CommandError> {
    let committed = S::committed(cluster, group)?;
    let mut partitions =
        scope.partitions(cluster, group, &Vec::from_iter(committed.keys().cloned()))?;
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
            Some(committed) => Ok((partition, committed.saturating_add(shift))),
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
            *offset = committed.get(partition).copied().unwrap_or(*offset);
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
pub(in crate::commands) fn look_up(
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
