//! Joins the offsets that coordinators report with the logs that leaders report.

use std::collections::BTreeSet;
use std::mem::take;

use millrace_formats::types::Uuid;

use super::inspector::Outcome;
use super::lag::{Lag, PartitionLag, Timing};
use super::snapshot::{Broker, Snapshot};
use crate::paging::sorted;
use crate::report::{GroupReport, Query, TopicOffsets, UnreadOffsets};

pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The memory for an offset in two snapshots, and in the lookup of its unread records. Bytes.
pub(super) const OFFSET_BYTES: usize =
    2 * size_of::<PartitionLag>() + 2 * size_of::<UnreadOffsets>();
/// The highest epoch that the first member of a group of any kind causes.
const FIRST_EPOCH_MAX: i32 = 2;

/// Sends each query to its broker.
pub(super) type Ask<'a> = &'a dyn Fn(&[(i32, Query)]) -> Vec<Outcome>;

pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) kind: String,
    /// `Unknown` while the coordinator is missing or loading.
    pub(crate) state: String,
    pub(crate) members: usize,
    pub(crate) coordinator: i32,
    /// The partition of `__consumer_offsets` that stores it.
    partition: i32,
    /// The sampler's clock when it first saw the group. This tells it from a deleted one of the same name.
    pub(super) first_seen_s: f64,
    /// Whether it has members, and has existed for long enough to have committed offsets.
    pub(crate) is_commit_due: bool,
    /// That of the last rebalance, or 0.
    epoch: i32,
    /// Its sequence number and time.
    pub(super) last_rebalance: Option<(u64, i64)>,
    /// The topics in which the group has offsets, ordered by name.
    pub(crate) topics: Vec<GroupTopic>,
}

pub(crate) struct GroupTopic {
    pub(crate) name: String,
    pub(super) id: Uuid,
    pub(crate) lag: Lag,
    /// Ordered by index.
    pub(crate) partitions: Vec<PartitionLag>,
}

impl Group {
    /// The lag in the selected topics.
    pub(crate) fn lag(&self, is_selected: &dyn Fn(&str) -> bool) -> Lag {
        Lag::total(&mut self.topics.iter().filter(|it| is_selected(&it.name)).map(|it| it.lag))
    }

