//! Work in the background: checkpoints, retention, compaction, scrubbing, moves between log directories, and shutdown.

pub(super) mod background;
pub mod checkpoint;
pub mod cleaner;
pub mod housekeeping;
pub mod log_dir_moves;
pub mod scrub;
mod shutdown;
