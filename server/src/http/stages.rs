//! `GET /v1/stages`: latency by stage as JSON, for each shard and in total, and the slowest requests.
//!
//! docs/reference/metrics.md documents the fields. Version 1 may get new fields, but existing ones do not change.

use std::cmp::Reverse;

use millrace_formats::types::{Nanos, NodeId, ShardId};
use serde::Serialize;
use serde::ser::{SerializeMap, Serializer};

use super::queue::ShardReport;
use crate::limits::SLOW_REQUESTS_REPORTED_MAX;
use crate::stages::{
    FETCH_STAGES, FetchHistograms, Histogram, PRODUCE_STAGES, ProduceHistograms, SlowProduce,
    StageTimes,
};

const VERSION: u32 = 1;
/// The query parameter that excludes older requests from the slowest ones.
const SINCE_PARAM: &str = "since_ns";

/// Parses the query. The slowest requests since the returned time are included.
pub(super) fn parse_since(query: Option<&str>) -> Result<Nanos, &'static str> {
    match query.map(|query| query.split_once('=')) {
        None => Ok(Nanos(0)),
        Some(Some((SINCE_PARAM, number))) => number
            .parse()
            .map(Nanos)
            .map_err(|_| "since_ns must be the now_ns of an earlier response"),
        Some(_) => Err("the only parameter is since_ns"),
    }
}

