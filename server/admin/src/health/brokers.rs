//! Brokers, their disks and their throttles.

use millrace_client::error_code;
use millrace_formats::types::NodeId;

use super::{BROKERS, DISKS, THROTTLES};
use crate::broker_dirs::BrokerDir;
use crate::configs::{ConfigEntries, OF_ALL_BROKERS, OF_BROKER};
use crate::findings::{Report, Severity, Subject};
use crate::reassignment::requests;
use crate::survey::{Responses, Survey};
use crate::text::show_bytes;

/// Percentages of a disk that are free. The first is that of the alert in `docs/monitoring/alerts.yml`.
const FREE_WARNING: u128 = 10;
const FREE_ERROR: u128 = 2;
pub const SPACE_REMEDY: &str = "move partitions with `millrace-tools rebalance`, or delete records with `millrace-tools configs --alter \
    --topic TOPIC --add-config retention.bytes=BYTES` (local.retention.bytes for a tiered topic)";
pub const RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

pub fn check(survey: &Survey<'_>, report: &mut Report) {
    for id in &survey.fenced {
        report.add(Severity::Error, BROKERS, "brokers are stopped or fenced").item(format!("broker {id}")).remedy(
            "start them, or read their logs (docs/operate/cluster.md#when-something-fails); remove one for good with \
             `millrace-tools decommission ID`",
        );
    }
    for broker in &survey.brokers {
        let Some(cause) = &broker.failure else { continue };
        report
            .add(Severity::Error, BROKERS, "brokers are unreachable")
            .item(format!("broker {}: {cause}", broker.node.id))
            .remedy("check the process, the network and advertised.listeners (docs/operate/cluster.md#when-something-fails)");
    }
}

pub fn check_disks(dirs: &Responses<Vec<BrokerDir>>, report: &mut Report) {
    for (id, dirs) in dirs {
        for dir in report.or_fail(DISKS, dirs.as_ref()).into_iter().flatten() {
            check_disk(&format!("broker {id}: {}", dir.path), dir, report);
        }
    }
}

fn check_disk(name: &str, dir: &BrokerDir, report: &mut Report) {
    if dir.error_code != 0 {
        report
            .add(Severity::Error, DISKS, "log directories have failed")
            .item(format!("{name} ({})", error_code::name(dir.error_code)))
            .remedy("replace the disk, and restart the broker (docs/operate/cluster.md#replace-a-broker)");
        return;
    }
    let (Some(total), Some(free)) = (dir.total_bytes, dir.usable_bytes) else {
        report
            .add(Severity::NotChecked, DISKS, "brokers do not report their free space")
            .item(name);
        return;
    };
    let is_below = |percent| u128::from(free) * 100 < u128::from(total) * percent;
    let levels = [(FREE_ERROR, Severity::Error), (FREE_WARNING, Severity::Warning)];
    if let Some((percent, severity)) = levels.into_iter().find(|(percent, _)| is_below(*percent)) {
        report
            .add(severity, DISKS, format!("less than {percent}% of a disk is free"))
            .item(format!("{name} ({} of {})", show_bytes(free), show_bytes(total)))
            .remedy(SPACE_REMEDY);
    }
}

/// Whether a broker with these settings limits the rate of moves.
pub fn is_throttled(entries: &ConfigEntries) -> bool {
    let mut rates = entries.iter().filter(|it| RATES.contains(&it.name.as_str()));
    rates.any(|it| [OF_BROKER, OF_ALL_BROKERS].contains(&it.config_source))
}

/// `topics` are those with throttled replicas, or `None` if they are unknown.
pub fn check_throttles(
    survey: &mut Survey<'_>,
    (configs, dirs): (&Responses<ConfigEntries>, &Responses<Vec<BrokerDir>>),
    topics: Option<Vec<String>>,
    report: &mut Report,
) {
    let topics = report.or_fail(THROTTLES, topics.ok_or("the settings of topics are unknown"));
    let (mut own, mut has_default) = (Vec::<&NodeId>::new(), false);
    for (id, entries) in configs {
        let entries = report.or_fail(THROTTLES, entries.as_ref()).into_iter().flatten();
        let rates = entries.filter(|it| RATES.contains(&it.name.as_str()));
        let sources: Vec<_> = rates.map(|it| it.config_source).collect();
        own.extend(sources.contains(&OF_BROKER).then_some(id));
        has_default |= sources.contains(&OF_ALL_BROKERS);
    }
    let topics = topics.unwrap_or_default();
    let mut replicas = dirs.values().flatten().flatten().flat_map(|dir| &dir.replicas);
    if (own.is_empty() && !has_default && topics.is_empty()) || replicas.any(|it| it.is_future) {
        return;
    }
    if report.or_fail(THROTTLES, requests::list(survey.admin)).is_none_or(|it| !it.is_empty()) {
        return;
    }
    let mut add = |what: &str, subject, item: String, entity: &str, keys: &[&str]| {
        let message = format!("{what} a replication throttle, but no partition is moving");
        let keys = keys.join(",");
        let remedy = format!("`millrace-tools configs --alter {entity} --delete-config {keys}`");
        report.add(Severity::Warning, THROTTLES, message).item_of(subject, item).remedy(remedy);
    };
    for id in own {
        add("brokers have", Subject::Cluster, format!("broker {id}"), "--broker ID", &RATES);
    }
    if has_default {
        add("the cluster has", Subject::Cluster, "all brokers".into(), "--broker-defaults", &RATES);
    }
    for topic in topics {
        add(
            "topics have",
            Subject::Topic(topic.clone()),
            topic,
            "--topic TOPIC",
            &requests::THROTTLED_REPLICAS,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_are_reported_by_their_state_and_their_free_share() {
        for (error_code, usable_bytes, expected) in [
            (0, Some(100), None),
            (0, Some(99), Some(Severity::Warning)),
            (0, Some(19), Some(Severity::Error)),
            (0, None, Some(Severity::NotChecked)),
            (56, None, Some(Severity::Error)),
        ] {
            let total_bytes = Some(1_000);
            let dir = BrokerDir { error_code, total_bytes, usable_bytes, ..Default::default() };
            let mut report = Report::default();
            check_disk("disk", &dir, &mut report);
            assert!(expected.map_or(report.headline().is_none(), |it| report.has(it)), "{dir:?}");
        }
    }
}
