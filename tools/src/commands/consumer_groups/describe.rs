//! `kafka-consumer-groups --describe`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::Write;
use std::iter::{once, repeat_n};

use millrace_admin::groups::consumer::describe_group;
use millrace_admin::groups::{GroupDescription, MemberDescription};
use millrace_client::admin::OffsetSpec;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::offsets::Offsets;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::RequestError;
use serde_json::{Value, json};

use super::args::{DescribePlan, GroupView};
use super::{markers, print_failure};
use crate::commands::error::{CommandError, print_error};
use crate::commands::table::{self, Column, MISSING, or_missing};
use crate::output::Output;

pub(super) fn print(
    DescribePlan { groups, view, is_verbose }: DescribePlan,
    cluster: &mut Cluster,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let descriptions =
        groups.iter().map(|name| describe_group(cluster, name)).collect::<Result<Vec<_>, _>>()?;
    out.set("groups", json!([]));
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
        if out.is_json() {
            let described = group_json(cluster, name, group, view == GroupView::Offsets)?;
            out.push("groups", described);
            continue;
        }
        if let Some(remark) = remark {
            out.flush()?;
            print_error("");
            print_error(&remark);
        }
        let columns = if view == GroupView::Members {
            member_columns(name, group, is_verbose)
        } else if view == GroupView::State {
            state_columns(cluster, name, group, is_verbose)?
        } else {
            offset_columns(name, &offset_rows(cluster, name, &group.members)?, is_verbose)
        };
        if !columns.is_empty() {
            writeln!(out)?;
            table::print(&columns, out)?;
        }
    }
    Ok(())
}

pub(in crate::commands) fn group_json(
    cluster: &mut Cluster,
    name: &str,
    group: &GroupDescription,
    has_offsets: bool,
) -> Result<Value, RequestError> {
    let partitions = |all: &BTreeSet<NamedPartition>| -> Value {
        all.iter().map(|it| json!({"topic": it.topic, "partition": it.index})).collect()
    };
    let members = group.members.iter().map(|member| {
        json!({
            "member_id": member.id.as_str(),
            "instance_id": Some(member.instance_id.as_str()).filter(|id| !id.is_empty()),
            "host": member.host.as_str(),
            "client_id": member.client_id.as_str(),
            "epoch": member.epoch,
            "assignment": partitions(&member.assignment),
            "target_assignment": partitions(&member.target_assignment),
        })
    });
    let mut described = json!({
        "group": name,
        "state": group.state.as_str(),
        "coordinator": cluster.retry(|cluster| cluster.coordinator(name))?.id,
        "assignor": Some(group.assignor.as_str()).filter(|name| !name.is_empty()),
        "epoch": group.epoch,
        "target_assignment_epoch": group.assignment_epoch,
        "members": members.collect::<Value>(),
    });
    if has_offsets {
        described["offsets"] =
            offset_rows(cluster, name, &group.members)?.iter().map(OffsetRow::to_json).collect();
    }
    Ok(described)
}

/// The progress of a group in a partition.
pub(in crate::commands) struct OffsetRow<'a> {
    pub(in crate::commands) partition: NamedPartition,
    member: Option<&'a MemberDescription>,
    pub(in crate::commands) offset: Option<i64>,
    pub(in crate::commands) leader_epoch: Option<i32>,
    pub(in crate::commands) end: Option<i64>,
    pub(in crate::commands) lag: Option<i64>,
}

impl OffsetRow<'_> {
    pub(in crate::commands) fn to_json(&self) -> Value {
        json!({
            "topic": self.partition.topic,
            "partition": self.partition.index,
            "offset": self.offset,
            "leader_epoch": self.leader_epoch,
            "log_end_offset": self.end,
            "lag": self.lag,
            "member_id": self.member.map(|member| member.id.as_str()),
        })
    }
}

