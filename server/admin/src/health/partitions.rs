//! The replicas of partitions, and their open transactions.

use std::collections::BTreeMap;

use millrace_client::metadata::ClusterMetadata;
use millrace_client::partition::NamedPartition;
use millrace_protocol::messages::metadata::MetadataResponsePartition;

use super::{PARTITIONS, TRANSACTIONS};
use crate::configs::{ConfigEntries, config_value};
use crate::findings::{Report, Severity, Subject};
use crate::reassignment::requests::{self, THROTTLED_REPLICAS};
use crate::survey::Survey;
use crate::transactions::hanging;

pub const MIN_IN_SYNC: &str = "min.insync.replicas";

pub fn all(
    metadata: &ClusterMetadata,
) -> impl Iterator<Item = (&String, &MetadataResponsePartition)> {
    let topics = metadata.topics.iter();
    topics.flat_map(|(name, topic)| topic.partitions.iter().map(move |it| (name, it)))
}

pub fn min_in_sync(entries: &ConfigEntries) -> usize {
    config_value(entries, MIN_IN_SYNC).and_then(|it| it.parse().ok()).unwrap_or(1)
}

/// The in-sync replicas that `acks=all` needs. Brokers never require more than a partition has.
pub fn required(partition: &MetadataResponsePartition, min_in_sync: usize) -> usize {
    min_in_sync.min(partition.replica_nodes.len()).max(1)
}

pub fn show(topic: &str, partition: &MetadataResponsePartition) -> String {
    let MetadataResponsePartition { partition_index, replica_nodes, isr_nodes, .. } = partition;
    format!("{topic}-{partition_index} (replicas {replica_nodes:?}, in sync {isr_nodes:?})")
}

/// Checks all partitions, but reads only the settings of `topics`. Returns those with throttled replicas, unless that fails.
pub fn check(
    survey: &mut Survey<'_>,
    topics: &[String],
    report: &mut Report,
) -> Option<Vec<String>> {
    let keys = [&THROTTLED_REPLICAS[..], &[MIN_IN_SYNC]].concat();
    let (mut minimums, mut throttled) = (BTreeMap::new(), Vec::new());
    let read = survey.topic_configs(topics, Some(&keys), &mut |topic, entries| {
        let is_set = |key: &&str| config_value(&entries, key).is_some_and(|it| !it.is_empty());
        throttled.extend(THROTTLED_REPLICAS.iter().any(is_set).then(|| topic.clone()));
        minimums.insert(topic, min_in_sync(&entries));
    });
    // A request that is certain to be denied would only fill the audit log.
    let mut moves = (!survey.may_describe_cluster).then(BTreeMap::new);
    for (topic, partition) in all(&survey.metadata) {
        let in_sync = partition.isr_nodes.len();
        let (severity, message, remedy) = if partition.leader_id < 0 {
            (
                Severity::Error,
                "partitions are offline",
                "start a broker that was in sync; if all of them are lost, see docs/operate/cluster.md#replace-a-broker",
            )
        } else if in_sync < required(partition, minimums.get(topic).copied().unwrap_or(1)) {
            (
                Severity::Error,
                "partitions have fewer in-sync replicas than min.insync.replicas, and refuse writes with acks=all",
                "start or repair the brokers of the other replicas (docs/operate/cluster.md#when-something-fails)",
            )
        } else if in_sync < partition.replica_nodes.len() {
            // A replica that a reassignment is adding has never been in sync.
            let moves =
                moves.get_or_insert_with(|| requests::list(survey.admin).unwrap_or_default());
            let moving = moves.get(&NamedPartition::new(topic, partition.partition_index));
            let is_added = |id| moving.is_some_and(|it| it.adding.contains(id));
            if partition
                .replica_nodes
                .iter()
                .all(|id| partition.isr_nodes.contains(id) || is_added(id))
            {
                continue;
            }
            (
                Severity::Warning,
                "partitions are under-replicated",
                "start the brokers of the other replicas, and follow them with `millrace-tools topics --describe \
                 --under-replicated-partitions`",
            )
        } else {
            continue;
        };
        report
            .add(severity, PARTITIONS, message)
            .item_of(Subject::Topic(topic.clone()), show(topic, partition))
            .remedy(remedy);
    }
    // The metadata show the failure of a leader only after its session has expired, and never without a quorum.
    for id in survey.brokers.iter().filter(|it| it.failure.is_some()).map(|it| it.node.id) {
        if all(&survey.metadata).any(|(_, it)| it.leader_id == id) {
            report.fail(PARTITIONS, format!("broker {id} leads partitions, but is unreachable"));
        }
    }
    report.or_fail(PARTITIONS, read).map(|()| throttled)
}

pub fn check_transactions(survey: &mut Survey<'_>, idle_ms: i64, report: &mut Report) {
    let (led, others): (Vec<_>, Vec<_>) =
        all(&survey.metadata).partition(|(_, it)| survey.is_reachable(it.leader_id));
    if !others.is_empty() {
        report
            .fail(TRANSACTIONS, format!("partitions without a reachable leader: {}", others.len()));
    }
    let led: Vec<_> =
        led.iter().map(|(topic, it)| NamedPartition::new(topic, it.partition_index)).collect();
    let found = hanging::find(&mut survey.admin.cluster, &led, None, idle_ms);
    for it in report.or_fail(TRANSACTIONS, found).into_iter().flatten() {
        let (id, offset) = (it.producer.producer_id, it.producer.current_txn_start_offset);
        report
            .add(Severity::Error, TRANSACTIONS, "hanging transactions block read_committed consumers")
            .item_of(Subject::Topic(it.partition.topic.clone()), format!("{} (producer {id}, start offset {offset})", it.partition))
            .remedy(
                "`millrace-tools transactions abort --topic TOPIC --partition PARTITION --start-offset OFFSET` \
                 (docs/use/transactions.md#hanging-transactions)",
            );
    }
}
