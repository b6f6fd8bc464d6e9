//! The logs that brokers have reported for partitions without a leader. A new active controller gets the reports again.

use std::collections::BTreeMap;

use millrace_formats::types::{Nanos, NodeId, TopicPartition};

use super::ClusterState;
use crate::MetadataImage;
use crate::cluster::BrokerImage;
use crate::delta::MetadataDelta;
use crate::log_summary::{LogReport, LogSummary, SUMMARY_EPOCHS_MAX};
use crate::topics::{NO_LEADER, PartitionImage};

/// How long elections wait for a fenced broker to open its logs. Milliseconds.
const FENCED_WAIT_MS_MAX: u64 = 60_000;
/// How long they wait for its first heartbeat after its registration, or after this controller has become active. Milliseconds.
const FIRST_HEARTBEAT_WAIT_MS: u64 = 5_000;

/// What the controller knows of a replica.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReplicaLog<'a> {
    /// Its broker is running, and may still report it.
    Pending,
    /// Its broker sends no reports, like those of Kafka.
    Unreported,
    /// Its broker is down, or cannot open it.
    Unavailable,
    Known(&'a LogSummary),
}

/// The process that has sent the last heartbeat of a broker.
#[derive(Debug, Clone, Copy)]
struct Sender {
    epoch: i64,
    reports_logs: bool,
    /// The time of its first heartbeat, or of the last one while it was not fenced.
    fenced_since: Nanos,
}

#[derive(Debug, Default)]
pub struct ReportedLogs {
    activated_at: Nanos,
    /// When brokers that report their logs have registered with this controller.
    registered_at: BTreeMap<NodeId, Nanos>,
    senders: BTreeMap<NodeId, Sender>,
    /// The reports, each with the epoch of the broker that has sent it.
    by_partition: BTreeMap<TopicPartition, BTreeMap<NodeId, (i64, LogReport)>>,
    /// The brokers that elections could wait for at the last tick, whether each could lead, and whether it was overdue.
    awaited: Vec<(NodeId, bool, bool)>,
    /// Whether reports have arrived since then.
    has_news: bool,
}

impl ReportedLogs {
    pub(super) fn new(now: Nanos) -> Self {
        Self { activated_at: now, ..Self::default() }
    }

    pub(super) fn on_registration(&mut self, broker: NodeId, now: Nanos) {
        self.registered_at.insert(broker, now);
    }

    /// Stores the reports of a heartbeat.
    pub(super) fn on_heartbeat(
        &mut self,
        image: &MetadataImage,
        broker: &BrokerImage,
        reports: Option<Vec<LogReport>>,
        now: Nanos,
    ) {
        let fenced_since =
            self.sender(broker).filter(|_| broker.fenced).map_or(now, |it| it.fenced_since);
        let sender = Sender { epoch: broker.epoch, reports_logs: reports.is_some(), fenced_since };
        self.senders.insert(broker.id, sender);
        for report in reports.into_iter().flatten() {
            let is_current = image.topics.partition(report.partition).is_some_and(|it| {
                it.leader == NO_LEADER
                    && it.leader_epoch == report.leader_epoch
                    && it.replicas.contains(&broker.id)
            });
            let epochs = report.log.as_ref().map_or(0, |log| log.epoch_ends.len());
            if is_current && epochs <= SUMMARY_EPOCHS_MAX {
                let replicas = self.by_partition.entry(report.partition).or_default();
                replicas.insert(broker.id, (broker.epoch, report));
                self.has_news = true;
            }
        }
    }

    fn sender(&self, broker: &BrokerImage) -> Option<&Sender> {
        self.senders.get(&broker.id).filter(|it| it.epoch == broker.epoch)
    }

    fn may_report(&self, broker: &BrokerImage) -> bool {
        self.sender(broker).is_none_or(|it| it.reports_logs)
    }

    #[cfg(test)]
    pub fn knows(&self, broker: NodeId) -> bool {
        self.registered_at.contains_key(&broker) || self.senders.contains_key(&broker)
    }

    /// Forgets unregistered brokers, and the reports on partitions that have a leader again or are deleted.
    pub fn on_change(&mut self, delta: &MetadataDelta) {
        if let Some(cluster) = &delta.cluster {
            self.registered_at.retain(|id, _| cluster.brokers.contains_key(id));
            self.senders.retain(|id, _| cluster.brokers.contains_key(id));
        }
        if self.by_partition.is_empty() {
            return;
        }
        let led = delta.partitions_changed().filter(|it| it.partition.leader != NO_LEADER);
        for partition in led.chain(delta.partitions_deleted()) {
            self.by_partition.remove(&partition.id());
        }
    }
}

impl ClusterState {
    /// Whether reports have arrived since the last call, or a broker that may send some has come or gone.
    pub(super) fn take_news_of_logs(&mut self, image: &MetadataImage) -> bool {
        let brokers = image.cluster.brokers.values();
        let awaited = brokers.filter(|it| self.is_running(it) && self.logs.may_report(it));
        let awaited: Vec<_> =
            awaited.map(|it| (it.id, it.is_active(), self.is_overdue(it))).collect();
        let has_news = std::mem::take(&mut self.logs.has_news) || awaited != self.logs.awaited;
        self.logs.awaited = awaited;
        has_news
    }

    /// A fenced broker gets a session only at the end of its first heartbeat.
    fn is_running(&self, broker: &BrokerImage) -> bool {
        let since = self.logs.registered_at.get(&broker.id).unwrap_or(&self.logs.activated_at);
        let may_be_starting = self.logs.sender(broker).is_none()
            && self.now.ms_since(*since) <= FIRST_HEARTBEAT_WAIT_MS;
        !broker.fenced || self.sessions.get(broker.id).is_some() || may_be_starting
    }

    fn is_overdue(&self, broker: &BrokerImage) -> bool {
        let is_late = |it: &Sender| self.now.ms_since(it.fenced_since) > FENCED_WAIT_MS_MAX;
        broker.fenced && self.logs.sender(broker).is_some_and(is_late)
    }

    pub(super) fn replica_log(
        &self,
        broker: &BrokerImage,
        at: TopicPartition,
        partition: &PartitionImage,
    ) -> ReplicaLog<'_> {
        let is_online = partition.directory_on(broker.id).is_some_and(|dir| broker.is_online(dir));
        if !self.is_running(broker) || !is_online {
            return ReplicaLog::Unavailable;
        }
        if !self.logs.may_report(broker) {
            return ReplicaLog::Unreported;
        }
        match self.logs.by_partition.get(&at).and_then(|replicas| replicas.get(&broker.id)) {
            Some((epoch, report))
                if *epoch == broker.epoch && report.leader_epoch == partition.leader_epoch =>
            {
                report.log.as_ref().map_or(ReplicaLog::Unavailable, ReplicaLog::Known)
            }
            _ if self.is_overdue(broker) => ReplicaLog::Unavailable,
            _ => ReplicaLog::Pending,
        }
    }
}
