//! Forms the groups of a run, and decides which partitions each consumer reads from which broker.

use std::sync::Arc;
use std::time::Duration;

use millrace_client::partition::NamedPartition;
use millrace_client::share::ShareSession;

use super::consumer::Fetcher;
use super::fetch_sources::fetch_sources;
use super::group_join::JoinedMember;
use super::group_protocol::GroupProtocol;
use super::log_fetcher::LogFetcher;
use super::read_position::start_positions;
use super::run_error::RunError;
use super::setup::Target;
use super::share_fetcher::ShareFetcher;
use super::share_groups::ShareGroups;
use super::{consumer_group_join, group_join};
use crate::wire::{self, fetch};
use crate::workload::{ShareSpec, Workload};

/// A fetcher with the address of its broker.
type BrokerFetcher = (String, Box<dyn Fetcher + Send>);

/// A consumer or a group member. One thread serves all of its connections.
pub struct ConsumerPlan {
    pub fetchers: Vec<BrokerFetcher>,
    /// With the name of its group.
    pub member: Option<(String, JoinedMember)>,
}

pub struct ConsumerPlanner<'p> {
    pub workload: &'p Workload,
    pub target: &'p Target,
    pub run_id: u32,
}

fn at_broker(address: &str, fetcher: impl Fetcher + Send + 'static) -> BrokerFetcher {
    (address.to_owned(), Box::new(fetcher))
}

impl ConsumerPlanner<'_> {
    /// The share groups are deleted when they are dropped.
    pub fn plan(&self) -> Result<(Vec<ConsumerPlan>, Option<ShareGroups>), RunError> {
        match &self.workload.share {
            _ if self.workload.groups == 0 => Ok((self.plan_consumers()?, None)),
            None => Ok((self.plan_groups()?, None)),
            Some(spec) => self.plan_share_groups(spec).map(|(plans, all)| (plans, Some(all))),
        }
    }

    fn fetch_codec(&self) -> Arc<fetch::FetchCodec> {
        let workload = self.workload;
        Arc::new(fetch::FetchCodec {
            version: self.target.fetch_version,
            max_wait_ms: workload.fetch_wait_ms,
            min_bytes: workload.fetch_min_bytes,
            max_bytes: workload.fetch_bytes,
            partition_max_bytes: workload.fetch_bytes,
            is_read_committed: workload.transactions.is_some(),
            topic: workload.topic.clone(),
        })
    }

    fn plan_consumers(&self) -> Result<Vec<ConsumerPlan>, RunError> {
        let (workload, mut plans) = (self.workload, Vec::new());
        if workload.consumers == 0 {
            return Ok(plans);
        }
        let positions = start_positions(workload, self.target)?;
        let codec = self.fetch_codec();
        let sources = fetch_sources(workload, self.target)?;
        // The consumers of a broker divide its partitions among themselves, and each broker needs one.
        let consumers = workload.consumers.div_ceil(sources.len().max(1));
        for rank in 0..consumers {
            for (address, partitions) in &sources {
                let assigned = partitions.iter().skip(rank).step_by(consumers);
                let assigned = assigned.filter_map(|id| Some((*id, *positions.get(id)?))).collect();
                let fetchers = vec![at_broker(address, LogFetcher::new(&codec, assigned))];
                plans.push(ConsumerPlan { fetchers, member: None });
            }
        }
        Ok(plans)
    }

    fn group_name(&self, index: usize) -> String {
        format!("{}-{:08x}-{index}", self.workload.topic, self.run_id)
    }

    fn plan_groups(&self) -> Result<Vec<ConsumerPlan>, RunError> {
        let (workload, target) = (self.workload, self.target);
        let sources = fetch_sources(workload, target)?;
        let partitions: Vec<i32> = sources.values().flatten().copied().collect();
        let positions = start_positions(workload, target)?;
        let codec = self.fetch_codec();
        let mut plans = Vec::new();
        for index in 0..workload.groups {
            let group = self.group_name(index);
            let (bootstrap, topic) = (&target.bootstrap, &workload.topic);
            let count = workload.consumers;
            let members = if workload.group_protocol == GroupProtocol::Classic {
                let partitions = workload.client_share(&partitions, index);
                group_join::join_members(bootstrap, &group, topic, &partitions, count)?
            } else {
                consumer_group_join::join_members(bootstrap, &group, topic, count)?
            };
            for (member, assignment) in members {
                let mut fetchers = Vec::new();
                for (address, served) in &sources {
                    let assigned = assignment.iter().filter(|id| served.binary_search(id).is_ok());
                    let assigned =
                        assigned.filter_map(|id| Some((*id, *positions.get(id)?))).collect();
                    fetchers.push(at_broker(address, LogFetcher::new(&codec, assigned)));
                }
                plans.push(ConsumerPlan { fetchers, member: Some((group.clone(), member)) });
            }
        }
        Ok(plans)
    }

    fn plan_share_groups(
        &self,
        spec: &ShareSpec,
    ) -> Result<(Vec<ConsumerPlan>, ShareGroups), RunError> {
        let (workload, target) = (self.workload, self.target);
        let limits =
            spec.limits(workload.fetch_wait_ms, workload.fetch_min_bytes, workload.fetch_bytes);
        let version = limits.version(&mut target.connect()?)?;
        let starts = start_positions(workload, target)?.into_iter();
        let starts =
            starts.map(|(index, it)| (NamedPartition::new(&workload.topic, index), it.offset));
        let cluster =
            wire::cluster_settings(&target.bootstrap, Duration::from_nanos(workload.timeout_ns))?;
        let names = (0..workload.groups).map(|index| self.group_name(index));
        let mut all = ShareGroups::create(cluster, names, &spec.group_configs, &starts.collect())?;
        all.join(&workload.topic, target.partitions(), workload.consumers)?;
        let mut plans = Vec::new();
        for group in &all.groups {
            let connected =
                group_join::connect_members(&target.bootstrap, &group.name, workload.consumers)?;
            for (member, mut connected) in group.members.iter().zip(connected) {
                let mut fetchers = Vec::new();
                for (address, led) in &target.partitions_by_leader {
                    let assigned =
                        member.partitions().iter().filter(|id| led.binary_search(id).is_ok());
                    let session = ShareSession::new(member, assigned.copied().collect(), limits);
                    fetchers.push(at_broker(
                        address,
                        ShareFetcher::new(session, version, spec.work_ns),
                    ));
                }
                (connected.member_id, connected.generation) = (member.id().into(), member.epoch());
                connected.heartbeat_interval_ms = Some(group.heartbeat_interval.as_millis() as i32);
                plans
                    .push(ConsumerPlan { fetchers, member: Some((group.name.clone(), connected)) });
            }
        }
        Ok((plans, all))
    }
}
