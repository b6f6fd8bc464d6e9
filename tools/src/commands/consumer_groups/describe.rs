//! `kafka-consumer-groups --describe`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::Write;
use std::iter::{once, repeat_n};

use millrace_client::admin::OffsetSpec;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::offsets::Offsets;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::RequestError;

use super::group::{GroupDescription, MemberDescription, describe_group};
use super::{GroupsArgs, markers, print_failure};
use crate::commands::error::{CommandError, invalid, print_error};
use crate::commands::table::{self, Column, MISSING, or_missing};

pub(super) fn print(
    args: &GroupsArgs,
    cluster: &mut Cluster,
    groups: &BTreeSet<String>,
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    if args.state.as_ref().is_some_and(|states| !states.is_empty()) {
        return invalid("--describe takes --state without a value");
    }
    let descriptions =
        groups.iter().map(|name| describe_group(cluster, name)).collect::<Result<Vec<_>, _>>()?;
    for (name, group) in groups.iter().zip(&descriptions) {
        let remark = match group.state.as_str() {
            "Dead" => {
                print_failure(&format!("Consumer group '{name}' does not exist."), out)?;
                continue;
            }
            "Stable" => None,
            "Empty" => Some(format!("Consumer group '{name}' has no active members.")),
            _ => Some(format!("Warning: Consumer group '{name}' is rebalancing.")),
        };
        if let Some(remark) = remark {
            out.flush()?;
            print_error("");
            print_error(&remark);
        }
        let columns = if args.members {
            member_columns(name, group, args.verbose)
        } else if args.state.is_some() {
            state_columns(cluster, name, group, args.verbose)?
        } else {
            offset_columns(cluster, name, group, args.verbose)?
        };
        if !columns.is_empty() {
            writeln!(out)?;
            table::print(&columns, out)?;
        }
    }
    Ok(())
}

/// There are no columns if the group has neither offsets nor assigned partitions.
fn offset_columns(
    cluster: &mut Cluster,
    name: &str,
    group: &GroupDescription,
    is_verbose: bool,
) -> Result<Vec<Column>, RequestError> {
    let committed = cluster.retry(|cluster| cluster.committed_offsets(name, None))?;
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by_key(|member| Reverse(member.assignment.len()));
    let mut rows: Vec<(&NamedPartition, Option<&MemberDescription>)> = Vec::new();
    for member in members {
        rows.extend(member.assignment.iter().map(|partition| (partition, Some(member))));
    }
    let assigned: BTreeSet<_> = rows.iter().map(|(partition, _)| *partition).collect();
    rows.extend(
        committed
            .keys()
            .filter(|partition| !assigned.contains(partition))
            .map(|partition| (partition, None)),
    );
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let ends =
        end_offsets(cluster, &rows.iter().map(|(partition, _)| *partition).collect::<Vec<_>>())?;
    let partitions = || rows.iter().map(|(partition, _)| *partition);
    let of_member = |field: fn(&MemberDescription) -> &str| {
        rows.iter().map(move |(_, member)| member.map_or(MISSING, field))
    };
    let offset = |partition| committed.get(partition).map(|committed| committed.offset);
    let unread = |partition| Some((partition, offset(partition)?..*ends.get(partition)?));
    let markers = markers::count(cluster, partitions().filter_map(unread));
    let lag = |partition| {
        let offsets = ends.get(partition)?.saturating_sub(offset(partition)?);
        Some(offsets - markers.get(partition).unwrap_or(&0))
    };
    let mut columns = vec![
        Column::fitted("GROUP", 15, repeat_n(name, rows.len())),
        Column::fitted("TOPIC", 15, partitions().map(|partition| &partition.topic)),
        Column::fixed("PARTITION", 10, partitions().map(|partition| partition.index)),
        Column::fixed("CURRENT-OFFSET", 15, partitions().map(offset).map(or_missing)),
        Column::fixed(
            "LOG-END-OFFSET",
            15,
            partitions().map(|partition| or_missing(ends.get(partition))),
        ),
        Column::fixed("LAG", 15, partitions().map(lag).map(or_missing)),
        Column::fitted("CONSUMER-ID", 15, of_member(|member| &member.id)),
        Column::fitted("HOST", 15, of_member(|member| &member.host)),
        Column::fixed("CLIENT-ID", 0, of_member(|member| &member.client_id)),
    ];
    if is_verbose {
        let epoch = |partition| {
            committed.get(partition).map(|found| found.leader_epoch).filter(|epoch| *epoch >= 0)
        };
        columns
            .insert(3, Column::fixed("LEADER-EPOCH", 15, partitions().map(epoch).map(or_missing)));
    }
    Ok(columns)
}

