//! Metrics of share groups. The share coordinator reports the backlog, also of groups without members, and the leader reports deliveries.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_coordinators::group::stats::GroupStats;
use millrace_coordinators::share::partition::DeliveryStats;
use millrace_coordinators::share::state::{ShareKey, StateSummary, UNSET_START};
use millrace_engine::shard::inventory::{ListShareStates, LogStats};
use millrace_formats::types::{Offset, TopicPartition};
use millrace_metadata::MetadataImage;

use super::prometheus::{Exposition, MetricFamily, MetricType};
use super::queue::ShardReport;
use crate::api::Broker;

/// What is known of one share partition.
#[derive(Debug)]
struct Series<T> {
    key: ShareKey,
    topic: Arc<str>,
    value: T,
}

impl<T> Series<T> {
    /// None if the topic has been deleted.
    fn new(image: &MetadataImage, key: ShareKey, value: T) -> Option<Self> {
        let topic = Arc::clone(&image.topics.by_id(key.partition.topic_id)?.name);
        Some(Self { key, topic, value })
    }

    fn put(&self, family: &mut MetricFamily<'_>, value: impl std::fmt::Display) {
        let (group, partition) = (&self.key.group, &self.key.partition.partition);
        family
            .put(&[("sharegroup", group), ("topic", &self.topic), ("partition", partition)], value);
    }
}

/// The share partitions of a shard. A list that is incomplete has more items than are shown.
#[derive(Debug, Default)]
pub struct ShareInventory {
    progress: Vec<Series<Offset>>,
    deliveries: Vec<Series<DeliveryStats>>,
}

impl ShareInventory {
    /// Each share partition with the name of its topic and its progress.
    pub fn progress(&self) -> impl ExactSizeIterator<Item = (&ShareKey, &str, Offset)> {
        self.progress.iter().map(|series| (&series.key, &*series.topic, series.value))
    }

    pub(super) async fn take(broker: &Broker, groups: &[Vec<GroupStats>], max: usize) -> Self {
        let (client, image) = (&broker.client, broker.image());
        let (mut progress, mut after) = (Vec::new(), None);
        loop {
            let slice = client.call(client.shard(), ListShareStates { after }).await;
            let stored = slice.items.into_iter();
            progress.extend(
                stored.filter_map(|(key, it)| Series::new(&image, key, progress_offset(it)?)),
            );
            after = slice.next;
            if after.is_none() || progress.len() > max {
                break;
            }
        }
        // Only the group coordinator knows of partitions that were added while the group was empty.
        let pending = groups.iter().flatten().flat_map(|group| {
            group.pending_starts.iter().filter_map(|(&partition, &start)| {
                Series::new(
                    &image,
                    ShareKey { group: Arc::clone(&group.group_id), partition },
                    start,
                )
            })
        });
        progress.extend(pending.take(max.saturating_add(1)));
        let mut led = broker.share.stats(client.env().now());
        led.sort_by_key(|(_, stats)| urgency(stats));
        let deliveries = led.into_iter().filter_map(|(key, stats)| Series::new(&image, key, stats));
        Self { progress, deliveries: deliveries.take(max.saturating_add(1)).collect() }
    }
}

/// Where the group would be if it had finished its records in order.
fn progress_offset(summary: StateSummary) -> Option<Offset> {
    let finished = summary.delivery_complete_count.max(0).into();
    (summary.start_offset != UNSET_START).then(|| summary.start_offset.saturating_add(finished))
}

/// Share partitions in trouble come first, so that the limit of series does not hide them from alerts.
fn urgency(stats: &DeliveryStats) -> Reverse<bool> {
    Reverse(stats.awaiting_dead_letter > 0 || stats.stalled_ms > 0)
}

type ReadStats = fn(&DeliveryStats) -> f64;

const DELIVERY_METRICS: &[(MetricType, &str, &str, ReadStats)] = &[
    (MetricType::Counter, "millrace_sharegroup_deliveries_total", "Deliveries of records.", |it| {
        it.delivered as f64
    }),
    (
        MetricType::Counter,
        "millrace_sharegroup_redeliveries_total",
        "Deliveries other than the first of a record.",
        |it| it.redelivered as f64,
    ),
    (
        MetricType::Counter,
        "millrace_sharegroup_accepted_total",
        "Records that members have accepted.",
        |it| it.accepted as f64,
    ),
    (
        MetricType::Counter,
        "millrace_sharegroup_rejected_total",
        "Records that members have rejected.",
        |it| it.rejected as f64,
    ),
    (
        MetricType::Counter,
        "millrace_sharegroup_expired_locks_total",
        "Records whose lock has expired.",
        |it| it.expired as f64,
    ),
    (
        MetricType::Counter,
        "millrace_sharegroup_dead_letters_total",
        "Dead letters that were written.",
        |it| it.dead_letters as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_sharegroup_acquired_records",
        "Records that members hold.",
        |it| it.acquired as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_sharegroup_delayed_records",
        "Records that wait for the end of their retry delay.",
        |it| it.delayed as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_sharegroup_pending_dead_letters",
        "Records whose dead letter has not been written yet.",
        |it| it.awaiting_dead_letter as f64,
    ),
    (
        MetricType::Gauge,
        "millrace_sharegroup_stalled_seconds",
        "For how long the oldest unfinished record has kept new ones from being delivered.",
        |it| it.stalled_ms as f64 / 1e3,
    ),
];

