//! Reports to the active controller how far the logs of partitions without a leader reach, so that it can elect the best one.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::SummarizeLogs;
use millrace_formats::types::{LeaderEpoch, NodeId, TopicPartition};
use millrace_metadata::delta::PartitionOfTopic;
use millrace_metadata::log_summary::{LogReport, LogSummary};
use millrace_metadata::topics::{NO_LEADER, PartitionImage, Topics};

use super::polling::next_poll;
use crate::fanout::Scatter;
use crate::limits::{HEARTBEAT_CHECK_INTERVAL_MS, HEARTBEAT_LOGS_MAX};
use crate::protocol::messages::broker_heartbeat::{
    BrokerHeartbeatRequestEpoch, BrokerHeartbeatRequestLog, BrokerHeartbeatResponse,
};

/// The reports of this broker. Each is sent once to each active controller.
#[derive(Debug, Default)]
pub(super) struct LogReports {
    /// `None` unless the active controller takes reports, which those of Kafka do not.
    controller_epoch: Cell<Option<LeaderEpoch>>,
    reports: RefCell<BTreeMap<TopicPartition, LogReport>>,
    unsent: RefCell<BTreeSet<TopicPartition>>,
    version: Cell<u64>,
}

impl LogReports {
    /// Changes when a heartbeat should be sent early.
    pub(super) fn version(&self) -> u64 {
        self.version.get()
    }

    /// The reports for the next heartbeat.
    pub(super) fn next(&self) -> Vec<BrokerHeartbeatRequestLog> {
        let (reports, unsent) = (self.reports.borrow(), self.unsent.borrow());
        unsent
            .iter()
            .take(HEARTBEAT_LOGS_MAX)
            .filter_map(|id| reports.get(id))
            .map(to_wire)
            .collect()
    }

    /// Notes the response to a heartbeat with these reports.
    pub(super) fn on_response(
        &self,
        sent: Vec<BrokerHeartbeatRequestLog>,
        response: &BrokerHeartbeatResponse,
    ) {
        if response.error_code == 0 {
            self.on_accepted(sent, response.controller_epoch);
        }
    }

    /// The epoch is -1 if the controller takes no reports.
    fn on_accepted(&self, sent: Vec<BrokerHeartbeatRequestLog>, epoch: LeaderEpoch) {
        let (mut reports, mut unsent) = (self.reports.borrow_mut(), self.unsent.borrow_mut());
        let epoch = (epoch >= 0).then_some(epoch);
        if epoch.is_none() {
            reports.clear();
        }
        if self.controller_epoch.replace(epoch) != epoch {
            *unsent = reports.keys().copied().collect();
        }
        for report in sent.into_iter().map(from_wire) {
            if reports.get(&report.partition) == Some(&report) {
                unsent.remove(&report.partition);
            }
        }
        self.version.set(self.version.get() + u64::from(!unsent.is_empty()));
    }

    /// Keeps the reports current until the broker stops.
    pub(super) async fn collect(&self, client: &ShardClient, node_id: NodeId) {
        let env = client.env();
        let (mut topics, mut leaderless) = (Arc::<Topics>::default(), BTreeMap::new());
        while !client.is_stopping() {
            env.sleep_until(next_poll(env.now(), HEARTBEAT_CHECK_INTERVAL_MS)).await;
            if self.controller_epoch.get().is_none() {
                continue;
            }
            let image = client.image();
            if !Arc::ptr_eq(&topics, &image.topics) {
                update_leaderless(&mut leaderless, (&topics, &image.topics), node_id);
                topics = Arc::clone(&image.topics);
                let mut reports = self.reports.borrow_mut();
                reports.retain(|id, report| leaderless.get(id) == Some(&report.leader_epoch));
                self.unsent.borrow_mut().retain(|id| reports.contains_key(id));
            }
            // A log that is unavailable may be opened later.
            let is_settled = |id| self.reports.borrow().get(id).is_some_and(|it| it.log.is_some());
            let open = leaderless.iter().filter(|(id, _)| !is_settled(*id));
            let call =
                Scatter::begin(client, open.map(|(id, it)| (*id, (*id, *it))), SummarizeLogs);
            call.gather().await.into_iter().flatten().for_each(|report| self.note(report));
        }
    }

    fn note(&self, report: LogReport) {
        let (mut reports, id) = (self.reports.borrow_mut(), report.partition);
        if reports.get(&id) != Some(&report) {
            reports.insert(id, report);
            self.unsent.borrow_mut().insert(id);
            self.version.set(self.version.get() + 1);
        }
    }
}

/// Updates the broker's replicas of partitions that have others but no leader, with their leader epochs. It reads only changed topics.
fn update_leaderless(
    found: &mut BTreeMap<TopicPartition, LeaderEpoch>,
    (before, after): (&Topics, &Topics),
    node_id: NodeId,
) {
    let is_reported = |it: &PartitionImage| {
        it.leader == NO_LEADER && it.replicas.len() > 1 && it.replicas.contains(&node_id)
    };
    found.retain(|id, _| after.partition(*id).is_some_and(|it| is_reported(it)));
    let changed = after.changed_since(before).flat_map(PartitionOfTopic::all);
    let leaderless = changed.filter(|it| is_reported(it.partition));
    found.extend(leaderless.map(|it| (it.id(), it.partition.leader_epoch)));
}

