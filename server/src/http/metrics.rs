//! `GET /metrics`: metrics in Prometheus' text format.

use std::fmt::Display;

use millrace_engine::shard::CommitStrategy;
use millrace_engine::shard::stats::ReplicationStats;
use millrace_io::ring::uses_buffered_files;
use rustix::process::{Resource, getrlimit};

use super::AdminState;
use super::authentication_metrics::put_authentications;
use super::cluster_view::ClusterView;
use super::controller_metrics::put_controller;
use super::health::Health;
use super::kafka_metrics::put_kafka_metrics;
use super::memory_metrics::put_memory;
use super::mirror_metrics::put_mirrors;
use super::move_metrics::put_moves;
use super::process::ProcessStats;
use super::prometheus::{Exposition, MetricFamily, MetricType};
use super::quarantine::count_quarantined;
use super::queue::ShardReport;
use super::quota_metrics::put_throttles;
use super::tiering_metrics::put_tiering;
use super::tls_metrics::put_certificates;
use super::transaction_metrics::{put_transactions, put_verifications};
use crate::api::disk_space;
use crate::deprecated::{self, Place};
use crate::metrics::Counters;
use crate::protocol::ApiKey;
use crate::stages::{FETCH_STAGES, Histogram, PRODUCE_STAGES};

/// Upper bounds of the histogram buckets, as powers of two: 16 microseconds to 17 seconds. Nanoseconds.
const BUCKET_BITS: std::ops::RangeInclusive<u32> = 14..=34;

pub(super) fn exposition(
    broker: &AdminState,
    reports: &[ShardReport],
    view: &ClusterView<'_>,
) -> Exposition {
    let mut out = Exposition::default();
    put_broker(&mut out, broker);
    put_counters(&mut out, &broker.counters);
    put_engine(&mut out, reports);
    put_memory(&mut out, &broker.config, reports);
    put_replication(&mut out, reports);
    let help = "Whether a write to a disk has made no progress for 10 seconds.";
    out.family(MetricType::Gauge, "millrace_writes_stalled", help)
        .put(&[], u8::from(broker.has_stalled_writes()));
    let help = "Whether retention and compaction are suspended.";
    out.family(MetricType::Gauge, "millrace_retention_suspended", help)
        .put(&[], u8::from(reports.iter().any(|it| it.is_retention_suspended)));
    let timeout_ms_max = broker.config.transactions.coordinator.timeout_ms_max;
    put_transactions(&mut out, reports, timeout_ms_max.into());
    put_verifications(&mut out, &broker.counters);
    put_authentications(&mut out, &broker.counters);
    put_certificates(&mut out, &broker.config.tls);
    put_throttles(&mut out, &broker.counters);
    put_stages(&mut out, reports);
    put_fetch_stages(&mut out, reports);
    put_kafka_metrics(&mut out, view);
    view.shares.put(&mut out);
    put_mirrors(&mut out, reports, broker.config.millrace.metrics_partitions_max);
    put_tiering(&mut out, reports, broker.config.millrace.metrics_partitions_max);
    for (old, new) in deprecated::aliases(Place::Metric) {
        out.copy_family(new, old, &deprecated::warning((old, new)));
    }
    out
}

/// The metrics of a process with a controller, but without a running broker.
pub(super) fn controller_exposition(node: &AdminState) -> Exposition {
    let mut out = Exposition::default();
    put_broker(&mut out, node);
    put_counters(&mut out, &node.counters);
    put_authentications(&mut out, &node.counters);
    put_certificates(&mut out, &node.config.tls);
    out
}

