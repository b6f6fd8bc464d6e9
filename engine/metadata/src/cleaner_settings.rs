//! Settings of the log cleaner.

use millrace_base::limits::CLEANER_MEMORY_DIVISOR;
use millrace_formats::types::ShardId;

/// More cleanings run at once only if each gets this much memory for keys. A log with more keys needs a temporary file. Bytes.
const PARALLEL_MAP_BYTES_MIN: usize = 32 << 20;

/// Settings of the log cleaner.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanerSettings {
    /// `log.cleaner.enable`.
    pub is_enabled: bool,
    /// `log.cleaner.backoff.ms`: how long to wait if there was nothing to clean.
    pub backoff_ms: u64,
    /// Limits for all shards together.
    pub limits: CleanerLimits,
}

impl Default for CleanerSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        let limits = CleanerLimits {
            dedupe_buffer_bytes: 128 << 20,
            load_factor: 0.9,
            io_bytes_per_second: None,
        };
        Self { is_enabled: true, backoff_ms: 15_000, limits }
    }
}

/// How many cleanings run at once, and what each may use.
#[derive(Debug, Clone, Copy)]
pub struct CleaningLimits {
    /// Cleanings at a time in one log directory.
    pub per_log_dir: usize,
    /// Cleanings at a time in all log directories.
    pub in_broker: usize,
    /// The cleanings that are running share its rate.
    pub each: CleanerLimits,
}

impl CleanerLimits {
    /// Divides the limits of a broker whose shards each have this much memory for recent records.
    pub fn divide(self, shards: ShardId, log_dirs: usize, memory_bytes: usize) -> CleaningLimits {
        let shards = usize::from(shards.max(1));
        let available = (memory_bytes / CLEANER_MEMORY_DIVISOR).saturating_mul(shards);
        let bytes = self.dedupe_buffer_bytes.min(available);
        let per_log_dir = (bytes / PARALLEL_MAP_BYTES_MIN / log_dirs).max(1);
        let in_broker = shards.min(per_log_dir * log_dirs);
        let each = Self { dedupe_buffer_bytes: bytes / in_broker, ..self };
        CleaningLimits { per_log_dir, in_broker, each }
    }
}

/// Limits of the log cleaner.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanerLimits {
    /// `log.cleaner.dedupe.buffer.size`: memory for the offset map or for sorting keys, in bytes. A small log uses less.
    pub dedupe_buffer_bytes: usize,
    /// `log.cleaner.io.buffer.load.factor`: how full the offset map may become.
    pub load_factor: f64,
    /// `log.cleaner.io.max.bytes.per.second`, for reads and writes together.
    pub io_bytes_per_second: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_shards_do_not_shrink_the_offset_map() {
        let divide = |shards, log_dirs, memory_mib: usize| {
            let it = CleanerSettings::default().limits.divide(shards, log_dirs, memory_mib << 20);
            (it.in_broker, it.each.dedupe_buffer_bytes >> 20)
        };
        assert_eq!(divide(1, 1, 1024), (1, 128));
        for shards in [7, 31, 127] {
            assert_eq!([1, 2].map(|log_dirs| divide(shards, log_dirs, 1024)), [(4, 32); 2]);
        }
        assert_eq!(divide(31, 8, 1024), (8, 16));
        assert_eq!(divide(31, 1, 4), (1, 31));
    }
}