/// Omits partitions without a leader.
fn end_offsets(
    cluster: &mut Cluster,
    partitions: &[&NamedPartition],
) -> Result<Offsets, RequestError> {
    let topics =
        by_topic(partitions.iter().map(|partition| (*partition, ())), |name, _| String::from(name));
    let mut ends = Offsets::new();
    cluster.retry(|cluster| {
        cluster.refresh_metadata(TopicSelection::Named(&topics))?;
        let led = partitions
            .iter()
            .copied()
            .filter(|partition| cluster.last_metadata().leader(partition).is_ok());
        let led: Vec<_> = led.cloned().collect();
        cluster.find_offsets(&led, OffsetSpec::Latest, &mut ends)
    })?;
    Ok(ends)
}

fn member_columns(name: &str, group: &GroupDescription, is_verbose: bool) -> Vec<Column> {
    let members = || group.members.iter();
    let count = group.members.len();
    let mut columns = vec![
        Column::fitted("GROUP", 15, repeat_n(name, count)),
        Column::fitted("CONSUMER-ID", 15, members().map(|member| &member.id)),
        Column::fitted("HOST", 15, members().map(|member| &member.host)),
        Column::fitted("CLIENT-ID", 15, members().map(|member| &member.client_id)),
        Column::fixed("#PARTITIONS", 15, members().map(|member| member.assignment.len())),
    ];
    if members().any(|member| !member.instance_id.is_empty()) {
        columns.insert(
            2,
            Column::fitted("GROUP-INSTANCE-ID", 17, members().map(|member| &member.instance_id)),
        );
    }
    if !is_verbose {
        // Kafka's lines end with a separator.
        columns.push(Column::fixed("", 0, repeat_n("", count)));
        return columns;
    }
    columns.extend([
        Column::fixed("CURRENT-EPOCH", 15, members().map(|member| or_missing(member.epoch))),
        Column::fitted(
            "CURRENT-ASSIGNMENT",
            20,
            members().map(|member| assignment_text(&member.assignment)),
        ),
        Column::fixed("TARGET-EPOCH", 15, repeat_n(or_missing(group.assignment_epoch), count)),
        Column::fitted(
            "TARGET-ASSIGNMENT",
            20,
            members().map(|member| assignment_text(&member.target_assignment)),
        ),
    ]);
    if [true, false].iter().all(|kind| members().any(|member| member.is_upgraded == Some(*kind))) {
        columns.push(Column::fixed(
            "UPGRADED",
            0,
            members().map(|member| or_missing(member.is_upgraded)),
        ));
    }
    columns
}

/// For example `a:0,1;b:2`.
fn assignment_text(partitions: &BTreeSet<NamedPartition>) -> String {
    let indexes = partitions.iter().map(|partition| (partition, partition.index.to_string()));
    let topics = by_topic(indexes, |name, indexes| format!("{name}:{}", indexes.join(",")));
    if topics.is_empty() { MISSING.into() } else { topics.join(";") }
}

fn state_columns(
    cluster: &mut Cluster,
    name: &str,
    group: &GroupDescription,
    is_verbose: bool,
) -> Result<Vec<Column>, RequestError> {
    let coordinator = cluster.retry(|cluster| cluster.coordinator(name))?;
    let assignor = Some(&group.assignor).filter(|assignor| !assignor.is_empty());
    let mut columns = vec![
        Column::fitted("GROUP", 15, once(name)),
        Column::fitted(
            "COORDINATOR (ID)",
            25,
            once(format!("{}  ({})", coordinator.address, coordinator.id)),
        ),
        Column::fixed("ASSIGNMENT-STRATEGY", 20, once(or_missing(assignor))),
        Column::fixed("STATE", 20, once(&group.state)),
    ];
    if is_verbose {
        columns.push(Column::fixed("GROUP-EPOCH", 15, once(or_missing(group.epoch))));
        columns.push(Column::fixed(
            "TARGET-ASSIGNMENT-EPOCH",
            25,
            once(or_missing(group.assignment_epoch)),
        ));
    }
    columns.push(Column::fixed("#MEMBERS", 0, once(group.members.len())));
    Ok(columns)
}