#[derive(Serialize)]
pub(super) struct StagesResponse {
    version: u32,
    cluster_id: String,
    node_id: NodeId,
    /// The broker's monotonic clock.
    now_ns: u64,
    stages: [&'static str; PRODUCE_STAGES.len()],
    merged: ProduceSnapshot,
    shards: Vec<ShardProduceSnapshot>,
    slowest: Vec<SlowRequest>,
    fetch: FetchStages,
    overhead: Overhead,
    replication: Replication,
}

/// Totals of a sample of the appends that have waited for followers, since the start.
#[derive(Default, Serialize)]
struct Replication {
    samples: u64,
    sent_ns: u64,
    leader_flushed_ns: u64,
    acknowledged_ns: u64,
}

/// What all shards have done since the start in order to coordinate.
#[derive(Default, Serialize)]
struct Overhead {
    wake_ups: u64,
    system_calls: u64,
    cross_shard_messages: u64,
}

#[derive(Serialize)]
struct FetchStages {
    stages: [&'static str; FETCH_STAGES.len()],
    merged: FetchSnapshot,
    shards: Vec<ShardFetchSnapshot>,
}

#[derive(Serialize)]
struct ShardFetchSnapshot {
    shard: ShardId,
    #[serde(flatten)]
    counts: FetchSnapshot,
}

#[derive(Serialize)]
struct FetchSnapshot {
    #[serde(serialize_with = "by_fetch_stage")]
    by_stage: [HistogramSnapshot; FETCH_STAGES.len()],
    total: HistogramSnapshot,
    waited: HistogramSnapshot,
}

#[derive(Serialize)]
struct ShardProduceSnapshot {
    shard: ShardId,
    #[serde(flatten)]
    histograms: ProduceSnapshot,
}

#[derive(Serialize)]
struct ProduceSnapshot {
    #[serde(serialize_with = "by_stage")]
    by_stage: [HistogramSnapshot; PRODUCE_STAGES.len()],
    total: HistogramSnapshot,
}

fn by_stage<S: Serializer, T: Serialize>(
    values: &[T; PRODUCE_STAGES.len()],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    by_name(&PRODUCE_STAGES, values, serializer)
}

fn by_fetch_stage<S: Serializer, T: Serialize>(
    values: &[T; FETCH_STAGES.len()],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    by_name(&FETCH_STAGES, values, serializer)
}

fn by_name<S: Serializer, T: Serialize, const N: usize>(
    names: &[&str; N],
    values: &[T; N],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(N))?;
    for (stage, value) in names.iter().zip(values) {
        map.serialize_entry(stage, value)?;
    }
    map.end()
}

#[derive(Serialize)]
struct HistogramSnapshot {
    count: u64,
    sum_ns: u64,
    max_ns: u64,
    /// The longest duration and the count of each non-empty bucket.
    buckets: Vec<(u64, u64)>,
}

#[derive(Serialize)]
struct SlowRequest {
    shard: ShardId,
    responded_ns: u64,
    correlation_id: i32,
    client_id: String,
    bytes: usize,
    partitions: usize,
    total_ns: u64,
    #[serde(serialize_with = "by_stage")]
    by_stage: StageTimes,
}

impl From<&Histogram> for HistogramSnapshot {
    fn from(histogram: &Histogram) -> Self {
        Self {
            count: histogram.count(),
            sum_ns: histogram.sum_ns(),
            max_ns: histogram.max_ns(),
            buckets: histogram.buckets().collect(),
        }
    }
}

impl From<&ProduceHistograms> for ProduceSnapshot {
    fn from(histograms: &ProduceHistograms) -> Self {
        let by_stage = histograms.stages.each_ref().map(HistogramSnapshot::from);
        Self { by_stage, total: HistogramSnapshot::from(&histograms.total) }
    }
}

impl From<&FetchHistograms> for FetchSnapshot {
    fn from(histograms: &FetchHistograms) -> Self {
        Self {
            by_stage: histograms.stages.each_ref().map(HistogramSnapshot::from),
            total: HistogramSnapshot::from(&histograms.total),
            waited: HistogramSnapshot::from(&histograms.waited),
        }
    }
}

impl FetchStages {
    fn new(reports: &[ShardReport]) -> Self {
        let mut merged = FetchHistograms::default();
        reports.iter().for_each(|report| merged.merge(&report.fetch));
        let shard_snapshot = |report: &ShardReport| ShardFetchSnapshot {
            shard: report.shard,
            counts: FetchSnapshot::from(&report.fetch),
        };
        Self {
            stages: FETCH_STAGES,
            merged: FetchSnapshot::from(&merged),
            shards: reports.iter().map(shard_snapshot).collect(),
        }
    }
}

impl SlowRequest {
    fn new(shard: ShardId, slow: SlowProduce) -> Self {
        Self {
            shard,
            total_ns: slow.total_ns(),
            responded_ns: slow.responded.0,
            correlation_id: slow.correlation_id,
            client_id: slow.client_id.to_string(),
            bytes: slow.bytes,
            partitions: slow.partitions,
            by_stage: slow.stages,
        }
    }
}

impl StagesResponse {
    pub(super) fn new(node_id: NodeId, cluster_id: &str, reports: Vec<ShardReport>) -> Self {
        let mut merged = ProduceHistograms::default();
        let mut shards = Vec::with_capacity(reports.len());
        let mut slowest = Vec::new();
        // The earliest report, so that a later query with this time misses no request of any shard.
        let now = reports.iter().map(|report| report.now).min().unwrap_or_default();
        let fetch = FetchStages::new(&reports);
        let (mut overhead, mut replication) = (Overhead::default(), Replication::default());
        for ShardReport { shard, histograms, slowest: of_shard, stats, .. } in reports {
            overhead.wake_ups += stats.wake_ups;
            overhead.system_calls += stats.system_calls;
            overhead.cross_shard_messages += stats.cross_shard_messages;
            let times = stats.replication.times;
            replication.samples += times.samples;
            replication.sent_ns += times.sent_ns;
            replication.leader_flushed_ns += times.leader_flushed_ns;
            replication.acknowledged_ns += times.acknowledged_ns;
            merged.merge(&histograms);
            shards.push(ShardProduceSnapshot {
                shard,
                histograms: ProduceSnapshot::from(&histograms),
            });
            slowest.extend(of_shard.into_iter().map(|slow| SlowRequest::new(shard, slow)));
        }
        slowest.sort_by_key(|slow| Reverse(slow.total_ns));
        slowest.truncate(SLOW_REQUESTS_REPORTED_MAX);
        Self {
            version: VERSION,
            cluster_id: cluster_id.to_owned(),
            node_id,
            now_ns: now.0,
            overhead,
            replication,
            stages: PRODUCE_STAGES,
            merged: ProduceSnapshot::from(&merged),
            shards,
            slowest,
            fetch,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_is_validated() {
        assert_eq!(parse_since(None), Ok(Nanos(0)));
        assert_eq!(parse_since(Some("since_ns=77")), Ok(Nanos(77)));
        for query in ["", "since_ns", "since_ns=", "since_ns=-1", "since_ns=1&x=2", "since=5"] {
            assert!(parse_since(Some(query)).is_err(), "{query}");
        }
    }
}
