//! Metrics of tiered storage, with the names that Kafka's exporters use where there is one.

use std::collections::BTreeMap;

use millrace_mbeans::table::{TieredTopicBeans, TieringBeans};
use millrace_mbeans::{Reading, Snapshot};
use millrace_tiering::stats::{PartitionStats, TieringStats, Transfers};

use super::prometheus::MetricType::{Counter, Gauge};
use super::prometheus::{Exposition, MetricType};
use super::queue::ShardReport;

type Metric<T> = (MetricType, &'static str, &'static str, fn(&T) -> u64);

#[rustfmt::skip]
const OF_BROKER: &[Metric<TieringStats>] = &[
    (Counter, "kafka_server_brokertopicmetrics_remotecopyrequests_total",
        "Attempts to upload a segment.", |s| s.uploads.count + s.uploads.errors),
    (Counter, "kafka_server_brokertopicmetrics_remotecopybytes_total",
        "Size of the uploaded segments.", |s| s.uploads.bytes),
    (Counter, "kafka_server_brokertopicmetrics_remotecopyerrors_total",
        "Uploads that failed.", |s| s.uploads.errors),
    (Counter, "kafka_server_brokertopicmetrics_remotefetchrequests_total",
        "Reads of remote records.", |s| s.reads.count + s.reads.errors),
    (Counter, "kafka_server_brokertopicmetrics_remotefetchbytes_total",
        "Size of the remote records that were read.", |s| s.reads.bytes),
    (Counter, "kafka_server_brokertopicmetrics_remotefetcherrors_total",
        "Reads of remote records that failed.", |s| s.reads.errors),
    (Counter, "kafka_server_brokertopicmetrics_remotedeleterequests_total",
        "Attempts to delete a remote segment.", |s| s.deletions.count + s.deletions.errors),
    (Counter, "kafka_server_brokertopicmetrics_remotedeleteerrors_total",
        "Deletions that failed.", |s| s.deletions.errors),
    (Counter, "millrace_tiering_downloads_total",
        "Requests to the store for records, manifests and indexes.", |s| s.downloads.count + s.downloads.errors),
    (Counter, "millrace_tiering_downloaded_bytes_total",
        "Bytes downloaded from the store.", |s| s.downloads.bytes),
    (Counter, "millrace_tiering_corrupt_reads_total",
        "Reads that found an object missing, truncated or corrupt.", |s| s.corrupt_reads),
    (Counter, "millrace_tiering_follower_rebuilds_total",
        "Times that a follower skipped the remote records.", |s| s.rebuilds),
    (Counter, "millrace_tiering_checkpoints_total",
        "Times that the state for a restore was saved.", |s| s.checkpoints.count),
    (Counter, "millrace_tiering_checkpoint_errors_total",
        "Times that it could not be saved.", |s| s.checkpoints.errors),
    (Gauge, "millrace_tiering_store_writable",
        "Whether the store responds and belongs to this cluster.", |s| s.store_problem.is_none().into()),
    (Gauge, "millrace_tiering_store_readable",
        "Whether the store returns the objects that reads have asked for.", |s| s.failed_download.is_none().into()),
    (Gauge, "millrace_tiering_failing_deletions",
        "Partitions whose expired objects the store has refused to delete.", |s| s.failed_deletions.len() as u64),
    (Gauge, "millrace_tiering_metadata_loaded",
        "Whether the broker has read __remote_log_metadata.", |s| s.is_catalog_loaded.into()),
    (Gauge, "millrace_tiering_failing_partitions",
        "Partitions whose last upload failed.", |s| s.failing_partitions() as u64),
    (Gauge, "millrace_tiering_known_segments",
        "Remote segments in the memory of the broker.", |s| s.catalog_segments),
    (Gauge, "millrace_tiering_segment_list_percent",
        "Part of its memory that the list of remote segments takes.", |s| s.catalog_memory_percent),
    (Gauge, "millrace_tiering_missing_objects",
        "Objects that the bucket lacked at the last audit.", |s| s.missing_objects.count),
    (Gauge, "millrace_tiering_cache_bytes",
        "Memory of downloaded records and indexes.", |s| s.cache_bytes),
];

/// Sums over the partitions that the broker leads.
#[rustfmt::skip]
const OF_TOPIC: &[Metric<PartitionStats>] = &[
    (Gauge, "kafka_server_brokertopicmetrics_remotelogsizebytes",
        "Size of the remote segments.", |p| p.remote_bytes),
    (Gauge, "kafka_server_brokertopicmetrics_remotelogmetadatacount",
        "Remote segments.", |p| p.remote_segments),
    (Gauge, "kafka_server_brokertopicmetrics_remotecopylagbytes",
        "Size of the segments that are due for upload.", |p| p.pending_bytes),
    (Gauge, "kafka_server_brokertopicmetrics_remotecopylagsegments",
        "Segments that are due for upload.", |p| p.pending_segments),
];

pub(super) fn put_tiering(out: &mut Exposition, reports: &[ShardReport], topics_max: usize) {
    let Some(stats) = reports.iter().find_map(|it| it.inventory.tiering.as_ref()) else { return };
    for (kind, name, help, read) in OF_BROKER {
        out.family(*kind, name, help).put(&[], read(stats));
    }
    let topics = by_topic(reports, stats);
    for (kind, name, help, read) in OF_TOPIC {
        let mut family = out.family(*kind, name, help);
        for (topic, partitions) in topics.iter().take(topics_max) {
            family
                .put(&[("topic", topic)], partitions.iter().map(read).fold(0, u64::saturating_add));
        }
    }
}

pub(super) fn put_tiering_beans(out: &mut Snapshot, reports: &[ShardReport], topics_max: usize) {
    let Some(stats) = reports.iter().find_map(|it| it.inventory.tiering.as_ref()) else { return };
    let read = |it: Transfers| [it.count + it.errors, it.bytes, it.errors].map(Reading::from);
    let [uploads, upload_bytes, upload_errors] = read(stats.uploads);
    let [reads, read_bytes, read_errors] = read(stats.reads);
    let [deletions, _, deletion_errors] = read(stats.deletions);
    out.put(
        [],
        TieringBeans {
            uploads,
            upload_bytes,
            upload_errors,
            reads,
            read_bytes,
            read_errors,
            deletions,
            deletion_errors,
        },
    );
    for (topic, partitions) in by_topic(reports, stats).iter().take(topics_max) {
        let sum = |read: fn(&PartitionStats) -> u64| {
            partitions.iter().map(read).fold(0, u64::saturating_add).into()
        };
        let beans = TieredTopicBeans {
            remote_bytes: sum(|it| it.remote_bytes),
            remote_segments: sum(|it| it.remote_segments),
            pending_bytes: sum(|it| it.pending_bytes),
            pending_segments: sum(|it| it.pending_segments),
        };
        out.put([topic], beans);
    }
}

fn by_topic<'r>(
    reports: &'r [ShardReport],
    stats: &TieringStats,
) -> BTreeMap<&'r str, Vec<PartitionStats>> {
    let mut topics = BTreeMap::<&str, Vec<PartitionStats>>::new();
    for local in reports.iter().flat_map(|it| &it.inventory.partitions).flatten() {
        if let Some(remote) = stats.partitions.get(&local.id) {
            topics.entry(&local.topic).or_default().push(*remote);
        }
    }
    topics
}
