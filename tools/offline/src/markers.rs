//! Builds the batches that backups and restores put into a log.

use std::io;

use bytes::Bytes;
use millrace_formats::record::batch::{BatchHeader, stamp_leader};
use millrace_formats::record::builder::BatchTooLarge;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{LeaderEpoch, Offset};

/// The abort marker that replaces a commit marker. It has the same size.
pub(crate) fn abort_instead(header: &BatchHeader, old: &[u8]) -> io::Result<Vec<u8>> {
    let offset = header.base_offset;
    let unknown =
        || io::Error::other(format!("the marker at offset {offset} has an unknown format"));
    let end = EndTransactionMarker::from_batch(header, old).ok_or_else(unknown)?;
    let abort = EndTransactionMarker { commit: false, ..end };
    let new = end_transaction_batch(
        header.producer_id,
        header.producer_epoch,
        header.max_timestamp,
        abort,
    );
    let new = join_batches([new], offset, header.partition_leader_epoch)?;
    if new.len() == old.len() { Ok(new) } else { Err(unknown()) }
}

/// Joins batches of one record each, and gives them offsets and a leader epoch.
pub(crate) fn join_batches(
    batches: impl IntoIterator<Item = Result<Bytes, BatchTooLarge>>,
    first_offset: Offset,
    epoch: LeaderEpoch,
) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    for (batch, offset) in batches.into_iter().zip(first_offset..=Offset::MAX) {
        let mut batch = batch.map_err(io::Error::other)?.to_vec();
        if let Some(head) = batch.first_chunk_mut() {
            stamp_leader(head, offset, epoch);
        }
        all.extend(batch);
    }
    Ok(all)
}