fn put_broker(out: &mut Exposition, broker: &AdminState) {
    let help = "Always 1; the version and the commit are labels.";
    out.family(MetricType::Gauge, "millrace_build_info", help)
        .put(&[("version", &millrace_version::NUMBER), ("commit", &millrace_version::COMMIT)], 1);
    let help = "Always 1; the I/O backend is a label.";
    let mut family = out.family(MetricType::Gauge, "millrace_io_backend_info", help);
    if let Some(backend) = broker.io_backend.get() {
        family.put(&[("backend", backend)], 1);
    }
    let help = "Whether files are buffered, because a file system refuses direct I/O.";
    out.family(MetricType::Gauge, "millrace_buffered_files", help)
        .put(&[], u8::from(uses_buffered_files()));
    let help = "Whether the log directory is online; writes to an offline one fail.";
    let mut family = out.family(MetricType::Gauge, "millrace_log_dir_online", help);
    for log_dir in broker.log_dirs() {
        family.put(&[("log_dir", &log_dir.path.display())], u8::from(log_dir.is_online));
    }
    put_disk_space(out, broker);
    out.family(MetricType::Gauge, "millrace_ready", "Whether /readyz succeeds.")
        .put(&[], u8::from(Health::current(broker).is_ready()));
    let help = "Repeated warnings and errors that were counted instead of logged.";
    let suppressed = broker.repeated_warnings.suppressed();
    out.family(MetricType::Counter, "millrace_log_lines_suppressed_total", help)
        .put(&[], suppressed);
    if let Some(controller) = broker.controller.get() {
        put_controller(out, &controller.gauges);
    }
    put_process(out);
}

pub(super) fn put_process(out: &mut Exposition) {
    let ProcessStats { cpu_s, start_s, resident_bytes, threads, open_fds } =
        ProcessStats::current();
    let mut put = |kind, name, help: &str, value: Option<f64>| {
        if let Some(value) = value {
            out.family(kind, name, help).put(&[], value);
        }
    };
    let whole = |value: Option<u64>| value.map(|value| value as f64);
    let help = "Total user and system CPU time.";
    put(MetricType::Counter, "process_cpu_seconds_total", help, cpu_s);
    let help = "Start time of the process since the Unix epoch.";
    put(MetricType::Gauge, "process_start_time_seconds", help, start_s);
    let help = "Resident memory.";
    put(MetricType::Gauge, "process_resident_memory_bytes", help, whole(resident_bytes));
    put(MetricType::Gauge, "process_threads", "Threads.", whole(threads));
    put(MetricType::Gauge, "process_open_fds", "Open file descriptors.", whole(open_fds));
    let max_fds = whole(getrlimit(Resource::Nofile).current);
    put(MetricType::Gauge, "process_max_fds", "The limit of open file descriptors.", max_fds);
}

fn put_disk_space(out: &mut Exposition, broker: &AdminState) {
    let online = broker.log_dirs().filter(|log_dir| log_dir.is_online);
    let spaces: Vec<_> = online
        .filter_map(|log_dir| {
            Some((disk_space(&log_dir.path, log_dir.returnable_bytes).ok()?, log_dir.path))
        })
        .collect();
    let help = "Bytes that records can still use in the file system of the log directory.";
    let mut family = out.family(MetricType::Gauge, "millrace_log_dir_free_bytes", help);
    for ((_, free), path) in &spaces {
        family.put(&[("log_dir", &path.display())], free);
    }
    let help = "Size of the file system of the log directory in bytes.";
    let mut family = out.family(MetricType::Gauge, "millrace_log_dir_size_bytes", help);
    for ((size, _), path) in &spaces {
        family.put(&[("log_dir", &path.display())], size);
    }
    let help = "Quarantined directories in the log directory; adopt or remove them.";
    let mut family = out.family(MetricType::Gauge, "millrace_log_dir_quarantined", help);
    for (_, path) in &spaces {
        family.put(&[("log_dir", &path.display())], count_quarantined(path));
    }
}

