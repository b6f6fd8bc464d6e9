//! The memory for large decompressed batches, which all shards of a broker share.
//!
//! The decompressed size of a batch is not known beforehand, so jobs try the [`millrace_base::limits::DECOMPRESSION_STEPS`] in turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_base::limits::DECOMPRESSED_BYTES_MAX;
use millrace_io::Env;

/// How often a task that waits checks whether its memory is free, in milliseconds.
const POLL_MS: u64 = 2;

/// Grants up to [`DECOMPRESSED_BYTES_MAX`] at a time, in the order of the requests. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct DecompressionBudget {
    /// Bytes since the start.
    requested: Arc<AtomicU64>,
    /// Bytes since the start.
    returned: Arc<AtomicU64>,
}

/// Returns its memory when it is dropped.
#[derive(Debug)]
pub struct DecompressionGrant {
    returned: Arc<AtomicU64>,
    bytes: u64,
}

impl DecompressionBudget {
    /// Waits until so many bytes are free. Dropping the future admits other tasks too early, so jobs do not give up waiting.
    pub async fn grant(&self, env: &Env, bytes: u64) -> DecompressionGrant {
        let bytes = bytes.min(DECOMPRESSED_BYTES_MAX);
        let end = self.requested.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let grant = DecompressionGrant { returned: Arc::clone(&self.returned), bytes };
        while end > self.returned.load(Ordering::Relaxed) + DECOMPRESSED_BYTES_MAX {
            env.sleep_until(env.now().plus_ms(POLL_MS)).await;
        }
        grant
    }
}

impl Drop for DecompressionGrant {
    fn drop(&mut self) {
        self.returned.fetch_add(self.bytes, Ordering::Relaxed);
    }
}
