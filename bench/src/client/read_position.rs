//! Where consumers start reading, and where they start over.

use std::collections::BTreeMap;

use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;

use super::run_error::RunError;
use super::setup::{REQUEST_TIMEOUT, Target};
use crate::wire;
use crate::workload::{ReadFrom, Workload};

/// The position of a consumer in one partition.
#[derive(Clone, Copy, Debug)]
pub struct ReadPosition {
    /// Next offset to fetch.
    pub offset: i64,
    /// Where reading continues after `rewind_at`.
    pub rewind_to: i64,
    /// Offset at which reading starts over, or `i64::MAX` for never.
    pub rewind_at: i64,
}

impl ReadPosition {
    /// Never starts over.
    fn onward(offset: i64) -> Self {
        Self { offset, rewind_to: 0, rewind_at: i64::MAX }
    }
}

/// The initial position in each partition.
pub fn start_positions(
    workload: &Workload,
    target: &Target,
) -> Result<BTreeMap<i32, ReadPosition>, RunError> {
    if let Some(prefilled) = &workload.prefilled {
        let offsets = prefilled.offsets.iter();
        return Ok(offsets.map(|(id, offset)| (*id, ReadPosition::onward(*offset))).collect());
    }
    let mut positions = BTreeMap::new();
    for (address, partitions) in &target.partitions_by_leader {
        let mut client = BlockingClient::connect(address, &wire::settings(REQUEST_TIMEOUT))?;
        let ends = client.list_offsets(&workload.topic, partitions, OffsetSpec::Latest)?;
        let starts = match workload.read_from {
            ReadFrom::Latest => ends.clone(),
            _ => client.list_offsets(&workload.topic, partitions, OffsetSpec::Earliest)?,
        };
        for (partition, end) in ends {
            let start = starts.get(&partition).copied().unwrap_or(end);
            let position = match workload.read_from {
                ReadFrom::Latest | ReadFrom::Earliest | ReadFrom::Prefill => {
                    ReadPosition::onward(start)
                }
                ReadFrom::Window(bytes) => {
                    let size = workload.sizes.mean().max(1.0);
                    let records = (bytes as f64 / size) as u64 / target.partitions().max(1) as u64;
                    let offset = start.max(end - records.max(1) as i64);
                    if offset >= end {
                        continue; // The partition is empty.
                    }
                    ReadPosition { offset, rewind_to: offset, rewind_at: end }
                }
            };
            positions.insert(partition, position);
        }
    }
    if positions.is_empty() {
        return Err(RunError::Incompatible(format!(
            "topic `{}` is empty: there are no records to read",
            workload.topic
        )));
    }
    Ok(positions)
}
