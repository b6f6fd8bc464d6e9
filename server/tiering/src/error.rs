//! Why an operation of tiered storage has failed.

use millrace_engine::shard::tiering::TieredLogError;
use millrace_store::StoreError;

/// A failure. Its text has no secrets.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TieringError {
    /// A request to the store has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A call about a local log has failed.
    #[error(transparent)]
    Log(#[from] TieredLogError),
    /// `__remote_log_metadata` cannot be read or written now. A write may still take effect.
    #[error("__remote_log_metadata is not available: {0}")]
    Catalog(String),
    /// Another broker has started to delete the segment, or its record was lost.
    #[error("the remote segment was deleted meanwhile")]
    SegmentDeleted,
    /// Stored bytes are missing or wrong.
    #[error("{0}")]
    Corrupt(String),
    /// This cluster may not write to the store.
    #[error("{0}")]
    NotOwner(String),
    /// This cluster may not write to the store until the objects are there, or an operator has taken it over.
    #[error("{0}")]
    NotAdmitted(String),
    /// A log, a controller or a thread cannot do its part now.
    #[error("{0}")]
    Unavailable(String),
}