/// The partitions that are assigned or have an offset.
pub(in crate::commands) fn offset_rows<'a>(
    cluster: &mut Cluster,
    name: &str,
    members: &'a [MemberDescription],
) -> Result<Vec<OffsetRow<'a>>, RequestError> {
    let committed = cluster.retry(|cluster| cluster.committed_offsets(name, None))?;
    let mut members: Vec<_> = members.iter().collect();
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
    let offset = |partition| committed.get(partition).map(|committed| committed.offset);
    let unread = |partition| Some((partition, offset(partition)?..*ends.get(partition)?));
    let markers = markers::count(cluster, partitions().filter_map(unread));
    let lag = |partition| {
        let offsets = ends.get(partition)?.saturating_sub(offset(partition)?);
        Some(offsets - markers.get(partition).unwrap_or(&0))
    };
    let row = |&(partition, member): &(_, _)| OffsetRow {
        partition: NamedPartition::clone(partition),
        member,
        offset: offset(partition),
        leader_epoch: committed.get(partition).map(|it| it.leader_epoch).filter(|it| *it >= 0),
        end: ends.get(partition).copied(),
        lag: lag(partition),
    };
    Ok(rows.iter().map(row).collect())
}

/// There are no columns without rows.
fn offset_columns(name: &str, rows: &[OffsetRow<'_>], is_verbose: bool) -> Vec<Column> {
    if rows.is_empty() {
        return Vec::new();
    }
    let of_member = |field: fn(&MemberDescription) -> &str| {
        rows.iter().map(move |row| row.member.map_or(MISSING, field))
    };
    let mut columns = vec![
        Column::fitted("GROUP", 15, repeat_n(name, rows.len())),
        Column::fitted("TOPIC", 15, rows.iter().map(|row| &row.partition.topic)),
        Column::fixed("PARTITION", 10, rows.iter().map(|row| row.partition.index)),
        Column::fixed("CURRENT-OFFSET", 15, rows.iter().map(|row| or_missing(row.offset))),
        Column::fixed("LOG-END-OFFSET", 15, rows.iter().map(|row| or_missing(row.end))),
        Column::fixed("LAG", 15, rows.iter().map(|row| or_missing(row.lag))),
        Column::fitted("CONSUMER-ID", 15, of_member(|member| &member.id)),
        Column::fitted("HOST", 15, of_member(|member| &member.host)),
        Column::fixed("CLIENT-ID", 0, of_member(|member| &member.client_id)),
    ];
    if is_verbose {
        let epochs = rows.iter().map(|row| or_missing(row.leader_epoch));
        columns.insert(3, Column::fixed("LEADER-EPOCH", 15, epochs));
    }
    columns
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
            members().map(|member| or_missing(assignment_text(&member.assignment))),
        ),
        Column::fixed("TARGET-EPOCH", 15, repeat_n(or_missing(group.assignment_epoch), count)),
        Column::fitted(
            "TARGET-ASSIGNMENT",
            20,
            members().map(|member| or_missing(assignment_text(&member.target_assignment))),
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
pub(in crate::commands) fn assignment_text(
    partitions: &BTreeSet<NamedPartition>,
) -> Option<String> {
    let indexes = partitions.iter().map(|partition| (partition, partition.index.to_string()));
    let topics = by_topic(indexes, |name, indexes| format!("{name}:{}", indexes.join(",")));
    (!topics.is_empty()).then(|| topics.join(";"))
}

pub(in crate::commands) fn coordinator_column(
    cluster: &mut Cluster,
    name: &str,
) -> Result<Column, RequestError> {
    let node = cluster.retry(|cluster| cluster.coordinator(name))?;
    Ok(Column::fitted("COORDINATOR (ID)", 25, once(format!("{}  ({})", node.address, node.id))))
}

fn state_columns(
    cluster: &mut Cluster,
    name: &str,
    group: &GroupDescription,
    is_verbose: bool,
) -> Result<Vec<Column>, RequestError> {
    let assignor = Some(&group.assignor).filter(|assignor| !assignor.is_empty());
    let mut columns = vec![
        Column::fitted("GROUP", 15, once(name)),
        coordinator_column(cluster, name)?,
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
