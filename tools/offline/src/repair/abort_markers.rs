//! Restores lost abort markers from the transaction index. Without its marker, an aborted transaction would become a committed one.

use std::fs;
use std::io;

use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_engine::log::corruption::CorruptRange;
use millrace_engine::log::file_names::FileKind;
use millrace_engine::log::scan::{ScanRules, SegmentScanner};
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerStates;
use millrace_formats::record::batch::stamp_leader;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{LeaderEpoch, Offset};

use crate::directory::PartitionFiles;

/// The aborted transactions of a segment, and its producers as far as it has been read.
pub(super) struct AbortMarkers {
    aborted: Vec<AbortedTransaction>,
    producers: ProducerStates,
}

impl AbortMarkers {
    /// Reads the files of the segment at `base`. One that is missing or invalid counts as empty.
    pub(super) fn read(files: &PartitionFiles, base: Offset) -> io::Result<Self> {
        let read = |kind| match fs::read(files.file_path(base, kind)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read,
        };
        let index = read(FileKind::TransactionIndex)?;
        let aborted = AbortedTransaction::parse_index_of(&index, base..Offset::MAX);
        let snapshot = read(FileKind::ProducerSnapshot)?;
        let mut producers = ProducerStates::default();
        producers.load(&producer_snapshot::decode(&snapshot).unwrap_or_default());
        Ok(Self { aborted: aborted.unwrap_or_default(), producers })
    }

    /// Takes the next intact batches of the segment.
    pub(super) fn replay(&mut self, batches: &[u8]) {
        let mut scanner = SegmentScanner::new(ScanRules {
            first_offset: 0,
            position: 0,
            batch_bytes_max: BATCH_BYTES_MAX,
            has_offset_gaps: true,
        });
        scanner.feed(batches, |batch| {
            let end = EndTransactionMarker::from_batch(batch.header, batch.bytes);
            self.producers.replay(batch.header, end);
        });
    }

    /// Builds the markers that were in a range, each with its offset. They get the last known epochs of their producers.
    pub(super) fn lost_in(
        &self,
        range: &CorruptRange,
        leader_epoch: LeaderEpoch,
    ) -> Vec<(Offset, Vec<u8>)> {
        let lost = self.aborted.iter().filter(|entry| range.contains(entry.last_offset));
        lost.filter_map(|entry| {
            let (epoch, coordinator_epoch, timestamp) = match self.producers.get(entry.producer_id)
            {
                Some(known) => (known.epoch(), known.coordinator_epoch(), known.last_timestamp()),
                None => (0, 0, 0),
            };
            let end =
                EndTransactionMarker { commit: false, coordinator_epoch: coordinator_epoch.max(0) };
            let batch =
                end_transaction_batch(entry.producer_id, epoch.max(0), timestamp.max(0), end);
            let mut batch = batch.ok()?.to_vec();
            stamp_leader(batch.first_chunk_mut()?, entry.last_offset, leader_epoch);
            Some((entry.last_offset, batch))
        })
        .collect()
    }
}
