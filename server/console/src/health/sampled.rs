//! The checks that use the reports of the brokers and their history.

use millrace_admin::findings::{Report, Severity, Subject};
use millrace_admin::health::brokers::SPACE_REMEDY;
use millrace_admin::health::certificates::check_expiry;
use millrace_admin::health::groups::{GroupLag, Limits, judge};
use millrace_admin::health::{BROKERS, DISKS, GROUPS, TRANSACTIONS, conditions, tiering};
use millrace_admin::text::plural;

use crate::monitor::{Monitor, Snapshot};
use crate::paging::sorted;
use crate::report::Query;
use crate::routes::visible::Visible;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;

/// `may_read` is Read on a topic, without which DescribeProducers reveals no transactions.
pub(super) fn check(
    monitor: &Monitor,
    visible: &Visible,
    may_read: &dyn Fn(&str) -> bool,
    report: &mut Report,
) {
    check_groups(visible, report);
    check_transactions(monitor, visible, may_read, report);
    if visible.cluster {
        check_brokers(monitor, &visible.snapshot, report);
    }
    for broker in
        visible.snapshot.brokers.iter().filter(|it| it.report.is_none() && !it.metadata.is_fenced)
    {
        let id = broker.metadata.id;
        let message = format!(
            "broker {id} sends no report, so its groups, transactions and certificates are unknown"
        );
        report.add(Severity::NotChecked, BROKERS, message);
    }
}

fn check_groups(visible: &Visible, report: &mut Report) {
    let mut is_incomplete = false;
    for broker in &visible.snapshot.brokers {
        is_incomplete |= broker.is_loading_groups();
    }
    let lags = visible.groups().map(|it| (it, it.lag(&|topic| visible.topic(topic))));
    for (group, lag) in sorted(lags.collect(), &|one, other| other.1.records.cmp(&one.1.records)) {
        let (name, records) = (&group.name, lag.records.unwrap_or(0).unsigned_abs());
        is_incomplete |= lag.unknown_partitions > 0;
        // A consumer that hangs is evicted, so a group without members may have the same problem as a stuck one.
        let (limits, is_empty) = (Limits::DEFAULT, group.members == 0);
        let seconds_max = if is_empty { limits.empty_seconds } else { limits.seconds };
        let is_overdue = lag.seconds.is_some_and(|it| it > f64::from(seconds_max))
            || (is_empty && lag.stuck_partitions > 0);
        let is_beyond_end = lag.beyond_end_partitions > 0;
        judge(&GroupLag { name, records, is_empty, is_overdue, is_beyond_end }, limits, report);
        if group.lacks_commits() {
            let message =
                "groups that are marked \"No commits\" have no known lag, so they may be stuck";
            report.add(Severity::Skipped, GROUPS, message);
        }
        if let Some(since_ms) = lag.stuck_since_ms.filter(|_| !is_empty) {
            let time = show_time(visible.snapshot.time_ms - since_ms);
            let (message, remedy) = if lag.held_partitions == lag.stuck_partitions {
                (
                    "groups wait for open transactions",
                    "find the producer under Diagnostics, and let it commit or abort",
                )
            } else {
                (
                    "groups have members, but are stuck",
                    "open the group to see which member has the stuck partitions, and read the log of that consumer",
                )
            };
            report
                .add(Severity::Warning, GROUPS, message)
                .item_of(
                    Subject::Group(name.clone()),
                    format!("{name} (lag {records}, stuck for {time})"),
                )
                .remedy(remedy);
        }
    }
    if is_incomplete {
        let message = "the lag of some groups is unknown, because a coordinator or a leader has not reported it";
        report.add(Severity::NotChecked, GROUPS, message);
    }
    if visible.snapshot.lacks_offsets {
        let message = "the lag of some groups is left out: raise millrace.list.memory.bytes";
        report.add(Severity::NotChecked, GROUPS, message);
    }
}

fn check_transactions(
    monitor: &Monitor,
    visible: &Visible,
    may_read: &dyn Fn(&str) -> bool,
    report: &mut Report,
) {
    let mut logs =
        visible.snapshot.topics.iter().flat_map(|it| &it.partitions).filter_map(|it| it.log);
    if logs.all(|it| it.last_stable_offset >= it.high_watermark) {
        return;
    }
    let answers = monitor.inspect(&Query::Transactions).map_err(|error| error.message);
    let answers = report.or_fail(TRANSACTIONS, answers).unwrap_or_default();
    for open in answers.by_broker.iter().flat_map(|it| &it.1.transactions) {
        let age_ms = open.started_ms.map_or(0, |it| visible.snapshot.time_ms.saturating_sub(it));
        // This is the default of transaction.timeout.ms.
        if age_ms > MINUTE_MS && visible.topic(&open.topic) && may_read(&open.topic) {
            let (topic, id, age) = (&open.topic, open.producer_id, show_time(age_ms));
            let item = format!("{topic}-{} (producer {id}, open for {age})", open.partition);
            report
                .add(Severity::Warning, TRANSACTIONS, "open transactions hold back read_committed consumers")
                .item_of(Subject::Topic(topic.clone()), item)
                .remedy(
                    "find the producer under Diagnostics, and let it commit or abort; `millrace-tools transactions find-hanging \
                     --topic TOPIC` shows those that will never end (docs/use/transactions.md#hanging-transactions)",
                );
        }
    }
}

/// For users who may not ask the brokers for their conditions.
pub(super) fn add_reported_problems(snapshot: &Snapshot, report: &mut Report) {
    for broker in &snapshot.brokers {
        let (id, Some(found)) = (broker.metadata.id, &broker.report) else { continue };
        if let Some(problem) = &found.problem {
            conditions::add_problem(id, problem, report);
        }
        if let Some(problem) = &found.tiering_problem {
            tiering::add_problem(id, problem, report);
        }
    }
}

fn check_brokers(monitor: &Monitor, snapshot: &Snapshot, report: &mut Report) {
    for broker in &snapshot.brokers {
        let (id, Some(found)) = (broker.metadata.id, &broker.report) else { continue };
        for certificate in &found.certificates {
            let time = match certificate.expires_ms.saturating_sub(snapshot.time_ms) {
                left @ 0.. => format!("in {}", show_time(left)),
                left => format!("{} ago", show_time(left.saturating_neg())),
            };
            let item = format!("broker {id}: listener {} ({time})", certificate.listener);
            check_expiry(&item, certificate.expires_ms / 1000, report);
        }
        for disk in &found.disks {
            let left_s =
                disk.total_bytes.and_then(|it| monitor.history().forecast(id, &disk.path, it).1);
            let left_ms = left_s.map_or(i64::MAX, |it| (it * 1000.0) as i64);
            let (severity, message) = match left_ms {
                ..HOUR_MS => (Severity::Error, "disks will be full within an hour"),
                HOUR_MS..DAY_MS => (Severity::Warning, "disks will be full within a day"),
                _ => continue,
            };
            let item = format!("broker {id}: {} (in {})", disk.path, show_time(left_ms));
            report.add(severity, DISKS, message).item(item).remedy(SPACE_REMEDY);
        }
    }
}

fn show_time(ms: i64) -> String {
    let units = [(DAY_MS, "day"), (HOUR_MS, "hour"), (MINUTE_MS, "minute")];
    let (length, unit) = units.into_iter().find(|it| ms >= 2 * it.0).unwrap_or((1000, "second"));
    let count = ms.max(0) / length;
    format!("{count} {unit}{}", plural(count as usize))
}
