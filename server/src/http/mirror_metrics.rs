//! Metrics of the mirrored partitions that this broker leads.

use super::prometheus::Exposition;
use super::prometheus::MetricType::Gauge;
use super::queue::ShardReport;
use crate::protocol::messages::millrace_mirror::MirrorTopicReport;

type Metric = (&'static str, &'static str, fn(&MirrorTopicReport) -> i64);

#[rustfmt::skip]
const OF_TOPICS: [Metric; 4] = [
    ("millrace_mirror_lag_records", "Offsets of the source that are not copied yet.",
        |topic| if topic.is_stopped() { 0 } else { lag(topic) }),
    ("millrace_mirror_lag_seconds", "For how long the copy of a partition may lack records.",
        |topic| topic.partitions.iter().map(|it| it.lag_ms / 1000).fold(0, i64::max)),
    ("millrace_mirror_failed_partitions", "Partitions whose source no longer continues the copy.",
        |topic| topic.partitions.iter().map(|it| i64::from(it.has_failed)).sum()),
    ("millrace_mirror_missed_records", "Offsets of the source after the end of a stopped copy.",
        |topic| if topic.is_stopped() { lag(topic) } else { 0 }),
];

fn lag(topic: &MirrorTopicReport) -> i64 {
    topic.partitions.iter().map(|it| it.lag.max(0)).fold(0, i64::saturating_add)
}

/// Beyond `topics_max` topics, only values above 0 are listed.
pub(super) fn put_mirrors(out: &mut Exposition, reports: &[ShardReport], topics_max: usize) {
    let mirrors = || reports.iter().flat_map(|report| &report.mirrors);
    let help = "Problems in the last survey of the source.";
    let mut family = out.family(Gauge, "millrace_mirror_problems", help);
    mirrors().for_each(|mirror| family.put(&[("mirror", &mirror.name)], mirror.problems.len()));
    for (name, help, value) in OF_TOPICS {
        let mut family = out.family(Gauge, name, help);
        let topics =
            mirrors().flat_map(|mirror| mirror.topics.iter().map(move |topic| (mirror, topic)));
        for (index, (mirror, topic)) in
            topics.filter(|(_, it)| !it.partitions.is_empty()).enumerate()
        {
            if index < topics_max || value(topic) > 0 {
                family.put(&[("mirror", &mirror.name), ("topic", &topic.name)], value(topic));
            }
        }
    }
}
