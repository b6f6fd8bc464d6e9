//! Joins the members of a group with the lag of their partitions.

use millrace_admin::groups::streams::AssignedTasks;
use millrace_admin::groups::{GroupKind, MemberDescription};
use serde::Serialize;

use super::described::Described;
use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::monitor::Lag;
use crate::paging::{Column, Key, Paging, sorted};

/// How many stuck members a summary names.
const STUCK_MEMBERS_MAX: usize = 3;

#[derive(Clone, Copy, Serialize)]
pub(super) struct Identity<'a> {
    pub(super) member_id: &'a str,
    pub(super) instance_id: Option<&'a str>,
    pub(super) client_id: &'a str,
    pub(super) host: &'a str,
}

#[derive(Default, Serialize)]
struct PartitionRow<'a> {
    topic: &'a str,
    partition: i32,
    offset: Option<i64>,
    end_offset: Option<i64>,
    lag: Lag,
    /// The first of the owners. Only a share group has several.
    owner: Option<Identity<'a>>,
    owners: usize,
}

#[derive(Serialize)]
struct AssignedTopic<'a> {
    topic: &'a str,
    partitions: Vec<i32>,
}

#[derive(Serialize)]
struct MemberRow<'a> {
    member: Identity<'a>,
    epoch: Option<i32>,
    assignment: Vec<AssignedTopic<'a>>,
    tasks: &'a [AssignedTasks],
    lag_records: Option<i64>,
    stuck: Vec<AssignedTopic<'a>>,
    stuck_records: i64,
    /// Since when none of the stuck partitions has moved.
    stuck_since_ms: Option<i64>,
}

#[derive(Serialize)]
struct GroupSummary<'a> {
    name: &'a str,
    kind: &'static str,
    state: &'a str,
    members: usize,
    epoch: Option<i32>,
    assignor: &'a str,
    coordinator: Option<i32>,
    topics: Vec<&'a str>,
    lag: Lag,
    stuck_members: Vec<MemberRow<'a>>,
    stuck_member_count: usize,
    /// Partitions with unread records that no member is known to have.
    unassigned_partitions: usize,
    /// Assigned partitions with records, but without a committed offset.
    uncommitted_partitions: usize,
    first_uncommitted: Option<&'a PartitionRow<'a>>,
    sampled_ms: i64,
    notices: Vec<&'a str>,
}

pub(super) fn summary(call: &Call<'_>) -> Result<Reply, ApiError> {
    let group = Described::of(call, call.required("name")?)?;
    let Described { name, kind, description, refusal, visible } = &group;
    let partitions = partition_rows(&group);
    let mut topics: Vec<_> = partitions.iter().map(|row| row.topic).collect();
    topics.dedup();
    let mut stuck = member_rows(&group, &partitions);
    stuck.retain(|member| !member.stuck.is_empty());
    let stuck_member_count = stuck.len();
    let mut stuck_members = sorted(stuck, &|a, b| b.stuck_records.cmp(&a.stuck_records));
    stuck_members.truncate(STUCK_MEMBERS_MAX);
    let knows_owners = refusal.is_none() && description.foreign.is_none();
    let unassigned = partitions.iter().filter(|it| it.owners == 0 && it.lag.records > Some(0));
    let is_commit_due = group.sampled().is_some_and(|it| it.is_commit_due);
    let mut uncommitted = partitions.iter().filter(|row| {
        is_commit_due
            && row.offset.is_none()
            && visible
                .snapshot
                .log(row.topic, row.partition)
                .is_some_and(|it| it.last_stable_offset > it.start_offset)
    });
    let notices = refusal.iter().map(|error| &error.message).chain(&visible.snapshot.notices);
    Reply::json(&GroupSummary {
        name,
        kind: kind.name(),
        state: group.state(),
        members: group.member_count(),
        epoch: description.epoch,
        assignor: &description.assignor,
        coordinator: group.sampled().map(|it| it.coordinator),
        topics,
        lag: group.sampled().map(|it| it.lag(&|topic| visible.topic(topic))).unwrap_or_default(),
        stuck_members,
        stuck_member_count,
        unassigned_partitions: if knows_owners { unassigned.count() } else { 0 },
        uncommitted_partitions: uncommitted.clone().count(),
        first_uncommitted: uncommitted.next(),
        sampled_ms: visible.snapshot.time_ms,
        notices: notices.map(String::as_str).collect(),
    })
}

