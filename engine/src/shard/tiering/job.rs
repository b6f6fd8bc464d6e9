//! The disk work that tiered logs need, and its results.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::call::{
    ExportSegment, FindAborted, LocalAborted, LogVersion, ReadSegment, SegmentExport,
    TieredLogError,
};
use crate::log::index::IndexRules;
use crate::log::segment::SealedSegment;
use crate::partition::epochs::LeaderEpochs;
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
    /// Of [`TieringWork::FindAborted`].
    FoundAborted(ReplyTo<FindAborted>, Result<LocalAborted, TieredLogError>),
}
