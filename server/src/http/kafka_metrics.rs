//! Metrics of topics, partitions and groups. They have the names that Kafka's exporters use, where there is one.

use std::fmt::Display;

use super::cluster_view::{ClusterView, TopicTotals};
use super::prometheus::{Exposition, MetricType};
use crate::protocol::ErrorCode;

pub(super) fn put_kafka_metrics(out: &mut Exposition, view: &ClusterView<'_>) {
    put_topics(out, view);
    put_partitions(out, view);
    put_groups(out, view);
    put_offsets(out, view);
    put_errors(out, view);
    let help = "Whether metrics of some partitions or groups are missing, because there are more than \
                millrace.metrics.partitions.max.";
    out.family(MetricType::Gauge, "millrace_metrics_truncated", help)
        .put(&[], u8::from(view.is_truncated()));
}

type ReadTotals = fn(&TopicTotals) -> u64;

const TOPIC_METRICS: &[(MetricType, &str, &str, ReadTotals)] = &[
    (MetricType::Gauge, "kafka_topic_partitions", "Partitions of the topic.", |topic| {
        topic.partitions as u64
    }),
    (
        MetricType::Counter,
        "kafka_server_brokertopicmetrics_messagesin_total",
        "Records appended to the topic.",
        |topic| topic.appended_records,
    ),
    (
        MetricType::Counter,
        "kafka_server_brokertopicmetrics_bytesin_total",
        "Bytes appended to the topic.",
        |topic| topic.appended_bytes,
    ),
    (
        MetricType::Counter,
        "millrace_topic_sent_records_total",
        "Records of the topic sent to consumers.",
        |topic| topic.sent.records,
    ),
    (
        MetricType::Counter,
        "kafka_server_brokertopicmetrics_bytesout_total",
        "Bytes of the topic sent to consumers.",
        |topic| topic.sent.bytes,
    ),
];

fn put_topics(out: &mut Exposition, view: &ClusterView<'_>) {
    for (kind, name, help, read) in TOPIC_METRICS {
        let mut family = out.family(*kind, name, help);
        for (topic, totals) in view.topics() {
            family.put(&[("topic", &topic)], read(totals));
        }
    }
}

fn put_partitions(out: &mut Exposition, view: &ClusterView<'_>) {
    let help = "Offset after the last record that consumers can read.";
    let mut family = out.family(MetricType::Gauge, "kafka_topic_partition_current_offset", help);
    for ((topic, partition), log) in view.logs() {
        family.put(&[("topic", &topic), ("partition", &partition)], log.high_watermark);
    }
    let help = "Offset of the first record.";
    let mut family = out.family(MetricType::Gauge, "kafka_topic_partition_oldest_offset", help);
    for ((topic, partition), log) in view.logs() {
        family.put(&[("topic", &topic), ("partition", &partition)], log.log_start);
    }
    let help = "Offsets that open transactions hold back from read_committed consumers.";
    let name = "kafka_cluster_partition_laststableoffsetlag";
    let mut family = out.family(MetricType::Gauge, name, help);
    for ((topic, partition), log) in view.logs() {
        let lag = log.high_watermark - log.last_stable;
        family.put(&[("topic", &topic), ("partition", &partition)], lag);
    }
    let help = "Size of all segments of the partition in bytes.";
    let mut family = out.family(MetricType::Gauge, "kafka_log_log_size", help);
    for ((topic, partition), log) in view.logs() {
        family.put(&[("topic", &topic), ("partition", &partition)], log.bytes);
    }
}

fn put_groups(out: &mut Exposition, view: &ClusterView<'_>) {
    let help = "Members of the group.";
    let mut family = out.family(MetricType::Gauge, "kafka_consumergroup_members", help);
    for group in view.groups() {
        family.put(&[("consumergroup", &group.group_id)], group.members);
    }
    let help = "Always 1; the state of the group is a label.";
    let mut family = out.family(MetricType::Gauge, "kafka_consumergroup_state", help);
    for group in view.groups() {
        family.put(&[("consumergroup", &group.group_id), ("state", &group.state.name())], 1);
    }
    let help = "Always 1; the protocol of the group is a label.";
    let mut family = out.family(MetricType::Gauge, "millrace_consumergroup_protocol", help);
    for group in view.groups() {
        family
            .put(&[("consumergroup", &group.group_id), ("protocol", &group.group_type.name())], 1);
    }
    view.group_counts.put(out);
}

fn put_offsets(out: &mut Exposition, view: &ClusterView<'_>) {
    let mut put = |name, help: &str, read: fn(i64, Option<i64>, Option<i64>) -> Option<f64>| {
        let mut family = out.family(MetricType::Gauge, name, help);
        for at in view.offsets() {
            let labels: [(&str, &dyn Display); 3] =
                [("consumergroup", &at.group), ("topic", &at.topic), ("partition", &at.partition)];
            if let Some(value) = read(at.offset, at.lag, at.lag_ms) {
                family.put(&labels, value);
            }
        }
    };
    let help = "Offset that the group has committed.";
    put("kafka_consumergroup_current_offset", help, |offset, _, _| Some(offset as f64));
    let help = "Records that the group has not read yet.";
    put("kafka_consumergroup_lag", help, |_, lag, _| lag.map(|lag| lag as f64));
    let help = "Age of the oldest record that the group has not read yet; 0 if it has read all.";
    put("kafka_consumergroup_lag_seconds", help, |_, _, ms| ms.map(|ms| ms as f64 / 1e3));
}

fn put_errors(out: &mut Exposition, view: &ClusterView<'_>) {
    let help = "Errors in responses by API and error code.";
    let name = "kafka_network_requestmetrics_errors_total";
    let mut family = out.family(MetricType::Counter, name, help);
    for ((api, code), count) in view.errors() {
        let error = ErrorCode::from_code(*code).unwrap_or(ErrorCode::UnknownServerError);
        family.put(&[("request", api), ("error", &error.name())], count);
    }
}