fn put_counters(out: &mut Exposition, counters: &[std::sync::Arc<Counters>]) {
    let help = "Requests by shard of the connection and API.";
    let mut family = out.family(MetricType::Counter, "millrace_requests_total", help);
    for of_shard in counters {
        for (api, count) in ApiKey::ALL.iter().zip(of_shard.by_api()) {
            // Most APIs are never used.
            if count > 0 {
                family.put(&[("shard", &of_shard.shard()), ("api", api)], count);
            }
        }
    }
    for (kind, name, help, read) in COUNTERS {
        let mut family = out.family(*kind, name, help);
        for of_shard in counters {
            family.put(&[("shard", &of_shard.shard())], read(of_shard));
        }
    }
}

type ReadCounter = fn(&Counters) -> f64;

/// Metrics of a shard's connections.
const COUNTERS: &[(MetricType, &str, &str, ReadCounter)] = &[
    (MetricType::Counter, "millrace_received_bytes_total", "Bytes received from clients.", |c| {
        c.totals().bytes_in as f64
    }),
    (MetricType::Counter, "millrace_sent_bytes_total", "Bytes sent to clients.", |c| {
        c.totals().bytes_out as f64
    }),
    (MetricType::Gauge, "millrace_connections", "Open connections.", |c| {
        c.totals().connections_open as f64
    }),
    (MetricType::Counter, "millrace_connections_accepted_total", "Connections accepted.", |c| {
        c.totals().connections_accepted as f64
    }),
    (
        MetricType::Counter,
        "millrace_connections_refused_total",
        "Connections rejected because of a connection limit.",
        |c| c.totals().connections_refused as f64,
    ),
    (
        MetricType::Counter,
        "millrace_connections_failed_total",
        "Connections closed after a protocol error or a timeout.",
        |c| c.totals().connections_failed as f64,
    ),
    (MetricType::Counter, "millrace_local_calls_total", "Calls from the shard to itself.", |c| {
        c.totals().local_calls as f64
    }),
    (
        MetricType::Counter,
        "millrace_cross_shard_calls_sent_total",
        "Calls sent to other shards.",
        |c| c.totals().cross_shard_calls_sent as f64,
    ),
    (
        MetricType::Counter,
        "millrace_cross_shard_calls_received_total",
        "Calls received from other shards.",
        |c| c.totals().cross_shard_calls_received as f64,
    ),
    (
        MetricType::Counter,
        "millrace_cross_shard_queue_seconds_total",
        "Time that received calls spent in cross-shard queues.",
        |c| c.totals().cross_shard_queue_ns as f64 / 1e9,
    ),
];

type ReadStats = fn(&ShardReport) -> f64;

