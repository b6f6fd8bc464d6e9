//! Failed, filling and full log directories. One shard detects the problem, and all shards have to react.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use millrace_base::limits::WAL_FILE_BYTES;
use millrace_formats::types::Nanos;

use crate::shard::event::StorageError;
use crate::wakers::Wakers;

/// The state of all log directories, shared by all threads. Directories are named by their index in `log.dirs`.
#[derive(Clone)]
pub struct DiskHealth {
    /// One bit per log directory.
    failed: Arc<AtomicU64>,
    /// How often a write to each log directory has failed because its disk was full.
    full_counts: Arc<[AtomicU64]>,
    /// About how much space each log directory has left.
    free_bytes: Arc<[AtomicU64]>,
    /// See [`DiskHealth::returnable_bytes`].
    returnable_bytes: Arc<[AtomicU64]>,
    /// Whether the broker belongs to a cluster, whose controllers have the metadata log.
    is_in_cluster: Arc<AtomicBool>,
    wakers: Wakers,
}

impl DiskHealth {
    pub(crate) fn new(log_dirs_max: usize, wakers: Wakers) -> Self {
        let full_counts = (0..log_dirs_max).map(|_| AtomicU64::new(0)).collect();
        let free_bytes = (0..log_dirs_max).map(|_| AtomicU64::new(u64::MAX)).collect();
        Self {
            failed: Arc::default(),
            full_counts,
            free_bytes,
            returnable_bytes: (0..log_dirs_max).map(|_| AtomicU64::new(0)).collect(),
            is_in_cluster: Arc::default(),
            wakers,
        }
    }

    /// The broker belongs to a cluster, so it can do without its first log directory.
    pub(crate) fn join_cluster(&self) {
        self.is_in_cluster.store(true, Ordering::SeqCst);
    }

    /// Takes a log directory offline: its shards acknowledge nothing from now on. If it has the metadata log, no shard does.
    pub fn mark_failed(&self, log_dir: usize) {
        self.failed.fetch_or(bit(log_dir), Ordering::SeqCst);
        self.wakers.wake_all();
    }

    /// Whether a log directory has failed.
    #[must_use]
    pub fn has_failed(&self, log_dir: usize) -> bool {
        self.failed.load(Ordering::SeqCst) & bit(log_dir) != 0
    }

    /// The space of a log directory that write-ahead logs and preallocation give up as records fill the disk. It is up to 5 s old. Bytes.
    #[must_use]
    pub fn returnable_bytes(&self, log_dir: usize) -> u64 {
        self.returnable_bytes.get(log_dir).map_or(0, |bytes| bytes.load(Ordering::Relaxed))
    }

    /// How many writes have failed because a disk was full.
    #[must_use]
    pub fn full_count(&self) -> u64 {
        self.full_counts.iter().map(|count| count.load(Ordering::SeqCst)).sum()
    }

    /// Whether the log directory with the metadata log of a single node has failed, which is the first one.
    #[must_use]
    pub fn has_lost_metadata(&self) -> bool {
        self.has_failed(0) && !self.is_in_cluster.load(Ordering::SeqCst)
    }

    /// Tells all shards that the disk of a log directory is full, so that they free what space they can.
    fn mark_full(&self, log_dir: usize) {
        if let Some(count) = self.full_counts.get(log_dir) {
            count.fetch_add(1, Ordering::SeqCst);
        }
        self.set_free_bytes(log_dir, 0);
        self.wakers.wake_all();
    }

    /// Tells the shards how much space a log directory has left, unless that is within a quarter of what they know.
    pub(crate) fn set_free_bytes(&self, log_dir: usize, bytes: u64) {
        let Some(shared) = self.free_bytes.get(log_dir) else { return };
        let bytes = if bytes < WAL_FILE_BYTES.get() { 0 } else { bytes };
        let known = shared.load(Ordering::Relaxed);
        if known.abs_diff(bytes) > known / 4 {
            shared.store(bytes, Ordering::SeqCst);
            self.wakers.wake_all();
        }
    }
}

/// A shard that writes measures the free space this often, and whenever it has taken this part of it.
const MEASURE_INTERVAL_MS: u64 = 1_000;
const MEASURE_DIVISOR: u64 = 256;

/// The configuration allows no more.
const LOG_DIRS_MAX: usize = 64;

const fn bit(log_dir: usize) -> u64 {
    1 << (log_dir % LOG_DIRS_MAX)
}

/// What one shard already knows about the log directories, so that it reacts to each change once.
pub(crate) struct DiskMonitor {
    health: DiskHealth,
    /// The log directory of this shard.
    log_dir: usize,
    /// Whether this shard is offline.
    is_offline: bool,
    full_counts: (u64, u64),
    failed: u64,
    free_bytes: u64,
    next_measurement: Nanos,
    /// What the shard has allocated since its last measurement. Bytes.
    taken_bytes: u64,
    /// Its part of [`DiskHealth::returnable_bytes`].
    returnable_bytes: u64,
}

