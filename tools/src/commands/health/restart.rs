//! `health --restart`: whether the cluster can spare a node.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use millrace_admin::admin::Admin;
use millrace_admin::broker_dirs;
use millrace_admin::configs::{self, ConfigKind, config_value};
use millrace_admin::findings::{Report, Severity, Subject};
use millrace_admin::health::logins::{self, Purpose};
use millrace_admin::health::partitions::{self, MIN_IN_SYNC};
use millrace_admin::health::{BROKERS, PARTITIONS, QUORUM, voters};
use millrace_admin::quorum::{Fetches, Quorum, Replica};
use millrace_admin::survey::{Survey, node_config};
use millrace_client::blocking_client::BlockingClient;
use millrace_client::clock::{now, sleep};
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_protocol::messages::metadata::MetadataResponsePartition;

use crate::commands::error::{CommandError, invalid, print_error};
use crate::commands::findings::print_report;
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the other voters have for a sign of life, and how often the leader is asked for it. Kafka's idle voters fetch every 500 ms.
const VOTER_WAIT: Duration = Duration::from_secs(3);
const VOTER_POLL_INTERVAL: Duration = Duration::from_millis(40);
const WAIT_REMEDY: &str = "start the other nodes, and wait until they are in sync (--wait SECONDS)";

pub(super) struct Restart {
    pub id: NodeId,
    /// `--allow-single-replicas`.
    pub accepts_downtime: bool,
}

/// The replicas of a partition, or the voters of the quorum.
#[derive(Clone, Copy)]
struct Replicas {
    total: usize,
    required: usize,
    /// Those that are in sync, without the node to restart.
    remaining: usize,
}

fn missing_protection(
    id: NodeId,
    client: &mut BlockingClient,
) -> Result<Option<String>, RequestError> {
    const KEY: &str = "millrace.missing.protection";
    let found =
        configs::describe(client, ConfigKind::Broker, &[id.to_string()], Some(&[KEY]), false)?;
    Ok(found.first().and_then(|(_, entries)| config_value(entries, KEY)).map(str::to_owned))
}

fn report_missing_protection(refusal: Option<String>, report: &mut Report) {
    if let Some(refusal) = refusal {
        let message = "a controller lacks a protection that brokers require, and is about to exit";
        report.add(Severity::Error, QUORUM, message).item(refusal);
    }
}