/// Metrics of a shard's engine.
const STATS: &[(MetricType, &str, &str, ReadStats)] = &[
    (
        MetricType::Gauge,
        "millrace_tail_cache_bytes",
        "Memory of recent records that fetches can read without disk access.",
        |r| r.stats.tail_bytes as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_read_cache_bytes",
        "Older records that are cached in memory which the kernel can take back.",
        |r| r.stats.read_cache_bytes as f64,
    ),
    (
        MetricType::Counter,
        "millrace_read_cache_loaded_bytes_total",
        "Bytes read from disk into the read cache.",
        |r| r.stats.read_cache_loaded_bytes as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_wal_shared",
        "Whether the shard commits through the write-ahead log of the first shard of its log directory.",
        |r| f64::from(u8::from(r.stats.uses_shared_wal)),
    ),
    (MetricType::Gauge, "millrace_appends_deferred", "Appends waiting for memory.", |r| {
        r.stats.appends_deferred as f64
    }),
    (
        MetricType::Gauge,
        "millrace_corrupt_ranges",
        "Corrupt ranges of records, which cannot be read.",
        |r| r.stats.corrupt_ranges as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_unrecoverable_tails",
        "Partitions that reject appends because the end of their log is lost.",
        |r| r.stats.unrecoverable_tails as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_unserved_partitions",
        "Partitions that are missing, could not be opened or have lost their end; the broker is not ready while there are any.",
        |r| r.stats.partitions_unserved as f64,
    ),
    (
        MetricType::Counter,
        "millrace_resource_waits_total",
        "File operations that had to wait for descriptors, memory or threads.",
        |r| r.stats.resource_waits as f64,
    ),
    (MetricType::Counter, "millrace_scrubbed_bytes_total", "Bytes read by scrubs.", |r| {
        r.stats.scrubbed_bytes as f64
    }),
    (
        MetricType::Gauge,
        "millrace_last_scrub_timestamp_seconds",
        "End of the last scrub since the Unix epoch; 0 before the first.",
        |r| r.stats.last_scrub_ms.unwrap_or_default() as f64 / 1e3,
    ),
    (MetricType::Counter, "millrace_log_cleaner_runs_total", "Cleanings of compacted logs.", |r| {
        r.stats.cleaner.cleanings as f64
    }),
    (
        MetricType::Counter,
        "millrace_log_cleaner_read_bytes_total",
        "Size of the segments that the log cleaner has cleaned.",
        |r| r.stats.cleaner.bytes_read as f64,
    ),
    (
        MetricType::Counter,
        "millrace_log_cleaner_written_bytes_total",
        "Size of the segments that the log cleaner has written in their place.",
        |r| r.stats.cleaner.bytes_written as f64,
    ),
    (
        MetricType::Counter,
        "millrace_log_cleaner_removed_records_total",
        "Records that the log cleaner has removed.",
        |r| r.stats.cleaner.records_removed as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_log_cleaner_last_run_seconds",
        "Duration of the last cleaning.",
        |r| r.stats.cleaner.last_duration_ms as f64 / 1e3,
    ),
    (
        MetricType::Gauge,
        "millrace_log_cleaner_max_dirty_ratio",
        "Largest part of a compacted log that is not cleaned, from 0 to 1.",
        |r| r.stats.cleaner.max_dirty_percent as f64 / 1e2,
    ),
    (
        MetricType::Gauge,
        "millrace_log_cleaner_uncleanable_partitions",
        "Partitions that cannot be cleaned because of corrupt records.",
        |r| r.stats.cleaner.uncleanable_partitions as f64,
    ),
    (MetricType::Counter, "millrace_wal_writes_total", "Writes to the write-ahead log.", |r| {
        r.stats.commits as f64
    }),
    (MetricType::Counter, "millrace_segment_writes_total", "Writes to segment files.", |r| {
        r.stats.flushes as f64
    }),
    (
        MetricType::Counter,
        "millrace_wal_written_bytes_total",
        "Bytes written to the write-ahead log.",
        |r| r.stats.wal_bytes as f64,
    ),
    (
        MetricType::Counter,
        "millrace_segment_written_bytes_total",
        "Bytes written to segment files, except by the log cleaner.",
        |r| r.stats.segment_bytes as f64,
    ),
    (
        MetricType::Counter,
        "millrace_recycled_segments_total",
        "Segments that have reused the file of a deleted one.",
        |r| r.stats.recycled_segments as f64,
    ),
];

type ReadReplication = fn(&ReplicationStats) -> usize;

/// Metrics of replicas.
const REPLICATION: &[(&str, &str, ReadReplication)] = &[
    ("kafka_server_replicamanager_leadercount", "Partitions that this broker leads.", |r| {
        r.leaders
    }),
    (
        "kafka_server_replicamanager_underreplicatedpartitions",
        "Partitions led by this broker that have fewer in-sync replicas than replicas.",
        |r| r.under_replicated,
    ),
    (
        "kafka_server_replicamanager_underminisrpartitioncount",
        "Partitions led by this broker that have fewer in-sync replicas than min.insync.replicas.",
        |r| r.under_min_in_sync,
    ),
];

