//! The disk work that tiered logs need, and its results.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::call::{
    ExportSegment, FindAborted, LocalAborted, LogVersion, MeasureRecords, ReadSegment,
    RestoreProducers, SegmentExport, TieredLogError,
};
use crate::log::index::IndexRules;
use crate::log::segment::SealedSegment;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::producers::ProducerSnapshotEntry;
use crate::partition::tier::{SavedTier, TierSave};
use crate::shard::call::ReplyTo;

/// Work on the files of a tiered log. It ends with a [`TieringResult`].
#[derive(Debug)]
pub struct TieringJob {
    /// The log.
    pub log: LogVersion,
    /// Its directory.
    pub dir: Arc<Path>,
    /// How to rebuild its indexes.
    pub index_rules: IndexRules,
    /// What to do.
    pub work: TieringWork,
}

/// The kinds of [`TieringJob`].
#[derive(Debug)]
pub enum TieringWork {
    /// Prepare for the deletion of segments.
    Save(TierSave),
    /// Export the last of these segments, which has these epochs. The list begins with the first local segment.
    Export(ReplyTo<ExportSegment>, Vec<SealedSegment>, LeaderEpochs),
    /// Read a piece of a segment.
    Read(ReplyTo<ReadSegment>, ReadSegment),
    /// Add the size of the records in these sealed segments to that of those in open ones.
    Measure(ReplyTo<MeasureRecords>, MeasureRecords, Vec<SealedSegment>, u64),
    /// Correct the transaction indexes and snapshots of these segments. The list begins with the first local segment.
    RestoreProducers(ReplyTo<RestoreProducers>, RestoreProducers, Vec<SealedSegment>),
    /// Add the aborted transactions of sealed segments to those of open ones.
    FindAborted(ReplyTo<FindAborted>, FindAborted, LocalAborted),
}

/// The result of each kind of [`TieringWork`].
#[derive(Debug)]
pub enum TieringResult {
    /// Of [`TieringWork::Save`].
    Saved(Result<SavedTier, TieredLogError>),
    /// Of [`TieringWork::Export`].
    Exported(ReplyTo<ExportSegment>, Result<SegmentExport, TieredLogError>),
    /// Of [`TieringWork::Read`].
    Read(ReplyTo<ReadSegment>, Result<Bytes, TieredLogError>),
    /// Of [`TieringWork::Measure`].
    Measured(ReplyTo<MeasureRecords>, Result<u64, TieredLogError>),
    /// Of [`TieringWork::RestoreProducers`]: the producers, without those whose transactions have ended in the segments.
    RestoredProducers(
        ReplyTo<RestoreProducers>,
        Result<Vec<ProducerSnapshotEntry>, TieredLogError>,
    ),
    /// Of [`TieringWork::FindAborted`].
    FoundAborted(ReplyTo<FindAborted>, Result<LocalAborted, TieredLogError>),
}