fn to_wire(report: &LogReport) -> BrokerHeartbeatRequestLog {
    let unavailable = BrokerHeartbeatRequestLog {
        topic_id: report.partition.topic_id,
        partition: report.partition.partition,
        leader_epoch: report.leader_epoch,
        ..Default::default()
    };
    let Some(log) = &report.log else { return unavailable };
    let epochs = log.epoch_ends.iter();
    BrokerHeartbeatRequestLog {
        end_offset: log.end_offset,
        epochs: epochs
            .map(|&(epoch, end_offset)| BrokerHeartbeatRequestEpoch { epoch, end_offset })
            .collect(),
        high_watermark: log.high_watermark,
        committed_epoch: log.committed_epoch,
        has_lost_tail: log.has_lost_tail,
        ..unavailable
    }
}

/// Converts an element of a heartbeat.
pub(crate) fn from_wire(log: BrokerHeartbeatRequestLog) -> LogReport {
    LogReport {
        partition: TopicPartition { topic_id: log.topic_id, partition: log.partition },
        leader_epoch: log.leader_epoch,
        log: (log.end_offset >= 0).then(|| LogSummary {
            end_offset: log.end_offset,
            epoch_ends: log.epochs.into_iter().map(|it| (it.epoch, it.end_offset)).collect(),
            high_watermark: log.high_watermark,
            committed_epoch: log.committed_epoch,
            has_lost_tail: log.has_lost_tail,
        }),
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;
    use millrace_metadata::MetadataImage;
    use millrace_metadata::image_builder::ImageBuilder;
    use millrace_metadata::record::{self, MetadataRecord};

    use super::*;

    fn report(partition: i32, end_offset: i64) -> LogReport {
        let log =
            LogSummary { end_offset, epoch_ends: vec![(1, end_offset)], ..Default::default() };
        let partition = TopicPartition { topic_id: Uuid(7), partition };
        LogReport { partition, leader_epoch: 3, log: (end_offset > 0).then_some(log) }
    }

    /// Sends heartbeats to the controller of an epoch as long as one is due at once. Returns the reports in each.
    fn send_all(logs: &LogReports, epoch: LeaderEpoch) -> Vec<Vec<LogReport>> {
        let (mut sent, mut version) = (Vec::new(), None);
        while version.replace(logs.version()) != Some(logs.version()) {
            sent.push(logs.next().into_iter().map(from_wire).collect());
            logs.on_accepted(logs.next(), epoch);
        }
        sent
    }

    #[test]
    fn leaderless_replicas_follow_the_changes_of_the_topics() {
        let topic = |id, name: &str| record::Topic { name: name.into(), topic_id: Uuid(id) }.into();
        let partition = |id, leader, leader_epoch| {
            let (topic_id, partition_id, replicas) = (Uuid(id), 0, vec![1, 2]);
            record::Partition {
                topic_id,
                partition_id,
                replicas,
                leader,
                leader_epoch,
                ..Default::default()
            }
            .into()
        };
        let steps: [(MetadataRecord, &[(u128, LeaderEpoch)]); 7] = [
            (topic(7, "a"), &[]),
            (partition(7, -1, 1), &[(7, 1)]),
            (topic(8, "b"), &[(7, 1)]),
            (partition(8, -1, 1), &[(7, 1), (8, 1)]),
            (partition(7, -1, 3), &[(7, 3), (8, 1)]),
            (partition(7, 2, 4), &[(8, 1)]),
            (record::RemoveTopic { topic_id: Uuid(8) }.into(), &[]),
        ];
        let (mut builder, mut found) =
            (ImageBuilder::new(&MetadataImage::default()), BTreeMap::new());
        for (record, expected) in steps {
            let before = Arc::clone(&builder.image().topics);
            builder.apply(record).unwrap();
            update_leaderless(&mut found, (&before, &builder.image().topics), 1);
            assert_eq!(Vec::from_iter(found.iter().map(|(id, it)| (id.topic_id.0, *it))), expected);
        }
    }

    #[test]
    fn each_controller_gets_every_report_once() {
        let logs = LogReports::default();
        let all: Vec<_> = (0..4_500).map(|index| report(index, index.into())).collect();
        logs.on_accepted(Vec::new(), 1);
        all.iter().for_each(|it| logs.note(it.clone()));
        assert_eq!(send_all(&logs, 1), Vec::from_iter(all.chunks(HEARTBEAT_LOGS_MAX)));
        assert_eq!(send_all(&logs, 1), [[]]);
        assert_eq!(send_all(&logs, 2).concat(), all);
        assert_eq!(send_all(&logs, -1), [[]]);
    }

    #[test]
    fn report_that_changes_during_a_heartbeat_is_sent_again() {
        let logs = LogReports::default();
        logs.on_accepted(Vec::new(), 1);
        logs.note(report(0, 0));
        let sent = logs.next();
        logs.note(report(0, 5));
        logs.on_accepted(sent, 1);
        assert_eq!(send_all(&logs, 1), [[report(0, 5)]]);
    }
}