fn put_replication(out: &mut Exposition, reports: &[ShardReport]) {
    for (name, help, read) in REPLICATION {
        let mut family = out.family(MetricType::Gauge, name, help);
        for report in reports {
            family.put(&[("shard", &report.shard)], read(&report.stats.replication));
        }
    }
    let help = "Partitions of the whole cluster that have no leader.";
    let leaderless: usize = reports.iter().map(|report| report.stats.replication.leaderless).sum();
    out.family(MetricType::Gauge, "kafka_controller_kafkacontroller_offlinepartitionscount", help)
        .put(&[], leaderless);
    let help = "Whether the controllers have fenced this broker, so that it leads no partitions.";
    let is_fenced = reports.iter().any(|report| report.stats.replication.is_fenced);
    out.family(MetricType::Gauge, "millrace_broker_fenced", help).put(&[], u8::from(is_fenced));
}

fn put_engine(out: &mut Exposition, reports: &[ShardReport]) {
    let mut family = out.family(MetricType::Gauge, "millrace_partitions", "Partitions by state.");
    for ShardReport { shard, stats, .. } in reports {
        for (state, count) in [
            ("open", stats.partitions_open),
            ("opening", stats.partitions_opening),
            ("failed", stats.partitions_failed),
        ] {
            family.put(&[("shard", shard), ("state", &state)], count);
        }
    }
    let help =
        "1 for the strategy with which the shard commits medium-sized appends, 0 for the others.";
    let mut family = out.family(MetricType::Gauge, "millrace_commit_strategy", help);
    for ShardReport { shard, stats, .. } in reports {
        for strategy in CommitStrategy::ALL {
            let is_used = u8::from(strategy == stats.commit_strategy);
            family.put(&[("shard", shard), ("strategy", &strategy.name())], is_used);
        }
    }
    put_moves(out, reports);
    for (kind, name, help, read) in STATS {
        let mut family = out.family(*kind, name, help);
        for report in reports {
            family.put(&[("shard", &report.shard)], read(report));
        }
    }
}

fn put_stages(out: &mut Exposition, reports: &[ShardReport]) {
    let help = "Latency of durable Produce requests by stage.";
    let family = out.family(MetricType::Histogram, "millrace_produce_stage_seconds", help);
    put_by_stage(family, &PRODUCE_STAGES, reports, |report| &report.histograms.stages);
    let help = "Latency of durable Produce requests, from the last byte to the response.";
    let family = out.family(MetricType::Histogram, "millrace_produce_seconds", help);
    put_total(family, reports, |report| &report.histograms.total);
}

fn put_fetch_stages(out: &mut Exposition, reports: &[ShardReport]) {
    let help = "Latency of Fetch requests by stage, without waiting for new records.";
    let family = out.family(MetricType::Histogram, "millrace_fetch_stage_seconds", help);
    put_by_stage(family, &FETCH_STAGES, reports, |report| &report.fetch.stages);
    let help = "Latency of Fetch requests, from the last byte to the response, without waiting for new records.";
    let family = out.family(MetricType::Histogram, "millrace_fetch_seconds", help);
    put_total(family, reports, |report| &report.fetch.total);
    let help = "Time that Fetch requests waited for new records.";
    let family = out.family(MetricType::Histogram, "millrace_fetch_wait_seconds", help);
    put_total(family, reports, |report| &report.fetch.waited);
}

fn put_by_stage(
    mut family: MetricFamily<'_>,
    stages: &[&str],
    reports: &[ShardReport],
    read: fn(&ShardReport) -> &[Histogram],
) {
    for report in reports {
        for (stage, histogram) in stages.iter().zip(read(report)) {
            let labels: [(&str, &dyn Display); 2] = [("shard", &report.shard), ("stage", stage)];
            put_histogram(&mut family, &labels, histogram);
        }
    }
}

fn put_total(
    mut family: MetricFamily<'_>,
    reports: &[ShardReport],
    read: fn(&ShardReport) -> &Histogram,
) {
    for report in reports {
        put_histogram(&mut family, &[("shard", &report.shard)], read(report));
    }
}