/// The share partitions of all shards that have metrics.
pub(super) struct ShareView<'r> {
    progress: Vec<&'r Series<Offset>>,
    deliveries: Vec<&'r Series<DeliveryStats>>,
    logs: BTreeMap<TopicPartition, &'r LogStats>,
    pub(super) is_truncated: bool,
}

impl<'r> ShareView<'r> {
    pub(super) fn new(reports: &'r [ShardReport], max: usize) -> Self {
        let inventories = || reports.iter().map(|report| &report.inventory);
        let mut progress = distinct(inventories().flat_map(|it| &it.shares.progress));
        let mut deliveries = distinct(inventories().flat_map(|it| &it.shares.deliveries));
        deliveries.sort_by_key(|series| urgency(&series.value));
        let is_truncated = progress.len().max(deliveries.len()) > max;
        progress.truncate(max);
        deliveries.truncate(max);
        let partitions =
            inventories().filter(|_| !progress.is_empty()).flat_map(|it| &it.partitions);
        let logs = partitions.flatten().filter_map(|it| Some((it.id, it.log.as_ref()?))).collect();
        Self { progress, deliveries, logs, is_truncated }
    }

    pub(super) fn put(&self, out: &mut Exposition) {
        let help = "Start offset of the share group plus the records after it that are finished.";
        let mut family = out.family(MetricType::Gauge, "millrace_sharegroup_progress_offset", help);
        self.progress.iter().for_each(|series| series.put(&mut family, series.value));
        let help = "Records that the share group has not finished.";
        let mut family = out.family(MetricType::Gauge, "millrace_sharegroup_backlog", help);
        for series in &self.progress {
            if let Some(log) = self.logs.get(&series.key.partition) {
                series.put(
                    &mut family,
                    (log.high_watermark - series.value.max(log.log_start)).max(0),
                );
            }
        }
        for (kind, name, help, read) in DELIVERY_METRICS {
            let mut family = out.family(*kind, name, help);
            self.deliveries.iter().for_each(|series| series.put(&mut family, read(&series.value)));
        }
    }
}

/// Two shards can report a partition that moves between them, and Prometheus rejects duplicate series.
fn distinct<'r, T>(all: impl Iterator<Item = &'r Series<T>>) -> Vec<&'r Series<T>> {
    let labelled = all.map(|it| ((&it.key.group, &it.topic, it.key.partition.partition), it));
    labelled.collect::<BTreeMap<_, _>>().into_values().collect()
}

#[cfg(test)]
mod tests {
    use millrace_engine::shard::inventory::PartitionStats;
    use millrace_formats::types::Uuid;

    use super::*;

    const JOBS: TopicPartition = TopicPartition { topic_id: Uuid(7), partition: 0 };

    fn series<T>(group: &str, value: T) -> Series<T> {
        Series { key: ShareKey { group: group.into(), partition: JOBS }, topic: "t".into(), value }
    }

    /// The values of a metric, in the order of its series.
    fn values(view: &ShareView<'_>, name: &str) -> Vec<f64> {
        let mut out = Exposition::default();
        view.put(&mut out);
        let text = out.finish();
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    #[test]
    fn backlog_has_neither_finished_nor_deleted_records() {
        let mut reports = [ShardReport::default(), ShardReport::default()];
        for (group, start_offset, delivery_complete_count) in
            [("a", 50, 8), ("b", 50, -1), ("c", 0, 0), ("d", 101, 0), ("e", -1, -1)]
        {
            let summary =
                StateSummary { start_offset, delivery_complete_count, ..Default::default() };
            reports[0]
                .inventory
                .shares
                .progress
                .extend(progress_offset(summary).map(|at| series(group, at)));
        }
        assert!(values(&ShareView::new(&reports, 4), "millrace_sharegroup_backlog").is_empty());
        let log = Some(LogStats { log_start: 10, high_watermark: 100, ..LogStats::default() });
        reports[1].inventory.partitions =
            vec![vec![PartitionStats { id: JOBS, topic: "t".into(), log }]];
        let view = ShareView::new(&reports, 4);
        assert_eq!(values(&view, "millrace_sharegroup_backlog"), [42.0, 50.0, 90.0, 0.0]);
        assert!(!view.is_truncated);
    }

    #[test]
    fn limit_of_series_keeps_stalled_partitions() {
        let mut reports = [ShardReport::default()];
        let stalled =
            |(group, stalled_ms)| series(group, DeliveryStats { stalled_ms, ..Default::default() });
        reports[0].inventory.shares.deliveries =
            [("a", 0), ("b", 0), ("c", 1_500), ("c", 1_500)].map(stalled).into();
        let view = ShareView::new(&reports, 2);
        assert_eq!(values(&view, "millrace_sharegroup_stalled_seconds"), [1.5, 0.0]);
        assert!(view.is_truncated);
    }
}
