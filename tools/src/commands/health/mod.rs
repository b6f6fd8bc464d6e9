//! `millrace-tools health` (docs/reference/health-commands.md).

mod certificates;
mod memory;
mod restart;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use millrace_admin::admin::Admin;
use millrace_admin::findings::{Report, Severity, Status};
use millrace_admin::health::groups::Limits;
use millrace_admin::health::logins::{self, LOGINS, Purpose};
use millrace_admin::health::{
    BROKERS, CERTIFICATES, DISKS, GROUPS, PARTITIONS, QUORUM, THROTTLES, TIERING, TRANSACTIONS,
    brokers, conditions, groups, partitions, quarantine, tiering, voters,
};
use millrace_admin::survey::Survey;
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;

use super::connection::{AdminArgs, impatient_admin};
use super::error::CommandError;
use super::findings::print_report;
use crate::output::Output;

/// A check that needs further permissions, or causes further load.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Optional {
    Certificates,
    Groups,
    Transactions,
}

#[derive(Args)]
pub(super) struct HealthArgs {
    #[command(flatten)]
    connection: AdminArgs,
    /// Only check whether it is safe to restart this broker or controller. Exits with 0 if it is.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(NodeId).range(0..))]
    restart: Option<NodeId>,
    /// With --restart: check again until the restart is safe, for at most this long.
    #[arg(long, value_name = "SECONDS", requires = "restart")]
    wait: Option<u32>,
    /// With --restart: accept downtime of partitions and quorums that cannot spare any replica, if all their replicas are in sync.
    #[arg(long, requires = "restart")]
    allow_single_replicas: bool,
    /// Only show what each broker uses its memory for.
    #[arg(long, conflicts_with_all = ["restart", "max_lag", "max_lag_time", "max_transaction_timeout", "skip"])]
    memory: bool,
    /// Report groups that have more unread records.
    #[arg(long, value_name = "RECORDS", default_value_t = Limits::DEFAULT.records, conflicts_with = "restart")]
    max_lag: u64,
    /// Report groups that have older unread records. The default is 600, and 90 for groups without members.
    #[arg(long, value_name = "SECONDS", conflicts_with = "restart")]
    max_lag_time: Option<u32>,
    /// Report hanging transactions whose last record is older.
    #[arg(long, value_name = "MINUTES", default_value_t = 15, conflicts_with = "restart")]
    max_transaction_timeout: u32,
    /// Leave these checks out.
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',', conflicts_with = "restart")]
    skip: Vec<Optional>,
}

impl HealthArgs {
    pub(super) fn run(&self, out: &mut Output<'_>) -> Result<ExitCode, CommandError> {
        let admin = &mut impatient_admin(&self.connection)?;
        if let Some(id) = self.restart {
            let restart = restart::Restart { id, accepts_downtime: self.allow_single_replicas };
            return restart.run(admin, Duration::from_secs(self.wait.unwrap_or(0).into()), out);
        }
        if self.memory {
            return memory::run(admin, out);
        }
        let mut report = Report::default();
        let mut checks = if admin.locator.asks_controllers() {
            let quorum = admin.locator.find_leader(&mut admin.cluster);
            let has_logins = quorum.as_ref().is_ok_and(|it| {
                logins::check_controllers(&admin.cluster, it, Purpose::Health, &mut report)
            });
            voters::check_at_controllers(quorum, &mut report);
            let message = "controllers describe only the quorum";
            report.add(Severity::Skipped, BROKERS, message).remedy("use --bootstrap-server");
            [QUORUM].into_iter().chain(has_logins.then_some(LOGINS)).collect()
        } else {
            self.check_cluster(admin, &mut report)?
        };
        print_report(&report, out)?;
        checks.retain(|check| !report.has_check(check));
        if !checks.is_empty() {
            out.line(format!("OK {}", checks.join(", ")))?;
        }
        out.extend("passed", checks);
        let unknown = Vec::from_iter(report.unknown_checks());
        if !unknown.is_empty() {
            out.line(format!("UNKNOWN {}", unknown.join(", ")))?;
        }
        out.extend("unknown", unknown);
        let (status, text) = match report.status() {
            Status::Unhealthy => ("unhealthy", "The cluster is unhealthy."),
            _ if !report.is_verified() => ("unknown", "The health of the cluster is unknown."),
            // A working quorum does not show that the cluster is healthy.
            Status::Healthy if !admin.locator.asks_controllers() => {
                ("healthy", "The cluster is healthy.")
            }
            _ => ("warnings", "No errors were found, but see above."),
        };
        out.set("status", status);
        out.line(text)?;
        Ok(if report.is_verified() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn lag_limits(&self) -> Limits {
        Limits {
            records: self.max_lag,
            seconds: self.max_lag_time.unwrap_or(Limits::DEFAULT.seconds),
            empty_seconds: self.max_lag_time.unwrap_or(Limits::DEFAULT.empty_seconds),
        }
    }

    /// Returns the checks that have run.
    fn check_cluster(
        &self,
        admin: &mut Admin,
        report: &mut Report,
    ) -> Result<Vec<&'static str>, RequestError> {
        let survey = &mut Survey::begin(admin)?;
        let mut checks = vec![BROKERS, QUORUM, PARTITIONS, DISKS, THROTTLES];
        let dirs = survey.log_dirs();
        let configs = survey.broker_configs();
        let states = conditions::describe(survey);
        conditions::check(&states, report);
        let quorum = voters::check_at_brokers(survey, &states, report);
        survey.check_hidden_topics(&dirs, PARTITIONS, report);
        let topics: Vec<_> = survey.metadata.topics.keys().cloned().collect();
        let throttled_topics = partitions::check(survey, &topics, report);
        brokers::check_disks(&dirs, report);
        quarantine::check(&states, report);
        brokers::check_throttles(survey, (&configs, &dirs), throttled_topics, report);
        checks.extend(tiering::check(&states, report).then_some(TIERING));
        if !self.skip.contains(&Optional::Certificates) {
            checks.extend(certificates::check(survey, &configs, report).then_some(CERTIFICATES));
        }
        checks.extend(
            logins::check(survey, quorum.as_ref(), Purpose::Health, report).then_some(LOGINS),
        );
        if !self.skip.contains(&Optional::Groups) {
            groups::check(survey, self.lag_limits(), report);
            checks.push(GROUPS);
        }
        if !self.skip.contains(&Optional::Transactions) {
            let idle_ms = i64::from(self.max_transaction_timeout) * 60_000;
            partitions::check_transactions(survey, idle_ms, report);
            checks.push(TRANSACTIONS);
        }
        for &check in checks.iter().filter(|it| [DISKS, TIERING, CERTIFICATES].contains(*it)) {
            for id in &survey.fenced {
                report
                    .add(Severity::NotChecked, check, "fenced brokers were not asked")
                    .item(format!("broker {id}"));
            }
        }
        // This is last, because a broker may have failed during any check.
        brokers::check(survey, report);
        Ok(checks)
    }
}
