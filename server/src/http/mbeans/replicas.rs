//! The MBeans of topics and replicas.

use std::collections::BTreeMap;

use millrace_engine::shard::inventory::{LogStats, PartitionStats};
use millrace_mbeans::table::{
    FetcherBeans, PartitionBeans, ReplicaBeans, TopicBeans, TrafficBeans,
};
use millrace_mbeans::{Reading, Snapshot};
use millrace_metadata::topics::PartitionImage;

use crate::cluster::in_sync_replicas::proposal_counts;
use crate::http::AdminState;
use crate::http::queue::ShardReport;
use crate::http::transaction_metrics::late_partitions;
use crate::metrics::TopicCounters;

/// An open replica. As in Kafka, only the leader reports the state of replication.
struct Replica<'r> {
    stats: &'r PartitionStats,
    log: &'r LogStats,
    led: Option<&'r PartitionImage>,
}

impl Replica<'_> {
    /// Without those that a reassignment adds.
    fn replicas(&self) -> usize {
        self.led.map_or(0, |it| it.replicas.len().saturating_sub(it.adding_replicas.len()))
    }

    fn in_sync(&self) -> usize {
        self.led.map_or(0, |it| it.isr.len())
    }

    fn min_in_sync(&self) -> usize {
        self.log.min_in_sync.min(self.replicas())
    }

    fn is_under_replicated(&self) -> bool {
        self.in_sync() < self.replicas()
    }

    fn is_at_min_in_sync(&self) -> bool {
        self.led.is_some() && self.in_sync() == self.min_in_sync()
    }

    fn beans(&self) -> PartitionBeans {
        PartitionBeans {
            is_under_replicated: self.is_under_replicated().into(),
            is_under_min_in_sync: (self.in_sync() < self.min_in_sync()).into(),
            is_at_min_in_sync: self.is_at_min_in_sync().into(),
            replicas: self.replicas().into(),
            in_sync: self.in_sync().into(),
            last_stable_lag: (self.log.high_watermark - self.log.last_stable).into(),
            bytes: self.log.bytes.into(),
            segments: self.log.segments.into(),
            log_start: self.log.log_start.into(),
            log_end: self.log.log_end.into(),
        }
    }
}

/// The replicas that a shard cannot serve. Those of a failed log directory stay open.
pub(super) fn offline(ShardReport { stats, .. }: &ShardReport) -> usize {
    stats.partitions_failed
        + if stats.is_offline { stats.partitions_open + stats.partitions_opening } else { 0 }
}

pub(super) fn put(out: &mut Snapshot, node: &AdminState, reports: &[ShardReport]) {
    let (mut replicas, mut partitions) = (Vec::new(), 0_usize);
    for report in reports {
        for stats in report.inventory.partitions.iter().flatten() {
            let led = report
                .image
                .topics
                .partition(stats.id)
                .filter(|it| it.leader == node.config.node_id);
            replicas.extend(stats.log.as_ref().map(|log| Replica {
                stats,
                log,
                led: led.map(|it| &**it),
            }));
            partitions += 1;
        }
    }
    let max = node.config.millrace.metrics_partitions_max;
    // The limit must not hide the partitions that alerts look for.
    let unhealthy = replicas.iter().skip(max).filter(|it| it.is_under_replicated()).take(max);
    for replica in replicas.iter().take(max).chain(unhealthy) {
        out.put([&replica.stats.topic, &replica.stats.id.partition], replica.beans());
    }
    let sum = |read: &dyn Fn(&ShardReport) -> usize| reports.iter().map(read).sum::<usize>().into();
    let [shrinks, expands, failed_updates] = proposal_counts().map(Reading::from);
    let timeout_ms_max = node.config.transactions.coordinator.timeout_ms_max.into();
    let beans = ReplicaBeans {
        partitions: partitions.into(),
        leaders: sum(&|it| if it.stats.is_offline { 0 } else { it.stats.replication.leaders }),
        offline: sum(&offline),
        under_replicated: sum(&|it| it.stats.replication.under_replicated),
        under_min_in_sync: sum(&|it| it.stats.replication.under_min_in_sync),
        at_min_in_sync: replicas.iter().filter(|it| it.is_at_min_in_sync()).count().into(),
        reassigning: replicas
            .iter()
            .filter(|it| it.led.is_some_and(PartitionImage::is_reassigning))
            .count()
            .into(),
        late_transactions: sum(&|it| late_partitions(it, timeout_ms_max)),
        shrinks,
        expands,
        failed_updates,
    };
    out.put([], beans);
    let max_lag = replicas.iter().map(|it| it.log.replica_lag).max().unwrap_or(0).into();
    out.put([&"Replica"], FetcherBeans { max_lag });
    put_topics(out, &replicas, reports, max);
}

/// What the logs and the connections have counted for some topics.
#[derive(Default)]
struct Traffic<'r> {
    logs: Vec<&'r LogStats>,
    counters: Vec<&'r TopicCounters>,
}

impl Traffic<'_> {
    fn of_logs(&self, read: fn(&LogStats) -> u64) -> u64 {
        self.logs.iter().copied().map(read).sum()
    }

    fn of_connections(&self, read: fn(&TopicCounters) -> u64) -> u64 {
        self.counters.iter().copied().map(read).sum()
    }

    fn beans(&self) -> TopicBeans {
        TopicBeans {
            records_in: self.of_logs(|it| it.appended_records - it.replicated_records).into(),
            bytes_in: self.of_logs(|it| it.appended_bytes - it.replicated_bytes).into(),
            bytes_out: self.of_connections(|it| it.sent.bytes).into(),
            appends: (self.of_logs(|it| it.led_batches)
                + self.of_connections(|it| it.refused_appends))
            .into(),
            failed_appends: self.of_connections(|it| it.failed_appends).into(),
            reads: self.of_connections(|it| it.reads).into(),
            failed_reads: self.of_connections(|it| it.failed_reads).into(),
        }
    }
}

fn put_topics(out: &mut Snapshot, replicas: &[Replica<'_>], reports: &[ShardReport], max: usize) {
    let (mut all, mut topics) = (Traffic::default(), BTreeMap::<&str, Traffic<'_>>::new());
    for Replica { stats, log, .. } in replicas {
        all.logs.push(log);
        topics.entry(&stats.topic).or_default().logs.push(log);
    }
    for report in reports {
        for (id, counters) in &report.inventory.counters.topics {
            all.counters.push(counters);
            if let Some(topic) =
                report.image.topics.by_id(*id).and_then(|it| topics.get_mut(&*it.name))
            {
                topic.counters.push(counters);
            }
        }
    }
    topics.iter().take(max).for_each(|(name, topic)| out.put([name], topic.beans()));
    out.put([&""], all.beans());
    let beans = TrafficBeans {
        replication_bytes_in: all.of_logs(|it| it.replicated_bytes).into(),
        replication_bytes_out: all.of_connections(|it| it.replicated_bytes).into(),
        // Like Kafka 4, the broker supports no version of a request that has an old message format.
        produce_conversions: Reading::Number(0.0),
        fetch_conversions: Reading::Number(0.0),
    };
    out.put([], beans);
}
