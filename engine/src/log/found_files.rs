//! What a start has read of a partition's directory, so that opening it need not read that again.

use std::path::PathBuf;

use super::partition_metadata::PartitionMetadata;

/// A directory with segments that belongs to the expected topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundFiles {
    /// The directory.
    pub dir: PathBuf,
    /// Its `partition.metadata`.
    pub metadata: PartitionMetadata,
    /// The names of its files, separated by slashes.
    pub names: String,
}
