//! Brokers, their disks and their throttles.

use millrace::config::describe::ConfigSource;
use millrace_client::error_code;
use millrace_engine::types::NodeId;

use super::{BROKERS, DISKS, THROTTLES};
use crate::commands::broker_dirs::BrokerDir;
use crate::commands::findings::{Report, Severity};
use crate::commands::reassignment::{requests, show_bytes};
use crate::commands::survey::{ConfigEntries, Responses, Survey};

/// Percentages of a disk that are free. The first is that of the alert in `docs/monitoring/alerts.yml`.
const FREE_WARNING: u128 = 10;
const FREE_ERROR: u128 = 2;
const RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

pub(super) fn check(survey: &Survey<'_>, report: &mut Report) {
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

pub(super) fn check_disks(dirs: &Responses<Vec<BrokerDir>>, report: &mut Report) {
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
            .remedy(
                "move partitions with `millrace-tools rebalance`, or delete records with `millrace-tools configs --alter \
                 --topic TOPIC --add-config retention.bytes=BYTES`",
            );
    }
}

/// `topics` are those with throttled replicas, or `None` if they are unknown.
pub(super) fn check_throttles(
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
        own.extend(sources.contains(&(ConfigSource::DynamicBroker as i8)).then_some(id));
        has_default |= sources.contains(&(ConfigSource::DynamicDefault as i8));
    }
    let topics = topics.unwrap_or_default();
    let mut replicas = dirs.values().flatten().flatten().flat_map(|dir| &dir.replicas);
    if (own.is_empty() && !has_default && topics.is_empty()) || replicas.any(|it| it.is_future) {
        return;
    }
    if report.or_fail(THROTTLES, requests::list(survey.admin)).is_none_or(|it| !it.is_empty()) {
        return;
    }
    let mut add = |what: &str, item: String, entity: &str, keys: &[&str]| {
        let message = format!("{what} a replication throttle, but no partition is moving");
        let keys = keys.join(",");
        let remedy = format!("`millrace-tools configs --alter {entity} --delete-config {keys}`");
        report.add(Severity::Warning, THROTTLES, message).item(item).remedy(remedy);
    };
    for id in own {
        add("brokers have", format!("broker {id}"), "--broker ID", &RATES);
    }
    if has_default {
        add("the cluster has", "all brokers".into(), "--broker-defaults", &RATES);
    }
    for topic in topics {
        add("topics have", topic, "--topic TOPIC", &requests::THROTTLED_REPLICAS);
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