impl Restart {
    pub(super) fn run(
        &self,
        admin: &mut Admin,
        wait: Duration,
        out: &mut Output<'_>,
    ) -> Result<ExitCode, CommandError> {
        let (deadline, mut shown) = (now() + wait, None);
        let (report, is_safe) = loop {
            let mut report = Report::default();
            if admin.locator.asks_controllers() {
                self.ask_controllers(admin, &mut report)?;
            } else if let Some(survey) = &mut report.or_fail(BROKERS, Survey::begin(admin)) {
                self.ask_brokers(survey, &mut report)?;
            }
            let is_safe = report.is_verified();
            if is_safe || now() >= deadline {
                break (report, is_safe);
            }
            let reason = report.headline().map(|it| format!("Waiting: {it}"));
            reason.iter().filter(|_| reason != shown).for_each(|it| print_error(it));
            shown = reason;
            sleep(POLL_INTERVAL.min(deadline.saturating_duration_since(now())));
        };
        print_report(&report, out)?;
        out.set("node", self.id);
        out.set("safe", is_safe);
        let verdict = match is_safe {
            true => "safe",
            false if report.has(Severity::Error) => "not safe",
            false => "not known to be safe",
        };
        out.line(format!("It is {verdict} to restart node {}.", self.id))?;
        Ok(if is_safe { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn ask_brokers(
        &self,
        survey: &mut Survey<'_>,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        let id = self.id;
        let is_broker = survey.metadata.node(id).is_some() || survey.fenced.contains(&id);
        for refusal in survey.ask_each(missing_protection).into_values().flatten() {
            report_missing_protection(refusal, report);
        }
        if is_broker {
            logins::check(survey, None, Purpose::Restart(id), report);
            self.check_partitions(survey, report);
        }
        // A broker needs the quorum too, which moves its leaders.
        let quorum = voters::found(survey.quorum(), report);
        if !is_broker {
            logins::check(survey, quorum.as_ref(), Purpose::Restart(id), report);
        }
        match quorum {
            Some(quorum) if !is_broker && !self.is_in(&quorum) => return self.unknown(),
            Some(quorum) => self.check_quorum(quorum, &mut || survey.quorum(), report),
            None if !is_broker => report.fail(QUORUM, format!("node {id} is not a known broker")),
            None => {}
        }
        Ok(())
    }

    fn ask_controllers(&self, admin: &mut Admin, report: &mut Report) -> Result<(), CommandError> {
        let id = self.id;
        let found = admin.locator.find_leader(&mut admin.cluster);
        let Some(quorum) = voters::found(found, report) else {
            report.fail(QUORUM, "the voters are unknown");
            return Ok(());
        };
        if !self.is_in(&quorum) {
            return self.unknown();
        }
        let is_broker = quorum.cluster.addresses.get(&id).map_or(Ok(true), |address| {
            let entries = admin.cluster.with_broker(address, |client| node_config(client, id));
            entries
                .map(|it| config_value(&it, "process.roles").is_none_or(|it| it.contains("broker")))
        });
        match is_broker {
            Ok(true) => {
                return invalid(format!(
                    "node {id} is a broker, and controllers do not describe its partitions: use --bootstrap-server"
                ));
            }
            // Nothing listens at its address, so it has stopped already.
            Err(RequestError::Connect { .. }) if !self.is_voter_in_sync(&quorum) => {}
            Err(error) => report.fail(QUORUM, error),
            Ok(false) => {}
        }
        for (other, address) in quorum.cluster.addresses.iter().filter(|(other, _)| **other != id) {
            let ask = |client: &mut _| missing_protection(*other, client);
            // A voter that does not answer is not in sync.
            report_missing_protection(
                admin.cluster.with_broker(address, ask).ok().flatten(),
                report,
            );
        }
        logins::check_controllers(&admin.cluster, &quorum, Purpose::Restart(id), report);
        self.check_quorum(quorum, &mut || admin.locator.find_leader(&mut admin.cluster), report);
        Ok(())
    }

    fn unknown(&self) -> Result<(), CommandError> {
        invalid(format!(
            "the cluster has no node {}: `millrace-tools metadata-quorum describe --replication` lists its nodes",
            self.id
        ))
    }

    fn is_in(&self, quorum: &Quorum) -> bool {
        let mut replicas = quorum.log.current_voters.iter().chain(&quorum.log.observers);
        quorum.cluster.addresses.contains_key(&self.id)
            || replicas.any(|it| it.replica_id == self.id)
    }

    fn is_voter_in_sync(&self, quorum: &Quorum) -> bool {
        let mut voters = quorum.log.current_voters.iter();
        voters.any(|it| it.replica_id == self.id && voters::is_in_sync(quorum, it))
    }

    fn check_partitions(&self, survey: &mut Survey<'_>, report: &mut Report) {
        let id = self.id;
        let is_affected =
            |it: &MetadataResponsePartition| it.leader_id >= 0 && it.isr_nodes.contains(&id);
        let (mut topics, mut peers) = (Vec::new(), BTreeSet::from([id]));
        for (topic, it) in partitions::all(&survey.metadata).filter(|(_, it)| is_affected(it)) {
            topics.extend((topics.last() != Some(topic)).then(|| topic.clone()));
            peers.extend(&it.isr_nodes);
        }
        // A broker that has just died is listed as in sync until its session expires, so each one has to respond.
        survey.brokers.retain(|it| peers.contains(&it.node.id));
        let dirs = survey.ask_each(|asked, client| match asked == id {
            true => broker_dirs::describe(client, None),
            false => client.api_versions().map(|_| Vec::new()),
        });
        survey.check_hidden_topics(&dirs, PARTITIONS, report);
        let mut minimums = BTreeMap::new();
        let read = survey.topic_configs(&topics, Some(&[MIN_IN_SYNC]), &mut |topic, entries| {
            minimums.insert(topic, partitions::min_in_sync(&entries));
        });
        report.or_fail(PARTITIONS, read);
        for (topic, it) in partitions::all(&survey.metadata).filter(|(_, it)| is_affected(it)) {
            let others = it.isr_nodes.iter().filter(|other| **other != id);
            let replicas = Replicas {
                total: it.replica_nodes.len(),
                required: partitions::required(it, minimums.get(topic).copied().unwrap_or(1)),
                remaining: others.filter(|other| survey.is_reachable(**other)).count(),
            };
            let Some((severity, remedy)) = self.judge(replicas) else { continue };
            let effect = match replicas.remaining {
                0 => "would go offline",
                _ => "would have fewer in-sync replicas than min.insync.replicas",
            };
            let which = if replicas.can_spare_one() { "" } else { " without a spare replica" };
            report
                .add(severity, PARTITIONS, format!("partitions{which} {effect}"))
                .item_of(Subject::Topic(topic.clone()), partitions::show(topic, it))
                .remedy(remedy);
        }
    }

    /// A voter that has just stopped looks in sync for some seconds, so only those count that fetch after the first description.
    fn check_quorum(
        &self,
        mut quorum: Quorum,
        describe: &mut dyn FnMut() -> Result<Quorum, RequestError>,
        report: &mut Report,
    ) {
        if quorum.log.current_voters.iter().all(|it| it.replica_id != self.id) {
            return;
        }
        let (mut fetches, deadline) = (Fetches::default(), now() + VOTER_WAIT);
        loop {
            fetches.note(&quorum.log.current_voters);
            let is_alive = |it: &&Replica| {
                it.replica_id == quorum.log.leader_id
                    || (fetches.is_alive(it.replica_id) && quorum.is_in_sync(it))
            };
            let others = quorum.log.current_voters.iter().filter(|it| it.replica_id != self.id);
            let silent: Vec<_> = others.clone().filter(|it| !is_alive(it)).collect();
            let total = quorum.log.current_voters.len();
            let remaining = others.count() - silent.len();
            let replicas = Replicas { total, required: total / 2 + 1, remaining };
            let Some((severity, remedy)) = self.judge(replicas) else { return };
            if silent.is_empty() || now() >= deadline {
                let finding = report.add(severity, QUORUM, "the quorum would lose its majority");
                for voter in silent {
                    finding
                        .item(format!("controller {} is stopped or lags behind", voter.replica_id));
                }
                finding.remedy(remedy);
                return;
            }
            sleep(VOTER_POLL_INTERVAL);
            let Some(next) = voters::found(describe(), report) else { return };
            if next.log.leader_epoch != quorum.log.leader_epoch {
                fetches = Fetches::default();
            }
            quorum = next;
        }
    }

    /// The severity and the remedy, unless enough replicas remain.
    fn judge(&self, replicas: Replicas) -> Option<(Severity, &'static str)> {
        if replicas.remaining >= replicas.required {
            None
        } else if replicas.can_spare_one() {
            Some((Severity::Error, WAIT_REMEDY))
        } else if !self.accepts_downtime {
            Some((
                Severity::Error,
                "add replicas (docs/operate/cluster.md#plan), or accept the downtime with --allow-single-replicas",
            ))
        } else if replicas.remaining + 1 < replicas.total {
            Some((Severity::Error, WAIT_REMEDY))
        } else {
            Some((Severity::Warning, "add replicas (docs/operate/cluster.md#plan)"))
        }
    }
}

impl Replicas {
    const fn can_spare_one(self) -> bool {
        self.total > self.required
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downtime_is_accepted_only_where_waiting_cannot_avoid_it() {
        let (error, warning) = (Some(Severity::Error), Some(Severity::Warning));
        for ((total, required, remaining), expected) in [
            ((3, 2, 2), [None, None]),
            ((3, 2, 1), [error, error]),
            ((2, 1, 0), [error, error]),
            ((1, 1, 0), [error, warning]),
            ((2, 2, 1), [error, warning]),
            ((2, 2, 0), [error, error]),
        ] {
            let judged = [false, true].map(|accepts_downtime| {
                let restart = Restart { id: 1, accepts_downtime };
                restart.judge(Replicas { total, required, remaining }).map(|(it, _)| it)
            });
            assert_eq!(judged, expected, "{total} {required} {remaining}");
        }
    }
}
