//! This broker's replica of a tiered partition.

use millrace_engine::shard::tiering::{DescribeLog, TieredLog, TieredLogError};
use millrace_formats::types::{Offset, TopicPartition};

use crate::Host;
use crate::catalog::History;

pub(crate) async fn describe(
    host: &dyn Host,
    partition: TopicPartition,
) -> Result<Box<TieredLog>, TieredLogError> {
    host.call(host.owner(partition), DescribeLog(partition)).await
}

/// The records of the log from `start` on.
pub(crate) fn history_from(log: &TieredLog, start: Offset) -> History<'_> {
    History { epochs: log.epochs.starts(), start, end: log.offsets.log_end() }
}

/// The partition, as messages name it.
pub(crate) fn name(log: &TieredLog) -> String {
    format!("{}-{}", log.topic, log.version.partition.partition)
}