pub(super) fn members(call: &Call<'_>) -> Result<Reply, ApiError> {
    let group = Described::of(call, call.required("name")?)?;
    if let Some(error) = group.refusal {
        return Err(error);
    }
    let columns: &[Column<MemberRow<'_>>] = &[
        ("client_id", |it| Key::Text(it.member.client_id)),
        ("host", |it| Key::Text(it.member.host)),
        ("member_id", |it| Key::Text(it.member.member_id)),
        ("instance_id", |it| it.member.instance_id.map_or(Key::Unknown, Key::Text)),
        ("lag_records", |it| Key::integer(it.lag_records)),
    ];
    Reply::json(&Paging::of(call)?.page(member_rows(&group, &partition_rows(&group)), columns)?)
}

pub(super) fn partitions(call: &Call<'_>) -> Result<Reply, ApiError> {
    let group = Described::of(call, call.required("name")?)?;
    let columns: &[Column<PartitionRow<'_>>] = &[
        ("topic", |it| Key::Text(it.topic)),
        ("partition", |it| Key::Number(it.partition.into())),
        ("client_id", |it| it.owner.map_or(Key::Unknown, |owner| Key::Text(owner.client_id))),
        ("host", |it| it.owner.map_or(Key::Unknown, |owner| Key::Text(owner.host))),
        ("lag_records", |it| Key::integer(it.lag.records)),
        ("lag_seconds", |it| Key::number(it.lag.seconds)),
    ];
    Reply::json(&Paging::of(call)?.page(partition_rows(&group), columns)?)
}

fn identity(member: &MemberDescription) -> Identity<'_> {
    Identity {
        member_id: &member.id,
        instance_id: Some(member.instance_id.as_str()).filter(|id| !id.is_empty()),
        client_id: &member.client_id,
        host: member.host.trim_start_matches('/'),
    }
}

/// The partitions that have an offset or an owner, in order.
fn partition_rows<'a>(group: &'a Described<'_>) -> Vec<PartitionRow<'a>> {
    let mut rows = Vec::new();
    let topics = group.sampled().into_iter().flat_map(|it| &it.topics);
    for topic in topics.filter(|it| group.visible.topic(&it.name)) {
        rows.extend(topic.partitions.iter().map(|it| PartitionRow {
            topic: &topic.name,
            partition: it.partition,
            offset: it.offset,
            end_offset: it.end_offset,
            lag: it.lag,
            ..PartitionRow::default()
        }));
    }
    for member in &group.description.members {
        rows.extend(member.assignment.iter().map(|it| PartitionRow {
            topic: &it.topic,
            partition: it.index,
            owner: Some(identity(member)),
            end_offset:
                group.visible.snapshot.log(&it.topic, it.index).map(|log| log.high_watermark),
            owners: 1,
            ..PartitionRow::default()
        }));
    }
    let mut rows = sorted(rows, &|a, b| (a.topic, a.partition).cmp(&(b.topic, b.partition)));
    rows.dedup_by(|next, kept| {
        let is_same = (next.topic, next.partition) == (kept.topic, kept.partition);
        if is_same {
            kept.owner = kept.owner.or(next.owner);
            kept.owners += next.owners;
        }
        is_same
    });
    rows
}

fn member_rows<'a>(group: &'a Described<'_>, rows: &[PartitionRow<'a>]) -> Vec<MemberRow<'a>> {
    let member_row = |member: &'a MemberDescription| {
        let mut sum = MemberRow {
            member: identity(member),
            epoch: member.epoch,
            assignment: Vec::new(),
            tasks: &member.tasks,
            lag_records: None,
            stuck: Vec::new(),
            stuck_records: 0,
            stuck_since_ms: None,
        };
        for partition in &member.assignment {
            let key = (partition.topic.as_str(), partition.index);
            let found = rows.binary_search_by_key(&key, |row| (row.topic, row.partition));
            let Ok(row) = found.map(|index| &rows[index]) else { continue };
            append(&mut sum.assignment, row);
            let Some(records) = row.lag.records else { continue };
            sum.lag_records = Some(records.saturating_add(sum.lag_records.unwrap_or(0)));
            // No single member is to blame for a partition that several share, or that a transaction holds back.
            if row.lag.stuck_partitions > row.lag.held_partitions
                && (group.kind != GroupKind::Share || row.owners == 1)
            {
                append(&mut sum.stuck, row);
                sum.stuck_records = sum.stuck_records.saturating_add(records);
                sum.stuck_since_ms = sum.stuck_since_ms.max(row.lag.stuck_since_ms);
            }
        }
        sum
    };
    group.description.members.iter().map(member_row).collect()
}

fn append<'a>(topics: &mut Vec<AssignedTopic<'a>>, row: &PartitionRow<'a>) {
    match topics.last_mut() {
        Some(last) if last.topic == row.topic => last.partitions.push(row.partition),
        _ => topics.push(AssignedTopic { topic: row.topic, partitions: vec![row.partition] }),
    }
}
