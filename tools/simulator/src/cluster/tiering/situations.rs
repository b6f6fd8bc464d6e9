//! Counts what has happened to tiered topics, so that a path cannot drop out of the simulation unnoticed.

use super::super::coverage::Counted;

/// Something that the checks have to see for their verdict to mean anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Situation {
    /// The store rejects a request, or answers it slowly.
    Refused,
    Slow,
    /// A request fails, but takes effect: at once, or much later.
    LostResponse,
    Late,
    /// A request succeeds, and takes effect again later.
    Repeated,
    /// An object is written after its deletion.
    Revived,
    Multipart,
    Compressed,
    /// An upload was recorded as finished, or deleted before that.
    Uploaded,
    FailedUpload,
    /// A finished segment has offsets of another one.
    Overlap,
    LocalDeletion,
    /// An empty replica has started behind the remote segments.
    Rebuilt,
    /// A client has read records that were not on the broker's disk. Some were aborted.
    RemoteRead,
    RemoteAborted,
    /// A search by time has found such a record.
    RemoteSearch,
    /// A broker has reported a corrupt download.
    CorruptRead,
    /// A leader has recognized a batch that was not on its disk as a duplicate.
    RemoteDuplicate,
    /// An unclean election has given uploaded offsets to other records.
    Diverged,
    /// Why a finished segment was deleted.
    DeletedByClient,
    DeletedBySize,
    DeletedByTime,
    TurnedOff,
    TopicDeleted,
}

impl Counted for Situation {
    const PLURAL: &str = "situations";
    const CLUSTERS_MIN: u64 = 6;

    fn all() -> impl Iterator<Item = Self> {
        <Self as clap::ValueEnum>::value_variants().iter().copied()
    }
}
