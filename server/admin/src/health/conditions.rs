//! The problems that only a broker itself knows. A broker of millrace describes them like settings, if a request names them.

use millrace_formats::types::NodeId;

use super::{
    BROKERS, CERTIFICATES, DISKS, MIRRORS, PARTITIONS, QUORUM, quarantine, tiering, voters,
};
use crate::configs::{self, ConfigEntries, ConfigKind, config_value};
use crate::findings::{Report, Severity};
use crate::survey::{Responses, Survey};

/// A line `name=detail` for each problem.
const CONDITIONS: &str = "millrace.conditions";
/// Every release of millrace describes this setting. Kafka does if its file has it, but calls unknown settings sensitive.
const SHARDS: &str = "millrace.shards";
const DESCRIBE_MIRRORS: &str = "`millrace-tools cluster-mirrors --describe` shows the causes (docs/reference/mirroring.md#failures)";
const REPAIR: &str = "check the disks, and repair the partitions that the logs of the brokers name (docs/operate/backup.md#repair)";

/// Asks each broker for all that this module, `quarantine`, `tiering` and `voters` need.
pub fn describe(survey: &mut Survey<'_>) -> Responses<ConfigEntries> {
    let keys = [
        CONDITIONS,
        SHARDS,
        quarantine::COUNT,
        quarantine::SUSPENDED,
        tiering::STATUS,
        tiering::ENABLE,
        voters::ROLES,
    ];
    survey.ask_each(|id, client| {
        let found =
            configs::describe(client, ConfigKind::Broker, &[id.to_string()], Some(&keys), false);
        Ok(found?.pop().unwrap_or_default().1)
    })
}

pub(super) fn is_millrace(entries: &ConfigEntries) -> bool {
    entries.iter().any(|it| it.name == SHARDS && !it.is_sensitive)
}

pub fn check(states: &Responses<ConfigEntries>, report: &mut Report) {
    for (id, entries) in states {
        let Some(entries) = report.or_fail(BROKERS, entries.as_ref()) else { continue };
        let conditions = config_value(entries, CONDITIONS);
        if conditions.is_none() && is_millrace(entries) {
            report
                .add(
                    Severity::NotChecked,
                    BROKERS,
                    "brokers of an older release do not report corrupt or failed replicas",
                )
                .item(format!("broker {id}"));
        }
        for line in conditions.unwrap_or_default().lines() {
            add(*id, line, report);
        }
    }
}

fn add(broker: NodeId, line: &str, report: &mut Report) {
    let (name, detail) = line.split_once('=').unwrap_or_default();
    let (severity, check, message, remedy) = match name {
        "failed-replicas" => (
            Severity::Error,
            PARTITIONS,
            "brokers have replicas that they cannot serve",
            "their logs name the partitions and the cause (docs/operate/troubleshooting.md#disks-and-records)",
        ),
        "corrupt-ranges" => {
            (Severity::Error, DISKS, "brokers have ranges of corrupt records", REPAIR)
        }
        "lost-tails" => {
            (Severity::Error, DISKS, "brokers have logs whose last records are lost", REPAIR)
        }
        "stalled-writes" => (
            Severity::Error,
            DISKS,
            "writes to a disk do not complete",
            "check the disks in the kernel's log, and whether a file system is frozen",
        ),
        "rejected-certificates" => (
            Severity::Warning,
            CERTIFICATES,
            "brokers cannot use their new certificates, and may not start again",
            "correct the file that their logs name (docs/operate/security.md#tls)",
        ),
        "group-memory" => (
            Severity::Warning,
            BROKERS,
            "the memory for groups is almost used up, and a full broker refuses new groups",
            "delete unused groups, or raise millrace.group.memory.bytes (docs/use/groups.md#memory)",
        ),
        "producer-memory" => (
            Severity::Warning,
            BROKERS,
            "the memory for producers is almost used up, and a full broker refuses new producers",
            "reuse producers, lower producer.id.expiration.ms, or raise millrace.producer.memory.bytes (docs/operate/sizing.md#producers)",
        ),
        "partition-limit" => (
            Severity::Warning,
            BROKERS,
            "brokers have almost as many partitions as their memory allows",
            "delete unused topics, or add memory or brokers (docs/operate/sizing.md#partitions)",
        ),
        "connection-limit" => (
            Severity::Warning,
            BROKERS,
            "brokers have almost as many connections as they accept",
            "close unused clients, add memory, or raise max.connections (docs/operate/sizing.md#the-state-of-clients)",
        ),
        "frequent-elections" => (
            Severity::Warning,
            QUORUM,
            "the active controller changes again and again",
            "check the network between the controllers, and the disks of their metadata logs",
        ),
        "slow-produce" => (
            Severity::Warning,
            BROKERS,
            "more than 1% of the requests of producers take over 0.5 s",
            "see where the time is spent (docs/reference/metrics.md#stages-of-a-request)",
        ),
        "long-rebalances" => (
            Severity::Warning,
            BROKERS,
            "brokers have groups that have been rebalancing for 10 minutes",
            "find them with `millrace-tools consumer-groups --list --state`; the logs of the brokers name the members that cause it",
        ),
        "mirror-failed" => {
            (Severity::Error, MIRRORS, "mirrored partitions have failed", DESCRIBE_MIRRORS)
        }
        "mirror-lagging" => {
            (Severity::Warning, MIRRORS, "mirrors are over 5 minutes behind", DESCRIBE_MIRRORS)
        }
        "mirror-problem" => {
            (Severity::Warning, MIRRORS, "mirrors cannot follow their source", DESCRIBE_MIRRORS)
        }
        "mirror-missed" => (
            Severity::Warning,
            MIRRORS,
            "the source of a stopped mirror has records that were not copied",
            "move its remaining producers to this cluster, and then delete the mirror (docs/operate/mirroring.md)",
        ),
        "readiness" => return add_problem(broker, detail, report),
        // The broker is of a newer release.
        _ => return add_problem(broker, line, report),
    };
    report.add(severity, check, message).item(format!("broker {broker}: {detail}")).remedy(remedy);
}

pub fn add_problem(broker: NodeId, problem: &str, report: &mut Report) {
    report
        .add(Severity::Warning, BROKERS, "brokers report a problem")
        .item(format!("broker {broker}: {problem}"))
        .remedy("read their logs (docs/operate/cluster.md#when-something-fails)");
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::describe_configs::DescribeConfigsResponseConfig;

    use super::*;
    use crate::findings::Status;

    #[test]
    fn brokers_of_other_releases_do_not_pass_for_healthy() {
        for (name, value, expected) in [
            (CONDITIONS, "", Status::Healthy),
            (CONDITIONS, "readiness=a=b\ncorrupt-ranges=1", Status::Unhealthy),
            (CONDITIONS, "newer", Status::Warning),
            (SHARDS, "2", Status::Unknown),
        ] {
            let entry = DescribeConfigsResponseConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            };
            let mut report = Report::default();
            check(&Responses::from([(1, Ok(vec![entry]))]), &mut report);
            assert_eq!(report.status(), expected, "{name}={value}");
        }
    }
}
