//! The flags of consumers in share groups.

use std::time::Duration;

use clap::Args;

use crate::units::parse;
use crate::workload::{AcquireMode, ShareSpec};

/// The default of `max.poll.records`.
const MAX_RECORDS: i32 = 500;

#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct ShareArgs {
    /// Number of records that a share consumer asks for in a fetch [default: 500].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    max_records: Option<i32>,
    /// Whether a share consumer may get more than --max-records [default: batch_optimized].
    #[arg(long, value_enum)]
    acquire_mode: Option<AcquireMode>,
    /// Time that a share consumer waits for each record before it acknowledges them, to simulate work.
    #[arg(long, value_name = "TIME", value_parser = parse::duration)]
    work: Option<Duration>,
    /// Setting of the share groups, such as share.partition.max.record.locks=4000. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::key_value)]
    group_config: Vec<(String, String)>,
}

impl ShareArgs {
    /// Fails if there are flags without share groups.
    pub fn check(&self, has_share_groups: bool) -> Result<(), &'static str> {
        if !has_share_groups && *self != Self::default() {
            return Err(
                "--max-records, --acquire-mode, --work and --group-config need --group-protocol share",
            );
        }
        if self.group_config.iter().any(|(name, _)| name == "share.auto.offset.reset") {
            return Err(
                "share.auto.offset.reset has no effect, because this program sets the start offsets of its groups",
            );
        }
        Ok(())
    }

    pub fn to_spec(&self) -> ShareSpec {
        ShareSpec {
            max_records: self.max_records.unwrap_or(MAX_RECORDS),
            acquire_mode: self.acquire_mode.unwrap_or(AcquireMode::BatchOptimized),
            work_ns: self.work.unwrap_or_default().as_nanos() as u64,
            group_configs: self.group_config.iter().cloned().collect(),
        }
    }
}
