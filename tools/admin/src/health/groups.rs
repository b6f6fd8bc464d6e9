//! The lag of consumer, streams and share groups.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::consumer_protocol::PROTOCOL_TYPE;
use millrace_client::offsets::Offsets;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::NodeId;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::list_groups::ListGroupsResponseGroup;
use millrace_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponseGroup,
};

use super::GROUPS;
use crate::fan_out::require_version;
use crate::findings::{Report, Severity, Subject};
use crate::survey::{NAMES_PER_REQUEST_MAX, Survey};

/// By default, a group with more unread records is a finding.
pub const LAG_MAX: u64 = 100_000;
const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The first version with a list of groups.
const OFFSET_FETCH_VERSION: i16 = 8;

pub fn check(survey: &mut Survey<'_>, lag_max: u64, report: &mut Report) {
    let of_offsets = survey.metadata.topics.get(CONSUMER_OFFSETS);
    if of_offsets.iter().flat_map(|it| &it.partitions).any(|it| it.leader_id < 0) {
        report.fail(
            GROUPS,
            format!("groups in offline partitions of {CONSUMER_OFFSETS} are unknown"),
        );
    }
    let listed = survey.groups(GROUPS, report);
    let fetched =
        survey.ask_each(|id, client| committed(client, listed.get(&id).map_or(&[], Vec::as_slice)));
    let mut groups = Vec::new();
    for (_, response) in fetched.into_iter().filter(|(id, _)| listed.contains_key(id)) {
        for group in report.or_fail(GROUPS, response).into_iter().flatten() {
            let what = format!("reading the offsets of group `{}`", group.group_id);
            let result = check_error_code(&what, group.error_code, None);
            groups.extend(report.or_fail(GROUPS, result).map(|()| group));
        }
    }
    let ends =
        end_offsets(survey, groups.iter().flat_map(offsets).map(|it| it.0).collect(), report);
    let lags = groups.iter().map(|group| {
        let lags = offsets(group).filter_map(|(partition, offset)| {
            u64::try_from(ends.get(&partition)?.saturating_sub(offset)).ok()
        });
        (lags.fold(0, u64::saturating_add), group.group_id.as_str())
    });
    let mut lagging: Vec<_> =
        lags.chain(backlogs(survey, &listed, report)).filter(|(lag, _)| *lag > lag_max).collect();
    lagging.sort_by(|one, other| other.cmp(one));
    let empty = listed.values().flatten().filter(|it| it.group_state == "Empty");
    let empty: BTreeSet<_> = empty.map(|it| it.group_id.as_str()).collect();
    for (lag, group) in lagging {
        add_lagging(group, lag, empty.contains(group), lag_max, report);
    }
}

pub fn add_lagging(group: &str, lag: u64, is_empty: bool, lag_max: u64, report: &mut Report) {
    let members = if is_empty { ", no members" } else { "" };
    report
        .add(Severity::Warning, GROUPS, format!("groups lag by more than {lag_max} records"))
        .item_of(Subject::Group(group.to_owned()), format!("{group} (lag {lag}{members})"))
        .remedy(
            "start or add consumers; `millrace-tools consumer-groups --describe --group GROUP`, `share-groups` or \
             `streams-groups` shows the partitions, and --delete removes a group that is no longer used",
        );
}

/// A group that has only committed offsets has no protocol type.
pub fn is_consumer_group(group: &ListGroupsResponseGroup) -> bool {
    group.protocol_type.is_empty() || group.protocol_type == PROTOCOL_TYPE
}

/// The unfinished records of each share group. Coordinators count them, because records are finished in any order.
fn backlogs<'a>(
    survey: &mut Survey<'_>,
    listed: &'a BTreeMap<NodeId, Vec<ListGroupsResponseGroup>>,
    report: &mut Report,
) -> Vec<(u64, &'a str)> {
    let names = |id: NodeId| {
        let groups = listed.get(&id).into_iter().flatten();
        groups
            .filter(|it| it.group_type.eq_ignore_ascii_case("share"))
            .map(|it| it.group_id.as_str())
    };
    let responses = survey.ask_each(|id, client| {
        let described = names(id).map(|name| match client.share_offsets(name) {
            Err(error) if error.is_connection_error() => Err(error),
            offsets => Ok((name, offsets)),
        });
        described.collect::<Result<Vec<_>, _>>()
    });
    let mut backlogs = Vec::new();
    for (_, response) in responses.into_iter().filter(|(id, _)| names(*id).next().is_some()) {
        for (name, offsets) in report.or_fail(GROUPS, response).into_iter().flatten() {
            let offsets = report.or_fail(GROUPS, offsets).unwrap_or_default().into_values();
            let lags = offsets.filter_map(|offset| report.or_fail(GROUPS, offset)?.lag);
            backlogs.push((lags.fold(0, u64::saturating_add_signed), name));
        }
    }
    backlogs
}

fn committed(
    client: &mut BlockingClient,
    groups: &[ListGroupsResponseGroup],
) -> Result<Vec<OffsetFetchResponseGroup>, RequestError> {
    let groups: Vec<_> =
        groups.iter().filter(|it| is_consumer_group(it) || it.protocol_type == "streams").collect();
    let mut found = Vec::new();
    for batch in groups.chunks(NAMES_PER_REQUEST_MAX) {
        require_version(client, ApiKey::OffsetFetch, OFFSET_FETCH_VERSION, "several groups")?;
        let groups = batch.iter().map(|it| OffsetFetchRequestGroup {
            group_id: it.group_id.clone(),
            topics: None,
            ..Default::default()
        });
        let request = OffsetFetchRequest { groups: groups.collect(), ..Default::default() };
        found.extend(client.send_and_receive(OFFSET_FETCH_VERSION, &request)?.groups);
    }
    Ok(found)
}

fn offsets(group: &OffsetFetchResponseGroup) -> impl Iterator<Item = (NamedPartition, i64)> {
    group.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter().filter(|it| it.committed_offset >= 0);
        partitions
            .map(|it| (NamedPartition::new(&topic.name, it.partition_index), it.committed_offset))
    })
}

/// Omits the partitions of deleted topics.
fn end_offsets(
    survey: &mut Survey<'_>,
    partitions: BTreeSet<NamedPartition>,
    report: &mut Report,
) -> Offsets {
    let mut by_leader: BTreeMap<NodeId, Vec<NamedPartition>> = BTreeMap::new();
    for partition in
        partitions.into_iter().filter(|it| survey.metadata.topics.contains_key(&it.topic))
    {
        if let Some((leader, _)) = report.or_fail(GROUPS, survey.metadata.leader(&partition)) {
            by_leader.entry(leader.id).or_default().push(partition);
        }
    }
    let responses = survey.ask_each(|id, client| {
        let batches =
            by_leader.get(&id).into_iter().flat_map(|it| it.chunks(NAMES_PER_REQUEST_MAX));
        batches
            .map(|it| client.look_up_offsets(it, OffsetSpec::Latest))
            .collect::<Result<Vec<_>, _>>()
    });
    let mut ends = Offsets::new();
    for (_, response) in responses.into_iter().filter(|(id, _)| by_leader.contains_key(id)) {
        for (partition, end) in report.or_fail(GROUPS, response).into_iter().flatten().flatten() {
            ends.extend(report.or_fail(GROUPS, end).map(|end| (partition, end)));
        }
    }
    ends
}
