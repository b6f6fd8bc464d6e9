//! Fills the table of Kafka's MBeans (`millrace_mbeans::table`) from the reports of the shards and the controller.

mod replicas;
mod requests;

use std::time::Duration;

use millrace_mbeans::table::{
    BrokerBeans, ControllerBeans, LogDirBeans, QuorumBeans, ServerBeans, ThreadBeans,
};
use millrace_mbeans::{Reading, Snapshot};

use super::AdminState;
use super::group_counts::GroupCounts;
use super::process::{BusyTimes, disk_bytes};
use super::queue::ShardReport;
use super::tiering_metrics::put_tiering_beans;
use crate::controller::report::{ControllerGauges, ControllerReport};

/// Values of Kafka's `BrokerState`.
const STARTING: u64 = 1;
const RUNNING: u64 = 3;
const SHUTTING_DOWN: u64 = 7;

/// `reports` is empty unless a broker is running.
pub(super) fn snapshot(
    node: &AdminState,
    reports: &[ShardReport],
    uptime: Duration,
    busy: &mut BusyTimes,
) -> Snapshot {
    let mut out = Snapshot::default();
    let has_broker = node.config.has_broker();
    if has_broker {
        put_server(&mut out, node);
    }
    let idle =
        |ns| Reading::Number(uptime.saturating_sub(Duration::from_nanos(ns)).as_secs_f64() * 1e9);
    if let Some([mean, busiest]) = busy.update(if has_broker { "shard-" } else { "controller" }) {
        out.put([], ThreadBeans { network_idle_ns: idle(mean), handler_idle_ns: idle(busiest) });
    }
    requests::put_counts(&mut out, &node.counters);
    if let Some(controller) = node.controller.get() {
        put_controller(&mut out, &controller.gauges);
        put_quorum(&mut out, controller);
    }
    let Some(first) = reports.first() else { return out };
    if node.controller.get().is_none() && node.config.cluster.is_none() {
        let gauges = ControllerGauges::of_single_node(&first.image);
        gauges.offline_partitions.set(reports.iter().map(replicas::offline).sum::<usize>());
        put_controller(&mut out, &gauges);
    }
    put_broker(&mut out, node, first, reports);
    replicas::put(&mut out, node, reports);
    requests::put_errors(&mut out, reports);
    requests::put_times(&mut out, reports);
    requests::put_connections(&mut out, &node.config, reports);
    put_tiering_beans(&mut out, reports, node.config.millrace.metrics_partitions_max);
    let mut groups = GroupCounts::default();
    reports.iter().for_each(|report| groups.add(&report.inventory.group_counts));
    groups.put_beans(&mut out);
    out
}

fn put_server(out: &mut Snapshot, node: &AdminState) {
    let state = match node.running.get() {
        None => STARTING,
        Some(running) if running.signals.shutdown.has_started() => SHUTTING_DOWN,
        Some(_) => RUNNING,
    };
    let [disk_read_bytes, disk_write_bytes] = disk_bytes().map(Reading::from);
    let offline_log_dirs = node.log_dirs().filter(|it| !it.is_online).count().into();
    out.put(
        [],
        ServerBeans { state: state.into(), disk_read_bytes, disk_write_bytes, offline_log_dirs },
    );
    for dir in node.log_dirs() {
        out.put(
            [&format!("\"{}\"", dir.path.display())],
            LogDirBeans { is_offline: (!dir.is_online).into() },
        );
    }
}

fn put_broker(out: &mut Snapshot, node: &AdminState, first: &ShardReport, reports: &[ShardReport]) {
    let sum = |read: fn(&ShardReport) -> usize| reports.iter().map(read).sum::<usize>().into();
    let [sessions, session_partitions, session_evictions] = first.fetch_sessions.map(Reading::from);
    let beans = BrokerBeans {
        queued_requests: sum(|it| it.sockets.waiting + it.stats.appends_deferred),
        queued_responses: sum(|it| it.sockets.sending),
        sessions,
        session_partitions,
        session_evictions,
        verification_failures: node
            .counters
            .iter()
            .map(|it| it.verifications().failures)
            .sum::<u64>()
            .into(),
        metadata_offset: first.image.provenance.offset.into(),
        max_dirty_percent: reports.iter().map(|it| it.stats.cleaner.max_dirty_percent).max().into(),
    };
    out.put([], beans);
}

fn put_controller(out: &mut Snapshot, gauges: &ControllerGauges) {
    let beans = ControllerBeans {
        is_active: gauges.active.get().into(),
        active_brokers: gauges.active_brokers.get().into(),
        fenced_brokers: gauges.fenced_brokers.get().into(),
        topics: gauges.topics.get().into(),
        partitions: gauges.partitions.get().into(),
        offline_partitions: gauges.offline_partitions.get().into(),
        imbalanced_partitions: gauges.imbalanced_partitions.get().into(),
        unclean_elections: gauges.unclean_elections.get().into(),
    };
    out.put([], beans);
}

fn put_quorum(out: &mut Snapshot, controller: &ControllerReport) {
    let gauges = &controller.gauges;
    let beans = QuorumBeans {
        elections: gauges.elections.get().into(),
        last_committed: (gauges.high_watermark.get() - 1).into(),
        role: Reading::Text(controller.role().name()),
        leader: gauges.leader_id.get().into(),
        epoch: gauges.epoch.get().into(),
        high_watermark: gauges.high_watermark.get().into(),
        log_end: gauges.log_end_offset.get().into(),
        voters: gauges.voters.get().into(),
        appended_records: gauges.appended_records.get().into(),
        fetched_records: gauges.fetched_records.get().into(),
    };
    out.put([], beans);
}
