//! Metrics of transactions, on their coordinators and in partitions.

use std::sync::Arc;

use millrace_formats::types::TimestampMs;

use super::prometheus::{Exposition, MetricType};
use super::queue::ShardReport;
use crate::metrics::{Counters, VerificationTotals};

/// A transaction is late if it is this much older than `transaction.max.timeout.ms`, as in Kafka. Milliseconds.
const LATE_AFTER_TIMEOUT_MS: i64 = 5 * 60 * 1000;

pub(super) fn put_transactions(out: &mut Exposition, reports: &[ShardReport], timeout_ms_max: i64) {
    let mut put = |name, help: &str, read: &dyn Fn(&ShardReport) -> f64| {
        let mut family = out.family(MetricType::Gauge, name, help);
        for report in reports {
            family.put(&[("shard", &report.shard)], read(report));
        }
    };
    let help = "Transactional ids that this broker coordinates.";
    put("millrace_transactional_ids", help, &|r| r.stats.transactions.ids as f64);
    let help = "Transactions that this broker coordinates and that still lack markers.";
    put("millrace_open_transactions", help, &|r| r.stats.transactions.open as f64);
    let help =
        "Age of the oldest open transaction that this broker coordinates; 0 if there is none.";
    put("millrace_coordinator_oldest_transaction_seconds", help, &|r| {
        r.stats.transactions.oldest_start_ms.map_or(0, |start_ms| age_ms(r, start_ms)) as f64 / 1e3
    });
    let help = "Age of the oldest open transaction in a partition that this broker leads; 0 if there is none.";
    put("millrace_partition_oldest_transaction_seconds", help, &|r| {
        ages_in_partitions(r).max().unwrap_or(0) as f64 / 1e3
    });
    let help =
        "Partitions with a transaction that is 5 minutes older than transaction.max.timeout.ms.";
    put("kafka_server_replicamanager_partitionswithlatetransactionscount", help, &|r| {
        late_partitions(r, timeout_ms_max) as f64
    });
}

pub(super) fn late_partitions(report: &ShardReport, timeout_ms_max: i64) -> usize {
    ages_in_partitions(report).filter(|ms| *ms > timeout_ms_max + LATE_AFTER_TIMEOUT_MS).count()
}

fn age_ms(report: &ShardReport, start_ms: TimestampMs) -> i64 {
    report.inventory.wall_ms.saturating_sub(start_ms).max(0)
}

fn ages_in_partitions(report: &ShardReport) -> impl Iterator<Item = i64> {
    let partitions = report.inventory.partitions.iter().flatten();
    partitions.filter_map(|partition| Some(age_ms(report, partition.log?.oldest_transaction_ms?)))
}

pub(super) fn put_verifications(out: &mut Exposition, counters: &[Arc<Counters>]) {
    let mut put = |name, help: &str, read: fn(VerificationTotals) -> f64| {
        let mut family = out.family(MetricType::Counter, name, help);
        for of_shard in counters {
            family.put(&[("shard", &of_shard.shard())], read(of_shard.verifications()));
        }
    };
    let help = "Times that a coordinator was asked to verify or add partitions of a transaction.";
    put("millrace_transaction_verifications_total", help, |totals| totals.count as f64);
    let help = "Time until the coordinators answered.";
    put("millrace_transaction_verification_seconds_total", help, |totals| {
        totals.elapsed_ns as f64 / 1e9
    });
    let help = "Partitions that a coordinator did not verify or add.";
    let name = "kafka_server_addpartitionstotxnmanager_verificationfailurerate_total";
    put(name, help, |totals| totals.failures as f64);
}

#[cfg(test)]
mod tests {
    use millrace_engine::shard::inventory::{LogStats, PartitionStats};
    use millrace_formats::types::{TopicPartition, Uuid};

    use super::*;

    #[test]
    fn the_oldest_transactions_have_an_age() {
        let partition = |oldest_transaction_ms| PartitionStats {
            id: TopicPartition { topic_id: Uuid(7), partition: 0 },
            topic: "t".into(),
            log: Some(LogStats { oldest_transaction_ms, ..LogStats::default() }),
        };
        let mut report = ShardReport { shard: 1, ..ShardReport::default() };
        report.inventory.wall_ms = 400_000;
        report.inventory.partitions = vec![[None, Some(0), Some(100_000)].map(partition).into()];
        report.stats.transactions.oldest_start_ms = Some(398_500);
        let mut out = Exposition::default();
        put_transactions(&mut out, &[ShardReport::default(), report], 60_000);
        let text = out.finish();
        for line in [
            "millrace_coordinator_oldest_transaction_seconds{shard=\"0\"} 0",
            "millrace_coordinator_oldest_transaction_seconds{shard=\"1\"} 1.5",
            "millrace_partition_oldest_transaction_seconds{shard=\"1\"} 400",
            "kafka_server_replicamanager_partitionswithlatetransactionscount{shard=\"1\"} 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
    }
}
