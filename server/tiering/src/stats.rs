//! What tiered storage has done on one broker, for metrics, `health` and the console.

use std::collections::BTreeMap;

use millrace_formats::types::{Offset, TopicPartition};

/// `health` warns when the list of remote segments takes this part of its memory.
const CATALOG_WARNING_PERCENT: u64 = 75;
/// The threshold of the alert `MillraceUploadsBehind`, for each topic.
const PENDING_BYTES_MAX: u64 = 10_000_000_000;

/// Counters since the start of the process, and the current state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TieringStats {
    /// Segments that were uploaded.
    pub uploads: Transfers,
    /// Requests to the store for records, manifests and indexes.
    pub downloads: Transfers,
    /// Remote segments that were deleted.
    pub deletions: Transfers,
    /// Checkpoints that were written for a restore.
    pub checkpoints: Transfers,
    /// Reads of a partition that were served from remote segments.
    pub reads: Transfers,
    /// Reads that found an object missing, truncated or corrupt.
    pub corrupt_reads: u64,
    /// Followers that started again behind the remote segments.
    pub rebuilds: u64,
    /// The memory that downloads occupy.
    pub cache_bytes: u64,
    /// The remote segments that this broker knows.
    pub catalog_segments: u64,
    /// The part of its share of the memory that their list takes.
    pub catalog_memory_percent: u64,
    /// Objects that a restore needs, and that the bucket lacked at the last audit.
    pub missing_objects: MissingObjects,
    /// Whether this broker has read `__remote_log_metadata`.
    pub is_catalog_loaded: bool,
    /// Why this broker cannot write to the store, such as an outage or another owner. It has no secrets.
    pub store_problem: Option<String>,
    /// The key of an object that the store has refused to return, and the error. Each round asks for it again.
    pub failed_download: Option<(String, String)>,
    /// The partitions whose objects the store has refused to delete, each with the error.
    pub failed_deletions: BTreeMap<TopicPartition, String>,
    /// The last error, if several checkpoints in a row have failed.
    pub checkpoint_error: Option<String>,
    /// The tiered partitions that this broker leads, as of the last round of uploads.
    pub partitions: BTreeMap<TopicPartition, PartitionStats>,
}

impl TieringStats {
    /// The partitions whose last upload failed.
    #[must_use]
    pub fn failing_partitions(&self) -> usize {
        self.partitions.values().filter(|partition| partition.is_failing).count()
    }

    /// The most urgent thing that an operator has to look into.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.store_problem.clone().or_else(|| {
            match (self.failing_partitions(), self.corrupt_reads) {
                _ if !self.is_catalog_loaded => {
                    Some("__remote_log_metadata has not been read yet".into())
                }
                (0, 0) => self
                    .missing_objects
                    .problem()
                    .or_else(|| self.request_problem())
                    .or_else(|| self.memory_problem())
                    .or_else(|| self.backlog_problem()),
                (0, reads) => Some(format!(
                    "objects were missing or corrupt (reads since the start: {reads})"
                )),
                (partitions, _) => Some(format!("uploads fail (partitions: {partitions})")),
            }
        })
    }

    fn request_problem(&self) -> Option<String> {
        let download = self.failed_download.as_ref().map(|(_, error)| error);
        let errors = [
            ("remote records cannot be read", download),
            ("expired objects cannot be deleted", self.failed_deletions.values().next()),
            ("checkpoints cannot be written", self.checkpoint_error.as_ref()),
        ];
        errors.into_iter().find_map(|(what, error)| Some(format!("{what}: {}", error?)))
    }

    fn backlog_problem(&self) -> Option<String> {
        let mut topics = BTreeMap::<_, u64>::new();
        for (id, partition) in &self.partitions {
            let bytes = topics.entry(id.topic_id).or_default();
            *bytes = bytes.saturating_add(partition.pending_bytes);
        }
        let bytes = topics.into_values().max().filter(|it| *it > PENDING_BYTES_MAX)?;
        Some(format!("uploads are behind ({} GB of one topic wait)", bytes / 1_000_000_000))
    }

    fn memory_problem(&self) -> Option<String> {
        let (segments, percent) = (self.catalog_segments, self.catalog_memory_percent);
        (percent >= CATALOG_WARNING_PERCENT).then(|| format!(
            "the list of {segments} remote segments takes {percent}% of its memory, and uploads stop at 400% \
             (raise millrace.memory.bytes or millrace.tiering.roll.ms)"
        ))
    }
}

/// Objects that have disappeared from the bucket, and that the broker cannot write again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingObjects {
    /// Their number.
    pub count: u64,
    /// One of them, as messages name it.
    pub example: String,
}

impl MissingObjects {
    pub(crate) fn problem(&self) -> Option<String> {
        let Self { count, example } = self;
        (*count > 0).then(|| format!(
            "objects have disappeared from the bucket ({count}, such as {example}): exempt the prefix from lifecycle rules, \
             and put them back from earlier versions"
        ))
    }
}

/// The results of one kind of operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transfers {
    /// Operations that succeeded.
    pub count: u64,
    /// Their size.
    pub bytes: u64,
    /// Operations that failed.
    pub errors: u64,
}

impl Transfers {
    /// Counts an operation that succeeded.
    pub const fn add(&mut self, bytes: u64) {
        self.count += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}

/// The remote tier of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionStats {
    /// The first offset on the local disk.
    pub local_start: Offset,
    /// Segments whose upload has finished.
    pub remote_segments: u64,
    /// Their size before the compression of the store.
    pub remote_bytes: u64,
    /// Closed segments that are due for upload.
    pub pending_segments: u64,
    /// Their size.
    pub pending_bytes: u64,
    /// Whether the last attempt to upload a segment failed.
    pub is_failing: bool,
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::TopicId;

    use super::*;

    #[test]
    fn backlog_of_a_topic_is_a_problem() {
        let mut stats = TieringStats { is_catalog_loaded: true, ..TieringStats::default() };
        let behind = PartitionStats { pending_bytes: 6_000_000_000, ..PartitionStats::default() };
        for partition in 0..2 {
            assert_eq!(stats.problem(), None);
            stats
                .partitions
                .insert(TopicPartition { topic_id: TopicId::default(), partition }, behind);
        }
        assert_eq!(stats.problem().unwrap(), "uploads are behind (12 GB of one topic wait)");
    }
}