impl DiskMonitor {
    pub(crate) fn new(health: DiskHealth, log_dir: usize) -> Self {
        Self {
            health,
            log_dir,
            is_offline: false,
            full_counts: (0, 0),
            failed: 0,
            free_bytes: u64::MAX,
            next_measurement: Nanos::default(),
            taken_bytes: 0,
            returnable_bytes: 0,
        }
    }

    /// This shard has found its log directory broken.
    pub(crate) fn report_failure(&mut self) {
        if !std::mem::replace(&mut self.is_offline, true) {
            self.health.mark_failed(self.log_dir);
        }
    }

    /// This shard has found its log directory full.
    pub(crate) fn report_full(&self) {
        self.health.mark_full(self.log_dir);
    }

    pub(crate) fn report_returnable(&mut self, bytes: u64) {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.returnable_bytes, bytes));
        if let Some(total) = self.health.returnable_bytes.get(self.log_dir) {
            total.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// Returns an error, once, if another shard has reported a failure that takes this shard offline too.
    pub(crate) fn take_remote_failure(&mut self) -> Option<StorageError> {
        let has_failed = self.health.has_failed(self.log_dir) || self.health.has_lost_metadata();
        let is_new = has_failed && !std::mem::replace(&mut self.is_offline, true);
        is_new.then(|| StorageError {
            action: "use",
            path: "the log directory".to_owned(),
            reason: "it failed on another shard".to_owned(),
            is_full: false,
            is_corruption: false,
            is_read_error: false,
        })
    }

    /// Whether a shard has found a disk full since the last call, and if so, whether it was this shard's.
    pub(crate) fn take_full(&mut self) -> Option<bool> {
        let own = self.health.full_counts.get(self.log_dir);
        let own = own.map_or(0, |count| count.load(Ordering::SeqCst));
        let counts = (own, self.health.full_count());
        let (own_before, all_before) = std::mem::replace(&mut self.full_counts, counts);
        (counts.1 != all_before).then_some(own != own_before)
    }

    /// Notes that the shard allocates space. Returns its log directory if the free space should be measured afterwards.
    pub(crate) fn note_allocation(&mut self, now: Nanos, bytes: u64) -> Option<usize> {
        self.taken_bytes = self.taken_bytes.saturating_add(bytes);
        // A full disk cannot get fuller. Under a quota it seems to have space, and each such result causes a pass over all partitions.
        let has_taken_much =
            self.free_bytes > 0 && self.taken_bytes >= self.free_bytes / MEASURE_DIVISOR;
        if now < self.next_measurement && !has_taken_much {
            return None;
        }
        (self.next_measurement, self.taken_bytes) = (now.plus_ms(MEASURE_INTERVAL_MS), 0);
        Some(self.log_dir)
    }

    /// Returns the free space of the shard's log directory if it has changed since the last call.
    pub(crate) fn take_free_bytes(&mut self) -> Option<u64> {
        let bytes = self.health.free_bytes.get(self.log_dir)?.load(Ordering::SeqCst);
        (std::mem::replace(&mut self.free_bytes, bytes) != bytes).then_some(bytes)
    }

    /// Returns all failed log directories if there are more of them than at the last call.
    pub(crate) fn take_newly_failed(&mut self) -> Option<Vec<usize>> {
        let failed = self.health.failed.load(Ordering::SeqCst);
        let is_new = std::mem::replace(&mut self.failed, failed) != failed;
        is_new.then(|| (0..LOG_DIRS_MAX).filter(|log_dir| failed & bit(*log_dir) != 0).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_reacts_to_each_change_once() {
        let health = DiskHealth::new(3, Wakers::new(Vec::new()));
        let mut monitors = [1, 1, 2].map(|log_dir| DiskMonitor::new(health.clone(), log_dir));
        monitors[0].report_full();
        assert_eq!(
            monitors.each_mut().map(DiskMonitor::take_full),
            [Some(true), Some(true), Some(false)]
        );
        assert_eq!(monitors.each_mut().map(DiskMonitor::take_full), [None; 3]);
        monitors[0].report_failure();
        let remote = |monitor: &mut DiskMonitor| monitor.take_remote_failure().is_some();
        assert_eq!(monitors.each_mut().map(remote), [false, true, false]);
        assert_eq!(monitors.each_mut().map(remote), [false; 3]);
        assert_eq!(monitors[2].take_newly_failed(), Some(vec![1]));
        assert_eq!(monitors[2].take_newly_failed(), None);
        health.mark_failed(0);
        assert_eq!(
            monitors.each_mut().map(remote),
            [false, false, true],
            "the metadata log is in the first"
        );
        health.join_cluster();
        let mut monitor = DiskMonitor::new(health, 2);
        assert!(monitor.take_remote_failure().is_none(), "the controllers have the metadata log");
    }

    #[test]
    fn writes_to_a_full_disk_share_a_measurement() {
        let mut monitor = DiskMonitor::new(DiskHealth::new(1, Wakers::new(Vec::new())), 0);
        monitor.report_full();
        assert_eq!(monitor.take_free_bytes(), Some(0));
        let times = (0..2 * MEASURE_INTERVAL_MS).map(|ms| Nanos::default().plus_ms(ms));
        assert_eq!(times.filter_map(|now| monitor.note_allocation(now, 4096)).count(), 2);
    }
}
