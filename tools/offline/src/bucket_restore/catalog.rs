//! The first records of the new cluster's `__remote_log_metadata`.

use std::io;

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::record::recompress::recompress;
use millrace_formats::types::{LeaderEpoch, TimestampMs};
use millrace_tiering::catalog::metadata_partition;

use super::partition::Partition;

const RECORDS_PER_BATCH: usize = 256;

/// The log of the partition `index` of `count`. It is compressed, so that millions of segments fit into a plan.
pub(super) fn batches(
    partitions: &[Partition],
    (index, count): (i32, usize),
    epoch: LeaderEpoch,
    now_ms: TimestampMs,
) -> io::Result<Vec<u8>> {
    let (mut log, mut base_offset) = (Vec::new(), 0);
    for partition in partitions.iter().filter(|it| metadata_partition(it.id, count) == index) {
        for values in partition.catalog_values(now_ms).chunks(RECORDS_PER_BATCH) {
            let options = BatchOptions {
                base_offset,
                partition_leader_epoch: epoch,
                ..BatchOptions::default()
            };
            let mut builder = BatchBuilder::new(options);
            for value in values {
                builder.push(now_ms, None, Some(value), &[]).map_err(io::Error::other)?;
            }
            let plain = builder.finish();
            let header = BatchHeader::parse_stored(&plain).map_err(io::Error::other)?;
            let batch =
                recompress(&plain, &header, CompressionType::Zstd, None, plain.len() as u64);
            log.extend(batch.map_err(io::Error::other)?);
            base_offset = header.next_offset();
        }
    }
    Ok(log)
}