    pub(crate) const fn lacks_commits(&self) -> bool {
        self.is_commit_due && self.topics.is_empty()
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&GroupTopic> {
        self.topics.get(self.position(name).ok()?)
    }

    fn position(&self, topic: &str) -> Result<usize, usize> {
        self.topics.binary_search_by(|it| it.name.as_str().cmp(topic))
    }

    /// Whether it was deleted and created again between two samples, so that its epochs have started over.
    fn is_replaced_by(&self, found: &GroupReport) -> bool {
        found.rebalances.first().zip(self.last_rebalance).is_some_and(|(first, (_, last_ms))| {
            first.time_ms > last_ms
                && first.epoch < self.epoch
                && first.epoch <= FIRST_EPOCH_MAX
                && first.cause == "joined"
                && found.kind == self.kind
        })
    }

    /// Whether it can exist although no broker reports it.
    fn is_out_of_sight(&self, now: &Snapshot) -> bool {
        let log = now.topic(OFFSETS_TOPIC).and_then(|it| it.partition(self.partition));
        let coordinator = now.broker(log.map_or(self.coordinator, |it| it.reporter));
        coordinator.is_none_or(|it| it.report.is_none() || it.is_loading_groups())
    }

    fn add_offsets(&mut self, now: &Snapshot, offsets: &TopicOffsets) {
        let committed = offsets.partitions.iter().filter(|it| it.1 >= 0);
        self.add(now, &offsets.topic, &committed.map(|it| (it.0, Some(it.1))).collect::<Vec<_>>());
    }

    /// Keeps partitions of the previous sample as unknown: all, or those without a leader's report.
    fn add_unknown(&mut self, now: &Snapshot, before: &Self, is_all: bool) {
        for old in &before.topics {
            let Some(topic) = now.topic(&old.name).filter(|it| it.id == old.id) else { continue };
            let indexes = old.partitions.iter().map(|it| it.partition);
            let unknown = indexes
                .filter(|at| is_all || topic.partition(*at).is_some_and(|it| it.log.is_none()));
            self.add(now, &old.name, &unknown.map(|index| (index, None)).collect::<Vec<_>>());
        }
    }

    fn add(&mut self, now: &Snapshot, name: &str, offsets: &[(i32, Option<i64>)]) {
        let Some(topic) = now.topic(name).filter(|_| !offsets.is_empty()) else { return };
        let at = self.position(name).unwrap_or_else(|at| {
            let (name, partitions) = (name.to_owned(), Vec::with_capacity(offsets.len()));
            self.topics
                .insert(at, GroupTopic { name, id: topic.id, lag: Lag::default(), partitions });
            at
        });
        let read = &mut self.topics[at];
        for &(index, offset) in offsets {
            if let (Some(partition), Err(at)) = (topic.partition(index), read.position(index)) {
                read.partitions.insert(at, PartitionLag::new(index, offset, partition.log));
            }
        }
    }
}

impl GroupTopic {
    fn position(&self, partition: i32) -> Result<usize, usize> {
        self.partitions.binary_search_by_key(&partition, |it| it.partition)
    }
}

/// Moves the groups from the reports into the snapshot. Rates are those since `before`, which can be older than `latest`.
pub(super) fn join(
    now: &mut Snapshot,
    before: &Snapshot,
    latest: &Snapshot,
    (stuck_after_s, offsets_max): (f64, usize),
    ask: Ask<'_>,
) {
    let left_out = limit_offsets(now, offsets_max);
    let mut groups = collect(now, latest, &left_out);
    look_up_unread(now, &mut groups, ask);
    let timing =
        Timing { now_ms: now.time_ms, elapsed_s: now.clock_s - before.clock_s, stuck_after_s };
    let unseen = PartitionLag::default();
    for group in &mut groups {
        let earlier = before.group(&group.name).filter(|it| it.first_seen_s >= group.first_seen_s);
        group.is_commit_due &= now.clock_s - group.first_seen_s >= stuck_after_s;
        for read in &mut group.topics {
            let topic = now.topic(&read.name);
            let earlier = earlier.and_then(|it| it.topic(&read.name)).filter(|it| it.id == read.id);
            for lag in &mut read.partitions {
                let old =
                    earlier.and_then(|it| it.partitions.get(it.position(lag.partition).ok()?));
                let produced = topic.and_then(|it| it.partition(lag.partition)?.offsets_per_s);
                lag.follow(old.unwrap_or(&unseen), produced, timing);
            }
            read.lag = Lag::total(&mut read.partitions.iter().map(|it| it.lag));
        }
    }
    now.groups = groups;
}

/// Removes the offsets of groups that exceed the limit, first those of groups without members. Returns the names of these groups.
fn limit_offsets(now: &mut Snapshot, mut room: usize) -> BTreeSet<String> {
    let mut left_out = BTreeSet::new();
    for has_members in [true, false] {
        let groups =
            now.brokers.iter_mut().flat_map(|it| &mut it.report).flat_map(|it| &mut it.groups);
        for group in groups.filter(|it| (it.members > 0) == has_members) {
            let count = group.offsets.iter().map(|it| it.partitions.len()).sum();
            if let Some(rest) = room.checked_sub(count) {
                room = rest;
            } else {
                group.offsets = Vec::new();
                left_out.insert(group.name.clone());
            }
        }
    }
    now.lacks_offsets = !left_out.is_empty();
    if now.lacks_offsets {
        now.notices.push(format!(
            "The offsets and the lag of {} groups are left out. Delete unused groups, or raise millrace.list.memory.bytes.",
            left_out.len()
        ));
    }
    left_out
}

fn collect(now: &mut Snapshot, before: &Snapshot, left_out: &BTreeSet<String>) -> Vec<Group> {
    let (mut groups, mut shares) = (Vec::new(), Vec::new());
    for index in 0..now.brokers.len() {
        let coordinator = now.brokers[index].metadata.id;
        let Some(report) = &mut now.brokers[index].report else { continue };
        shares.extend(take(&mut report.share_offsets));
        for found in take(&mut report.groups) {
            let old = before.group(&found.name).filter(|it| !it.is_replaced_by(&found));
            let last = found.rebalances.last();
            let mut group = Group {
                is_commit_due: found.members > 0
                    && found.kind != "share"
                    && !left_out.contains(&found.name),
                name: found.name,
                kind: found.kind,
                state: found.state,
                members: found.members as usize,
                coordinator,
                partition: found.partition,
                first_seen_s: old.map_or(now.clock_s, |it| it.first_seen_s),
                epoch: last.map_or(0, |it| it.epoch),
                last_rebalance: last.map(|it| (it.sequence, it.time_ms)),
                topics: Vec::with_capacity(found.offsets.len()),
            };
            found.offsets.iter().for_each(|offsets| group.add_offsets(now, offsets));
            groups.push(group);
        }
    }
    if now.brokers.iter().any(Broker::is_loading_groups) {
        now.notices
            .push("Groups may be missing, because a coordinator is loading or slow.".to_owned());
    }
    if now.topic(OFFSETS_TOPIC).is_some_and(|it| it.offline() > 0) {
        now.notices.push(
            "Groups may be missing, because partitions that store them have no leader.".to_owned(),
        );
    }
    for old in &before.groups {
        if old.is_out_of_sight(now) {
            let (name, kind, state) = (old.name.clone(), old.kind.clone(), "Unknown".to_owned());
            let mut group =
                Group { name, kind, state, topics: Vec::new(), is_commit_due: false, ..*old };
            group.add_unknown(now, old, old.kind != "share");
            groups.push(group);
        }
    }
    // A group that moves can occur twice. The sort is stable, so a reported one wins.
    let mut groups = sorted(groups, &|a, b| a.name.cmp(&b.name));
    groups.dedup_by(|a, b| a.name == b.name);
    for share in shares {
        if let Ok(at) = groups.binary_search_by(|it| it.name.cmp(&share.group))
            && groups[at].kind == "share"
        {
            groups[at].add_offsets(now, &share.offsets);
        }
    }
    for group in groups.iter_mut().filter(|it| it.kind == "share") {
        if let Some(old) = before.group(&group.name) {
            group.add_unknown(now, old, false);
        }
    }
    groups
}

/// Asks the leaders for the age of the unread records, and for the markers among them.
fn look_up_unread(now: &Snapshot, groups: &mut [Group], ask: Ask<'_>) {
    type Lookups<'a> = Vec<(UnreadOffsets, &'a mut PartitionLag)>;
    let mut pending: Vec<(i32, Lookups<'_>)> =
        now.brokers.iter().map(|it| (it.metadata.id, Vec::new())).collect();
    for read in groups.iter_mut().flat_map(|it| &mut it.topics) {
        let Some(topic) = now.topic(&read.name) else { continue };
        for lag in &mut read.partitions {
            let partition = lag.partition;
            let leader = topic.partition(partition).map(|it| it.reporter);
            if let Some((records @ 1.., end)) = lag.lag.records.zip(lag.end_offset)
                && let Some((_, lookups)) = pending.iter_mut().find(|it| Some(it.0) == leader)
            {
                lookups.push((
                    UnreadOffsets { topic: topic.id, partition, start: end - records, end },
                    lag,
                ));
            }
        }
    }
    loop {
        pending.retain(|it| !it.1.is_empty());
        if pending.is_empty() {
            return;
        }
        let queries = pending.iter().map(|(node, lookups)| {
            (*node, Query::Unread(lookups.iter().take(Query::UNREAD_MAX).map(|it| it.0).collect()))
        });
        let outcomes = ask(&queries.collect::<Vec<_>>());
        for ((_, lookups), outcome) in pending.iter_mut().zip(outcomes) {
            let done = if outcome.is_ok() { Query::UNREAD_MAX } else { usize::MAX };
            let found = outcome.map(|it| it.unread).unwrap_or_default();
            for ((_, lag), unread) in lookups.drain(..done.min(lookups.len())).zip(found) {
                lag.set_unread(unread, now.time_ms);
            }
        }
    }
}
