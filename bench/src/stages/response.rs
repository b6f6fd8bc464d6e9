//! The response of `/v1/stages` on the admin port of a millrace broker, version 1.

use std::collections::BTreeMap;

use millrace_formats::deprecated::json::{self, Document};
use serde::Deserialize;

use super::http;
use super::overhead::Overhead;
use super::replication::ReplicationTotals;

const VERSION: u32 = 1;

#[derive(Clone, Debug, Deserialize)]
pub struct StagesResponse {
    version: u32,
    pub cluster_id: String,
    pub now_ns: u64,
    pub stages: Vec<String>,
    /// Histograms of all shards since the broker's start.
    pub merged: ProduceHistograms,
    pub slowest: Vec<SlowRequestEntry>,
    pub fetch: Option<FetchStagesResponse>,
    /// Since the broker's start.
    pub overhead: Option<Overhead>,
    #[serde(default)]
    pub replication: ReplicationTotals,
}

#[derive(Clone, Debug, Deserialize)]
pub struct FetchStagesResponse {
    pub stages: Vec<String>,
    /// Histograms of all shards since the broker's start.
    pub merged: FetchHistograms,
}

#[derive(Clone, Debug, Deserialize)]
pub struct FetchHistograms {
    pub by_stage: BTreeMap<String, CumulativeHistogram>,
    pub total: CumulativeHistogram,
    pub waited: CumulativeHistogram,
}

#[derive(Clone, Debug, Deserialize)]
pub struct ProduceHistograms {
    pub by_stage: BTreeMap<String, CumulativeHistogram>,
    /// From receiving the last byte of a request to sending its response.
    pub total: CumulativeHistogram,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct CumulativeHistogram {
    pub count: u64,
    pub sum_ns: u64,
    /// Upper bound of each bucket, nanoseconds, and its count.
    pub buckets: Vec<(u64, u64)>,
}

/// One of the slowest requests of its second.
#[derive(Clone, Debug, Deserialize)]
pub struct SlowRequestEntry {
    pub shard: u16,
    /// Time of the response, by the broker's clock.
    pub responded_ns: u64,
    /// The same on the time axis of the run, which starts with its warm-up.
    #[serde(skip)]
    pub series_at_s: f64,
    pub correlation_id: i32,
    pub client_id: String,
    pub bytes: u64,
    pub partitions: u64,
    /// From receiving the last byte to sending the response.
    pub total_ns: u64,
    /// Nanoseconds in each stage, by its name.
    pub by_stage: BTreeMap<String, u64>,
}

/// Reads the stage times. The slowest requests are limited to those completed after `since_ns` of the broker's clock.
pub fn get_stages(address: &str, since_ns: u64) -> Result<StagesResponse, String> {
    let body = http::get(address, &format!("/v1/stages?since_ns={since_ns}"))?;
    let response: StagesResponse = json::from_slice(Document::Stages, &body)
        .map_err(|error| format!("http://{address}/v1/stages is malformed: {error}"))?;
    if response.version != VERSION {
        return Err(format!(
            "http://{address}/v1/stages has version {}, but version {VERSION} is needed",
            response.version
        ));
    }
    Ok(response)
}
