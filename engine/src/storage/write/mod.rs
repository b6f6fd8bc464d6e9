//! Jobs that write: commits to the write-ahead log, segments and their auxiliary files, checkpoint files, deletions.

pub mod checkpoint_files;
pub(super) mod cleaned_segment;
mod cleaner_scan;
pub(crate) mod commit;
pub(crate) mod compact;
pub(crate) mod copy_log;
pub(crate) mod data_progress;
pub(crate) mod delete;
pub(crate) mod erase_wal;
pub(crate) mod flush;
mod gradual_removal;
pub(crate) mod metadata_snapshot;
pub(crate) mod quarantine;
pub(crate) mod replace_segments;
mod reserve;
pub(crate) mod seal;
pub(crate) mod segment_write;
pub(crate) mod shared_flush;
mod spill_file;
mod unshare;
pub mod wal_file;
