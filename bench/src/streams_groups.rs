//! What streams groups cost their coordinators: members join, reconcile their tasks, send heartbeats and leave.

use std::collections::BTreeMap;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::RequestError;
use millrace_protocol::messages::streams_group_heartbeat::{
    StreamsSubtopology, StreamsTopicInfo, StreamsTopology,
};

use crate::client::group_set::{Group, GroupSet, Member, at_coordinator};
use crate::client::run_error::RunError;
use crate::client::setup::{self, REQUEST_TIMEOUT, Target, TopicSpec, require};
use crate::client::streams_member::StreamsMember;
use crate::clock::Clock;
use crate::measure::broker_process::listening_pids;
use crate::measure::process::{ProcessSample, cpu_us_of_all};
use crate::report::figures::{Figures, Unit};
use crate::session::SessionError;
use crate::wire::{self, TOPIC_PREFIX};

/// With the default delays, the time until a group is stable would only show these.
const GROUP_CONFIGS: [(&str, &str); 3] = [
    ("streams.initial.rebalance.delay.ms", "0"),
    ("streams.assignment.interval.ms", "0"),
    ("streams.num.standby.replicas", "1"),
];
/// The heartbeats of each member of a stable group. CPU time has a resolution of only 10 ms.
const STABLE_HEARTBEATS: usize = 20;
/// A group that still changes after this many heartbeats of each member continues after a pause.
const RECONCILING_HEARTBEATS_MAX: usize = 20;

#[derive(Clone, Copy)]
pub struct StreamsLoad {
    pub groups: usize,
    /// Of each group.
    pub members: usize,
    /// Of each group.
    pub tasks: u16,
}

/// The topic is deleted when this value is dropped.
pub struct Topic {
    name: String,
    pub target: Target,
}

impl Topic {
    pub fn create(address: &str, name: String, partitions: u16) -> Result<Self, SessionError> {
        let spec = TopicSpec {
            name,
            partitions: Some(partitions.into()),
            default_partitions: 1,
            create_if_missing: true,
            replication_factor: 1,
            configs: Vec::new(),
        };
        Ok(Self { target: setup::prepare(address, &spec, REQUEST_TIMEOUT)?, name: spec.name })
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        self.target.delete_created_topic(&self.name);
    }
}

/// The groups of one target. They have no members between runs.
pub struct StreamsGroups {
    load: StreamsLoad,
    groups: GroupSet<StreamsMember>,
    /// All groups share the topics, because creating their own would take longer than everything else.
    source: Topic,
    changelog: Topic,
    /// Empty if a broker is on another machine.
    broker_pids: Vec<u32>,
}

impl StreamsGroups {
    pub fn prepare(address: &str, load: StreamsLoad) -> Result<Self, SessionError> {
        let prefix = format!("{TOPIC_PREFIX}{}", Clock::start().start_unix_ns());
        let source = Topic::create(address, format!("{prefix}-source"), load.tasks)?;
        let changelog = Topic::create(address, format!("{prefix}-changelog"), load.tasks)?;
        let settings = wire::cluster_settings(address, REQUEST_TIMEOUT).map_err(RunError::from)?;
        let names = (0..load.groups).map(|index| format!("{prefix}-{index}"));
        let configs =
            BTreeMap::from(GROUP_CONFIGS.map(|(name, value)| (name.into(), value.into())));
        let groups = GroupSet::new(settings, names, &configs).map_err(RunError::from)?;
        let broker_pids = listening_pids(&source.target.nodes, &source.target.bootstrap);
        Ok(Self { load, groups, source, changelog, broker_pids })
    }

    fn topology(&self) -> StreamsTopology {
        let changelog =
            StreamsTopicInfo { name: self.changelog.name.as_str().into(), ..Default::default() };
        let stateful = StreamsSubtopology {
            subtopology_id: "0".into(),
            source_topics: vec![self.source.name.as_str().into()],
            state_changelog_topics: vec![changelog],
            ..Default::default()
        };
        StreamsTopology { epoch: 0, subtopologies: vec![stateful] }
    }

    pub fn run(&mut self, figures: &mut Figures) -> Result<(), RunError> {
        let (StreamsLoad { groups, members, tasks }, topology) = (self.load, self.topology());
        for Group { name, members: all, .. } in &mut self.groups.groups {
            // As long as the UUIDs of Kafka Streams.
            let member = |index| StreamsMember::new(name, &format!("{index:036}"), &topology);
            *all = (0..members).map(member).collect();
        }
        let clock = Clock::start();
        let join_cpu_s = self.measure(|client, group| reconcile(client, group, tasks.into()))?;
        figures.add("until all groups are stable", Unit::Seconds, clock.now_ns() as f64 / 1e9);
        let stable_cpu_s = self.measure(|client, group| {
            (0..STABLE_HEARTBEATS).try_for_each(|_| send_heartbeats(client, group).map(drop))
        })?;
        let process = ProcessSample::read_all(&self.broker_pids);
        if let (Some(join_s), Some(stable_s), Some(process)) = (join_cpu_s, stable_cpu_s, process) {
            let heartbeats = (groups * members * STABLE_HEARTBEATS) as f64;
            figures.add("CPU time until then", Unit::Seconds, join_s);
            figures.add("CPU time of a later heartbeat", Unit::Seconds, stable_s / heartbeats);
            figures.add("resident memory", Unit::Bytes, process.rss_bytes as f64);
        }
        self.measure(|client, group| {
            group.members.iter().try_for_each(|member| member.leave(client))?;
            group.members.clear();
            Ok(())
        })?;
        Ok(())
    }

    /// Runs `step` for each group with its coordinator. Returns the seconds of CPU time that the brokers have used.
    fn measure(
        &mut self,
        step: impl Fn(&mut BlockingClient, &mut Group<StreamsMember>) -> Result<(), RequestError> + Sync,
    ) -> Result<Option<f64>, RequestError> {
        let before = cpu_us_of_all(&self.broker_pids);
        self.groups.for_each(|cluster, group| {
            at_coordinator(cluster, &group.name.clone(), |client| step(client, group))
        })?;
        let both = before.zip(cpu_us_of_all(&self.broker_pids));
        Ok(both.map(|(before, after)| after.saturating_sub(before) as f64 / 1e6))
    }
}

/// Returns whether anything has changed.
fn send_heartbeats(
    client: &mut BlockingClient,
    group: &mut Group<StreamsMember>,
) -> Result<bool, RequestError> {
    let mut has_changed = false;
    for member in &mut group.members {
        has_changed |= member.heartbeat(client)?;
    }
    Ok(has_changed)
}

/// The error for a group that is not stable yet is retriable.
fn reconcile(
    client: &mut BlockingClient,
    group: &mut Group<StreamsMember>,
    tasks: usize,
) -> Result<(), RequestError> {
    for _ in 0..RECONCILING_HEARTBEATS_MAX {
        if !send_heartbeats(client, group)? {
            break;
        }
    }
    let state = client.describe_streams_group(&group.name)?.group_state;
    let active: usize = group.members.iter().map(|member| member.active_tasks).sum();
    let what = format!("for streams group `{}` ({state}, {active} of {tasks} tasks)", group.name);
    require(state == "Stable" && active == tasks, &what)
}