fn put_histogram(
    family: &mut MetricFamily<'_>,
    labels: &[(&str, &dyn Display)],
    histogram: &Histogram,
) {
    let with_bound = |bound: &dyn Display, family: &mut MetricFamily<'_>, count: u64| {
        let labels: Vec<_> = labels.iter().copied().chain([("le", bound)]).collect();
        family.put_suffixed("_bucket", &labels, count);
    };
    let mut buckets = histogram.buckets().peekable();
    let mut count = 0;
    for bits in BUCKET_BITS {
        let bound_ns = 1_u64 << bits;
        while let Some((_, more)) = buckets.next_if(|(end_ns, _)| *end_ns <= bound_ns) {
            count += more;
        }
        with_bound(&(bound_ns as f64 / 1e9), family, count);
    }
    with_bound(&"+Inf", family, histogram.count());
    family.put_suffixed("_sum", labels, histogram.sum_ns() as f64 / 1e9);
    family.put_suffixed("_count", labels, histogram.count());
}

#[cfg(test)]
mod tests {
    use millrace_engine::shard::cleaner::CleanerStats;

    use super::*;

    #[test]
    fn the_log_cleaner_has_metrics() {
        let cleaner = CleanerStats {
            cleanings: 2,
            bytes_read: 3,
            bytes_written: 4,
            records_removed: 5,
            last_duration_ms: 6_500,
            max_dirty_percent: 75,
            uncleanable_partitions: 8,
        };
        let mut report = ShardReport::default();
        report.stats.cleaner = cleaner;
        let mut out = Exposition::default();
        put_engine(&mut out, &[report]);
        let text = out.finish();
        for (name, value) in [
            ("runs_total", "2"),
            ("read_bytes_total", "3"),
            ("written_bytes_total", "4"),
            ("removed_records_total", "5"),
            ("last_run_seconds", "6.5"),
            ("max_dirty_ratio", "0.75"),
            ("uncleanable_partitions", "8"),
        ] {
            let line = format!("millrace_log_cleaner_{name}{{shard=\"0\"}} {value}");
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
    }

    #[test]
    fn replicas_have_metrics() {
        let replication = ReplicationStats {
            leaders: 5,
            under_replicated: 3,
            under_min_in_sync: 2,
            leaderless: 4,
            is_fenced: true,
            ..ReplicationStats::default()
        };
        let mut report = ShardReport::default();
        report.stats.replication = replication;
        let mut out = Exposition::default();
        put_replication(&mut out, &[ShardReport::default(), report]);
        let text = out.finish();
        for line in [
            "kafka_server_replicamanager_leadercount{shard=\"0\"} 5",
            "kafka_server_replicamanager_underreplicatedpartitions{shard=\"0\"} 3",
            "kafka_server_replicamanager_underminisrpartitioncount{shard=\"0\"} 2",
            "kafka_controller_kafkacontroller_offlinepartitionscount 4",
            "millrace_broker_fenced 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let mut histogram = Histogram::default();
        for ns in [1 << 14, (1 << 14) + 1, 40_000, 30_000_000_000] {
            histogram.record(ns);
        }
        let mut out = Exposition::default();
        let mut family = out.family(MetricType::Histogram, "h", "H.");
        put_histogram(&mut family, &[("shard", &1)], &histogram);
        let text = out.finish();
        for line in [
            "h_bucket{shard=\"1\",le=\"0.000016384\"} 1",
            "h_bucket{shard=\"1\",le=\"0.000032768\"} 2",
            "h_bucket{shard=\"1\",le=\"0.000065536\"} 3",
            "h_bucket{shard=\"1\",le=\"17.179869184\"} 3",
            "h_bucket{shard=\"1\",le=\"+Inf\"} 4",
            "h_count{shard=\"1\"} 4",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
    }
}
