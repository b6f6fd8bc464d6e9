//! The result of `compare --shards`. The schema is described in `docs/reference/bench/result.md`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::clock::Clock;
use crate::result::SCHEMA;
use crate::stages::shard_use::ShardSample;
use crate::sys;

pub const KIND: &str = "sweep";

#[derive(Serialize, Deserialize)]
pub struct Sweep {
    schema: u32,
    kind: String,
    tool: String,
    command: Vec<String>,
    started_unix_ms: u64,
    /// Why the first missing point was not measured. Null for a complete sweep.
    pub incomplete_reason: Option<String>,
    /// Of the brokers and the load generator together.
    pub cores: usize,
    pub targets: Vec<String>,
    pub notes: Vec<String>,
    pub workloads: Vec<SweptWorkload>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct SweptWorkload {
    pub title: String,
    pub description: Vec<String>,
    pub notes: Vec<String>,
    pub points: Vec<SweepPoint>,
}

/// The runs of one target with one number of shards.
#[derive(Serialize, Deserialize)]
pub struct SweepPoint {
    pub shards: u16,
    /// An index of [`Sweep::targets`].
    pub target: usize,
    /// By name. Figures that no run has are left out.
    pub figures: BTreeMap<String, SweepFigure>,
    /// Of its runs, one after the other.
    #[serde(default)]
    pub shard_use: Vec<ShardSample>,
}

#[derive(Serialize, Deserialize)]
pub struct SweepFigure {
    pub median: f64,
    pub runs: Vec<f64>,
}

impl Sweep {
    pub fn new(targets: Vec<String>) -> Self {
        Self {
            schema: SCHEMA,
            kind: KIND.into(),
            tool: concat!("millrace-bench ", env!("CARGO_PKG_VERSION")).into(),
            command: std::env::args().collect(),
            started_unix_ms: Clock::start().start_unix_ns() / 1_000_000,
            incomplete_reason: None,
            cores: sys::available_cores(),
            targets,
            notes: Vec::new(),
            workloads: Vec::new(),
        }
    }
}
