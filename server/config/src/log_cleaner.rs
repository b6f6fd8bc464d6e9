//! The settings of the log cleaner.

use millrace_metadata::broker_config::{CleanerLimits, CleanerSettings};

use super::Problem;
use super::settings::Settings;

const BUFFER: &str = "log.cleaner.dedupe.buffer.size";

/// The memory that Kafka requires for each cleaner thread. Bytes.
const BUFFER_BYTES_MIN: i64 = 1024 * 1024;

/// Converts the settings.
pub(super) fn cleaner_settings(s: &Settings) -> CleanerSettings {
    let rate = s.double("log.cleaner.io.max.bytes.per.second");
    CleanerSettings {
        is_enabled: s.boolean("log.cleaner.enable"),
        backoff_ms: s.count("log.cleaner.backoff.ms"),
        limits: CleanerLimits {
            dedupe_buffer_bytes: usize::try_from(s.count(BUFFER)).unwrap_or(usize::MAX),
            load_factor: s.double("log.cleaner.io.buffer.load.factor"),
            // Kafka's default, the largest number, means that there is no limit.
            io_bytes_per_second: (rate < u64::MAX as f64).then_some(rate.max(1.0) as u64),
        },
    }
}

/// Rejects a deduplication buffer that Kafka considers too small.
pub(super) fn check(s: &Settings, problems: &mut Vec<Problem>) {
    let threads = s.integer("log.cleaner.threads").max(1);
    if s.integer(BUFFER) / threads <= BUFFER_BYTES_MIN {
        let message = "it must be more than 1048576 for each of log.cleaner.threads";
        problems.push(Problem::new(BUFFER, s.display_text(BUFFER), message));
    }
}
