//! Passes the batches of a segment to a cleaning, and defers those that need a grant of memory to be decompressed.

use std::collections::VecDeque;

use millrace_base::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX, DECOMPRESSION_STEPS};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::compression::DecompressError;
use millrace_formats::types::Offset;

use crate::compaction::filter::InvalidBatch;
use crate::log::scan::{ScanRules, ScannedBatch, SegmentScanner, StopReason};

/// Takes a batch, of which it decompresses at most so many bytes. If the batch is larger, it gets the batch again.
pub(super) type Visit<S> = fn(&mut S, &ScannedBatch<'_>, u64) -> Result<(), InvalidBatch>;

pub(super) struct CleanerScan<S> {
    scanner: SegmentScanner,
    visitor: Visitor<S>,
    /// A large batch, and those that follow it in its chunk.
    deferred: VecDeque<DeferredBatch>,
}

struct DeferredBatch {
    header: BatchHeader,
    position: u64,
    bytes: Vec<u8>,
}

struct Visitor<S> {
    state: S,
    visit: Visit<S>,
    /// Why a batch is invalid. No later one is visited.
    invalid: Option<String>,
}

impl<S> Visitor<S> {
    /// Returns false if the batch needs a higher limit.
    fn take(&mut self, batch: &ScannedBatch<'_>, limit: u64) -> bool {
        if self.invalid.is_some() {
            return true;
        }
        match (self.visit)(&mut self.state, batch, limit) {
            Ok(()) => {}
            Err(InvalidBatch::Decompress(DecompressError::TooLarge(_)))
                if limit < DECOMPRESSED_BYTES_MAX =>
            {
                return false;
            }
            Err(error) => {
                self.invalid =
                    Some(format!("invalid batch at position {}: {error}", batch.position));
            }
        }
        true
    }
}

impl<S> CleanerScan<S> {
    pub fn new(base_offset: Offset, state: S, visit: Visit<S>) -> Self {
        let scanner = SegmentScanner::new(ScanRules {
            first_offset: base_offset,
            position: 0,
            batch_bytes_max: BATCH_BYTES_MAX,
            has_offset_gaps: true,
        });
        Self {
            scanner,
            visitor: Visitor { state, visit, invalid: None },
            deferred: VecDeque::new(),
        }
    }

    /// Visits the batches that end in this chunk, up to the first large one.
    pub fn feed(&mut self, chunk: &[u8]) {
        self.scanner.feed(chunk, |batch| {
            if !self.deferred.is_empty() || !self.visitor.take(&batch, DECOMPRESSION_STEPS[0]) {
                let (header, position) = (*batch.header, batch.position);
                self.deferred.push_back(DeferredBatch {
                    header,
                    position,
                    bytes: batch.bytes.to_vec(),
                });
            }
        });
    }

    /// Visits the first deferred batch with this limit, and then the others up to the next large one.
    pub fn resume(&mut self, mut limit: u64) {
        while let Some(DeferredBatch { header, position, bytes }) = self.deferred.front()
            && self.visitor.take(&ScannedBatch { header, position: *position, bytes }, limit)
        {
            self.deferred.pop_front();
            limit = DECOMPRESSION_STEPS[0];
        }
    }

    pub fn deferred_batches(&self) -> usize {
        self.deferred.len()
    }

    /// The state of the visitor, or the reason why a batch is invalid.
    pub fn state(&mut self) -> Result<&mut S, String> {
        self.visitor.invalid.clone().map_or(Ok(&mut self.visitor.state), Err)
    }

    /// Ends the scan before the end of the segment.
    pub fn into_state(self) -> S {
        self.visitor.state
    }

    /// Ends the scan at the end of the segment. Fails with the reason if no batch ends there.
    pub fn finish(self) -> Result<S, String> {
        let end = self.scanner.finish();
        if end.stop == StopReason::CleanEnd {
            return Ok(self.visitor.state);
        }
        Err(format!("invalid batch at position {}: {}", end.position, end.stop))
    }
}
