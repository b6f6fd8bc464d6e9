//! The cluster at one time: its metadata, joined with the reports of its brokers.

use millrace_formats::types::Uuid;

use super::groups::Group;
use super::inspector::Answers;
use super::rates::{Interval, Load, Traffic, sum, topic_in};
use crate::report::{self, Replica, Report, Topology};

/// A broker that is at most this much older than the previous sample has done all its work since then. Seconds.
const STARTUP_S: f64 = 5.0;

/// Not filtered by any ACLs.
#[derive(Default)]
pub(crate) struct Snapshot {
    pub(crate) time_ms: i64,
    /// The monotonic clock of the sampler.
    pub(super) clock_s: f64,
    pub(crate) cluster_id: String,
    pub(super) node_id: i32,
    /// Sentences that say what is missing. They name no topic and no group.
    pub(crate) notices: Vec<String>,
    pub(crate) load: Load,
    pub(crate) brokers: Vec<Broker>,
    /// Ordered by name.
    pub(crate) topics: Vec<Topic>,
    /// Ordered by name.
    pub(crate) groups: Vec<Group>,
    /// Whether the offsets of some groups did not fit into the memory.
    pub(crate) lacks_offsets: bool,
}

pub(crate) struct Broker {
    pub(crate) metadata: report::Broker,
    /// Without its replicas and groups, once these are joined.
    pub(crate) report: Option<Report>,
    pub(crate) load: Load,
}

pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) id: Uuid,
    pub(crate) is_internal: bool,
    /// Ordered by index.
    pub(crate) partitions: Vec<Partition>,
    pub(crate) traffic: Traffic,
    /// Of the replicas that were reported.
    pub(crate) disk_bytes: u64,
}

pub(crate) struct Partition {
    pub(crate) metadata: report::Partition,
    /// The log of the leader.
    pub(crate) log: Option<Replica>,
    /// The broker that has reported `log`. The metadata may be older.
    pub(super) reporter: i32,
    pub(crate) offsets_per_s: Option<f64>,
}

impl Snapshot {
    /// Joins everything but the groups. Rates are those since `before`.
    pub(super) fn join(topology: Topology, answers: Answers, clock_s: f64, before: &Self) -> Self {
        let Answers { mut by_broker, notices } = answers;
        let Topology { cluster_id, node_id, brokers, topics } = topology;
        let mut now = Self { clock_s, cluster_id, node_id, notices, ..Self::default() };
        now.topics = topics.into_iter().map(Topic::new).collect();
        now.load = Load { traffic: Traffic::ZERO, connections: Some(0.0), ..Load::default() };
        for metadata in brokers {
            let answer = by_broker.iter_mut().find(|it| it.0 == metadata.id);
            let report = answer.map(|it| std::mem::take(&mut it.1.report));
            now.add_broker(Broker { metadata, report, load: Load::default() }, before);
        }
        for topic in &mut now.topics {
            let earlier = before.same_topic(topic).map_or(&[][..], |it| &it.partitions);
            for (partition, earlier) in topic.partitions.iter_mut().zip(earlier) {
                let logs = earlier.log.zip(partition.log);
                // The high watermark of a new leader can be behind.
                let logs = logs.filter(|(old, new)| old.leader_epoch == new.leader_epoch);
                let grown =
                    logs.map(|(old, new)| new.high_watermark.saturating_sub(old.high_watermark));
                partition.offsets_per_s =
                    grown.filter(|it| *it >= 0).map(|it| it as f64 / (clock_s - before.clock_s));
            }
        }
        now
    }

