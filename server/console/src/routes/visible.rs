//! The part of the latest snapshot that a user may see.

use std::sync::Arc;

use serde::Serialize;

use crate::call::Call;
use crate::error::ApiError;
use crate::host::{Operation, Resource};
use crate::monitor::{Group, Lag, Snapshot, Topic, Traffic};
use crate::paging::sorted;

const RANGE_DEFAULT_S: u32 = 900;
const RANGE_MAX_S: u32 = 6 * 3600;

pub(crate) struct Visible {
    pub(crate) snapshot: Arc<Snapshot>,
    /// Whether the user may describe the cluster.
    pub(crate) cluster: bool,
    /// In the order of the snapshot.
    topics: Vec<bool>,
    bytes: Vec<bool>,
    groups: Vec<bool>,
}

/// A topic that the user may describe.
#[derive(Clone, Copy)]
pub(super) struct VisibleTopic<'a> {
    /// Its position in the snapshot.
    pub(super) index: usize,
    pub(super) topic: &'a Topic,
    /// Kafka reveals sizes only through DescribeLogDirs and Fetch.
    pub(super) shows_bytes: bool,
}

/// A group with its lag in some topics.
#[derive(Serialize)]
pub(super) struct ReadingGroup<'a> {
    pub(super) name: &'a str,
    pub(super) kind: &'a str,
    pub(super) state: &'a str,
    pub(super) members: usize,
    pub(super) lag: Lag,
    pub(super) lacks_commits: bool,
}

impl Visible {
    pub(crate) fn of(call: &Call<'_>) -> Result<Self, ApiError> {
        let snapshot = call.console.monitor.snapshot()?;
        let cluster = may_describe_cluster(call)?;
        let names: Vec<_> = snapshot.topics.iter().map(|it| it.name.as_str()).collect();
        let topics = call.permitted(Operation::Describe, Resource::Topic, &names)?;
        let bytes = if cluster {
            topics.clone()
        } else {
            call.permitted(Operation::Read, Resource::Topic, &names)?
        };
        let names: Vec<_> = snapshot.groups.iter().map(|it| it.name.as_str()).collect();
        let groups = call.permitted(Operation::Describe, Resource::Group, &names)?;
        Ok(Self { snapshot, cluster, topics, bytes, groups })
    }

    /// Whether the topic exists and the user may describe it.
    pub(crate) fn topic(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &Group> {
        self.snapshot.groups.iter().zip(&self.groups).filter(|it| *it.1).map(|it| it.0)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = VisibleTopic<'_>> {
        (0..self.topics.len()).filter_map(|index| self.at(index))
    }

    pub(super) fn find(&self, name: &str) -> Option<VisibleTopic<'_>> {
        self.at(self.snapshot.topic_index(name)?)
    }

    /// Whether the totals of brokers reveal nothing about a hidden topic.
    pub(super) fn is_everything(&self) -> bool {
        self.cluster && !self.topics.contains(&false)
    }

    /// The groups for which `lag` has a result: first the stuck ones with members, then those that lag most.
    pub(super) fn groups_by_lag(
        &self,
        lag: &dyn Fn(&Group) -> Option<Lag>,
    ) -> Vec<ReadingGroup<'_>> {
        let groups = self.groups().filter_map(|group| {
            let Group { name, kind, state, members, .. } = group;
            Some(ReadingGroup {
                name,
                kind,
                state,
                members: *members,
                lag: lag(group)?,
                lacks_commits: group.lacks_commits(),
            })
        });
        let rank =
            |it: &ReadingGroup<'_>| (it.lag.stuck_partitions > 0 && it.members > 0, it.lag.records);
        sorted(groups.collect(), &|a, b| rank(b).cmp(&rank(a)))
    }

    fn at(&self, index: usize) -> Option<VisibleTopic<'_>> {
        let (topic, shows_bytes) = (self.snapshot.topics.get(index)?, *self.bytes.get(index)?);
        self.topics.get(index)?.then_some(VisibleTopic { index, topic, shows_bytes })
    }
}

impl VisibleTopic<'_> {
    pub(super) fn size_bytes(self) -> Option<i64> {
        self.topic.size_bytes().filter(|_| self.shows_bytes)
    }

    pub(super) const fn traffic(self) -> Traffic {
        let all = self.topic.traffic;
        if self.shows_bytes { all } else { Traffic { bytes_in: None, bytes_out: None, ..all } }
    }
}

pub(super) fn may_describe_cluster(call: &Call<'_>) -> Result<bool, ApiError> {
    call.may(Operation::Describe, Resource::Cluster, "")
}

/// The time that a chart covers.
pub(crate) fn range_s(call: &Call<'_>) -> Result<u32, ApiError> {
    match call.number("range_s")?.unwrap_or(RANGE_DEFAULT_S) {
        range @ 1..=RANGE_MAX_S => Ok(range),
        _ => Err(ApiError::invalid(format!(
            "The parameter range_s must be from 1 to {RANGE_MAX_S}."
        ))),
    }
}
