//! Keeps free memory backed by the host of a virtual machine.
//!
//! If a virtual machine reports free pages to its host, the first access to a page is slow, because the host has to
//! allocate it again. A broker that writes to the page cache pays for this on every new page, which distorts
//! comparisons. The memory warmer allocates and touches nearly all free memory, and releases it gradually as the page
//! cache grows.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::clock::sleep;
use crate::sys;

#[derive(Debug, thiserror::Error)]
pub enum MemoryWarmerError {
    #[error("/proc/meminfo does not contain MemFree")]
    NoMeminfo,
}

/// Large enough that the allocator maps and unmaps each chunk separately.
const CHUNK_BYTES: usize = 64 << 20;
/// More free memory than this, such as the pages of deleted topics, is allocated again before the host takes it back.
const SURPLUS_BYTES_MAX: u64 = 4 * CHUNK_BYTES as u64;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub struct MemoryWarmer {
    pub duration: Duration,
    pub free_bytes_min: u64,
    /// Never holds more than this.
    pub held_bytes_max: u64,
}

impl MemoryWarmer {
    /// Logs a line that starts with `ready` when the memory is warm, and runs until `duration` is over or all memory
    /// has been released.
    #[expect(clippy::disallowed_methods, reason = "a bound on the run time, not a measurement")]
    pub fn run(&self, log: impl Fn(&str)) -> Result<(), MemoryWarmerError> {
        let deadline = Instant::now() + self.duration;
        let is_over = || Instant::now() >= deadline || sys::is_interrupted();
        let mut chunks: VecDeque<Vec<u8>> = VecDeque::new();
        let is_below_max = |held: usize| {
            held as u64 * (CHUNK_BYTES as u64)
                < self.held_bytes_max.saturating_sub(CHUNK_BYTES as u64)
        };
        while free_memory_bytes()? > self.free_bytes_min + CHUNK_BYTES as u64
            && is_below_max(chunks.len())
            && !is_over()
        {
            chunks.push_back(vec![1; CHUNK_BYTES]);
        }
        log(&format!("ready: holding {} MiB", chunks.len() * (CHUNK_BYTES >> 20)));
        while !is_over() && !chunks.is_empty() {
            let free_bytes = free_memory_bytes()?;
            if free_bytes < self.free_bytes_min {
                chunks.pop_front();
            } else if free_bytes > self.free_bytes_min + SURPLUS_BYTES_MAX
                && is_below_max(chunks.len())
            {
                chunks.push_back(vec![1; CHUNK_BYTES]);
            } else {
                sleep(POLL_INTERVAL);
            }
        }
        log(&format!("finished: {} MiB were not needed", chunks.len() * (CHUNK_BYTES >> 20)));
        Ok(())
    }
}

fn free_memory_bytes() -> Result<u64, MemoryWarmerError> {
    std::fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| {
            let line = text.lines().find_map(|line| line.strip_prefix("MemFree:"))?;
            line.split_ascii_whitespace().next()?.parse::<u64>().ok()
        })
        .map(|kib| kib * 1024)
        .ok_or(MemoryWarmerError::NoMeminfo)
}