    fn add_broker(&mut self, mut broker: Broker, before: &Self) {
        let id = broker.metadata.id;
        let (report, earlier) = (broker.report.as_ref(), before.broker(id));
        let young_ms = (self.clock_s - before.clock_s + STARTUP_S) * 1000.0;
        let start = report.filter(|it| earlier.is_none() && it.uptime_ms as f64 <= young_ms);
        let start = start.map(|it| Report { started_ms: it.started_ms, ..Report::default() });
        let baseline = earlier.and_then(|it| it.report.as_ref()).or(start.as_ref());
        let interval = baseline.zip(report).and_then(|(old, new)| Interval::between(old, new));
        broker.load.connections = report.map(|it| it.connections as f64);
        if let Some(interval) = interval {
            broker.load.traffic = Traffic::ZERO;
            interval.add_latencies(&mut broker.load);
            interval.add_latencies(&mut self.load);
        }
        for topic in &mut self.topics {
            let found = report.and_then(|it| topic_in(it, topic.id));
            found.iter().flat_map(|it| &it.replicas).for_each(|it| topic.add_replica(id, *it));
            if let Some(interval) = interval {
                let traffic = interval.traffic(topic.id);
                topic.traffic = topic.traffic.plus(traffic);
                broker.load.traffic = broker.load.traffic.plus(traffic);
            } else if topic.depends_on(id)
                || before.same_topic(topic).is_some_and(|it| it.depends_on(id))
            {
                topic.traffic = Traffic::default();
            }
        }
        // A broker that has been fenced all the time has served no client.
        if !broker.metadata.is_fenced || earlier.is_some_and(|it| !it.metadata.is_fenced) {
            self.load.traffic = self.load.traffic.plus(broker.load.traffic);
            self.load.connections = sum(self.load.connections, broker.load.connections);
        }
        broker
            .report
            .iter_mut()
            .flat_map(|it| &mut it.topics)
            .for_each(|it| it.replicas = Vec::new());
        self.brokers.push(broker);
    }

    pub(crate) fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|it| it.metadata.id == id)
    }

    pub(crate) fn topic_index(&self, name: &str) -> Option<usize> {
        self.topics.binary_search_by(|it| it.name.as_str().cmp(name)).ok()
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(self.topic_index(name)?)
    }

    pub(crate) fn log(&self, topic: &str, partition: i32) -> Option<Replica> {
        self.topic(topic)?.partition(partition)?.log
    }

    pub(crate) fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(self.groups.binary_search_by(|it| it.name.as_str().cmp(name)).ok()?)
    }

    /// A topic that was created again is another one.
    fn same_topic(&self, topic: &Topic) -> Option<&Topic> {
        self.topic(&topic.name).filter(|it| it.id == topic.id)
    }
}

impl Broker {
    pub(crate) fn is_loading_groups(&self) -> bool {
        self.report.as_ref().is_some_and(|it| it.is_loading_groups)
    }

    pub(super) fn recording_notice(&self) -> Option<String> {
        let id = self.metadata.id;
        (!self.report.as_ref()?.is_recording).then(|| {
            format!("Broker {id} does not record its clients and their writes, because its console is off.")
        })
    }
}

impl Topic {
    fn new(topic: report::Topic) -> Self {
        let report::Topic { name, id, is_internal, partitions } = topic;
        let partition =
            |metadata| Partition { metadata, log: None, reporter: -1, offsets_per_s: None };
        let partitions = partitions.into_iter().map(partition).collect();
        Self { name, id, is_internal, partitions, traffic: Traffic::ZERO, disk_bytes: 0 }
    }

    fn add_replica(&mut self, broker: i32, replica: Replica) {
        self.disk_bytes = self.disk_bytes.saturating_add(replica.size_bytes);
        if let Some(partition) = self.partitions.get_mut(replica.partition as usize)
            && replica.is_leader
            && partition.log.is_none_or(|it| it.leader_epoch < replica.leader_epoch)
        {
            (partition.log, partition.reporter) = (Some(replica), broker);
        }
    }

    fn depends_on(&self, broker: i32) -> bool {
        let mut partitions = self.partitions.iter().map(|it| &it.metadata);
        partitions.any(|it| it.leader.map_or(it.replicas.contains(&broker), |id| id == broker))
    }

    pub(super) fn partition(&self, index: i32) -> Option<&Partition> {
        self.partitions.get(index as usize)
    }

    /// The size of one replica.
    pub(crate) fn size_bytes(&self) -> Option<i64> {
        self.total(|log| log.size_bytes as i64)
    }

    /// The offsets between start and end.
    pub(crate) fn records(&self) -> Option<i64> {
        self.total(|log| log.high_watermark.saturating_sub(log.start_offset).max(0))
    }

    /// Unknown if a leader is missing.
    pub(crate) fn total(&self, part: fn(&Replica) -> i64) -> Option<i64> {
        self.partitions.iter().try_fold(0_i64, |sum, it| sum.checked_add(part(it.log.as_ref()?)))
    }

    pub(crate) fn offline(&self) -> usize {
        self.partitions.iter().filter(|it| it.metadata.leader.is_none()).count()
    }

    pub(crate) fn under_replicated(&self) -> usize {
        self.partitions.iter().filter(|it| it.metadata.is_under_replicated).count()
    }
}
