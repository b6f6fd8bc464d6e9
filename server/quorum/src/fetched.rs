//! Converts the responses of a quorum's leader for those who observe its log.

use bytes::{Bytes, BytesMut};
use millrace_formats::codec::Records;
use millrace_metadata::observer::FetchedMetadata;
use millrace_metadata::snapshot::SnapshotId;
use millrace_protocol::messages::fetch::FetchResponsePartition;
use millrace_protocol::messages::fetch_snapshot::FetchSnapshotResponsePartition;

/// Converts a response without an error.
#[must_use]
pub fn fetched_records(partition: FetchResponsePartition) -> FetchedMetadata {
    let (diverging, snapshot) = (partition.diverging_epoch, partition.snapshot_id);
    if diverging.epoch >= 0 {
        let (epoch, end_offset) = (diverging.epoch, diverging.end_offset);
        return FetchedMetadata::Diverging { epoch, end_offset };
    }
    if snapshot.epoch >= 0 && snapshot.end_offset >= 0 {
        let (end_offset, epoch) = (snapshot.end_offset, snapshot.epoch);
        return FetchedMetadata::SnapshotNeeded(SnapshotId { end_offset, epoch });
    }
    let records = partition.records.as_ref().map(join).unwrap_or_default();
    FetchedMetadata::Records { records, high_watermark: partition.high_watermark }
}

/// Converts a response without an error.
#[must_use]
pub fn snapshot_part(partition: &FetchSnapshotResponsePartition) -> FetchedMetadata {
    FetchedMetadata::SnapshotPart {
        size: u64::try_from(partition.size).unwrap_or_default(),
        position: u64::try_from(partition.position).unwrap_or_default(),
        bytes: join(&partition.unaligned_records),
    }
}

fn join(records: &Records) -> Bytes {
    match records.slices() {
        [only] => only.clone(),
        several => {
            let mut joined = BytesMut::with_capacity(records.len());
            several.iter().for_each(|slice| joined.extend_from_slice(slice));
            joined.freeze()
        }
    }
}
