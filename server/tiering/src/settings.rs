//! The settings of tiered storage on one broker, except those of the store.

use millrace_metadata::controller::internal_topics::InternalTopicConfig;

/// The settings at some time. Those marked as dynamic change while the broker runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TieringSettings {
    /// The part of `millrace.memory.bytes` for the catalog, uploads and reads together.
    pub memory_bytes: u64,
    /// `remote.log.manager.task.interval.ms`: the time between two rounds of uploads and deletions.
    pub task_interval_ms: u64,
    /// `remote.log.manager.copier.thread.pool.size`: concurrent uploads, if memory allows. Dynamic.
    pub uploads_max: usize,
    /// `remote.log.manager.expiration.thread.pool.size`: concurrent deletions. Dynamic.
    pub deletions_max: usize,
    /// `remote.log.reader.threads`: concurrent downloads, if memory allows. Dynamic.
    pub downloads_max: usize,
    /// `remote.log.manager.copy.max.bytes.per.second`; `None` without a limit. Dynamic.
    pub upload_bytes_per_second: Option<u64>,
    /// `remote.log.manager.fetch.max.bytes.per.second`; `None` without a limit. Dynamic.
    pub read_bytes_per_second: Option<u64>,
    /// `remote.fetch.max.wait.ms`. Dynamic.
    pub fetch_wait_ms: u64,
    /// `remote.list.offsets.request.timeout.ms`. Dynamic.
    pub list_offsets_timeout_ms: u64,
    /// `follower.fetch.last.tiered.offset.enable`. Dynamic.
    pub follower_skips_uploaded: bool,
    /// `millrace.tiering.checkpoint.interval.ms`: how often metadata and group offsets are saved.
    pub checkpoint_interval_ms: u64,
    /// `rlmm.config.remote.log.metadata.topic.*`. A single node has one replica.
    pub metadata_topic: InternalTopicConfig,
}

impl TieringSettings {
    /// The memory for the list of remote segments.
    #[must_use]
    pub const fn catalog_bytes(&self) -> u64 {
        self.memory_bytes / 4
    }

    /// The memory for segments on their way to the store.
    #[must_use]
    pub const fn upload_bytes(&self) -> u64 {
        self.memory_bytes / 4
    }

    /// The memory for downloaded records, manifests and indexes.
    #[must_use]
    pub const fn read_bytes(&self) -> u64 {
        self.memory_bytes / 2
    }
}

/// The defaults of a single node.
impl Default for TieringSettings {
    fn default() -> Self {
        Self {
            memory_bytes: 128 << 20,
            task_interval_ms: 30_000,
            uploads_max: 10,
            deletions_max: 10,
            downloads_max: 10,
            upload_bytes_per_second: None,
            read_bytes_per_second: None,
            fetch_wait_ms: 500,
            list_offsets_timeout_ms: 30_000,
            follower_skips_uploaded: false,
            checkpoint_interval_ms: 60_000,
            metadata_topic: InternalTopicConfig {
                partitions: 50,
                replication_factor: 1,
                segment_bytes: 1 << 30,
                min_insync_replicas: 1,
            },
        }
    }
}
