//! Keeps a disk whose reads hang from taking the memory that the consumers of other disks need.
//!
//! A read that is overdue returns its reservation. No further read of that log directory starts until it has ended, so each directory
//! exceeds the budget by its size at most. Followers have a budget for each directory instead.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use millrace_engine::io::Env;
use millrace_engine::shard::call::Reader;

use super::shards::Source;
use super::{FetchReader, ReadResults};
use crate::memory_budget::Reservation;

const OVERDUE_MS: u64 = 1_000;
/// How often a fetch looks whether the overdue reads have ended.
const POLL_MS: u64 = 100;

/// Counts as an overdue read until it is dropped.
struct OverdueRead<'a>(&'a AtomicUsize);

impl Drop for OverdueRead<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl<E: Env> FetchReader<'_, E> {
    /// The log directories that a consumer may read from, if the broker has several.
    pub(super) fn watched_disks(&self, sources: &[Source<'_>]) -> BTreeSet<usize> {
        let log_dirs = self.client.log_dirs();
        if log_dirs.count() == 1 || matches!(self.bounds.reader, Reader::Follower(_)) {
            return BTreeSet::new();
        }
        sources
            .iter()
            .filter_map(Source::disk_reader)
            .map(|it| log_dirs.index_for_shard(it))
            .collect()
    }

    /// Reserves `bytes` at a time when none of the disks has an overdue read.
    pub(super) async fn reserve(
        &self,
        disks: &BTreeSet<usize>,
        memory: &mut Reservation,
        bytes: usize,
    ) {
        let (env, overdue) = (self.client.env(), &self.client.signals().overdue_reads);
        let is_stalled = || disks.iter().any(|disk| overdue[*disk].load(Relaxed) > 0);
        loop {
            while is_stalled() {
                memory.clear();
                env.sleep_until(env.now().plus_ms(POLL_MS)).await;
            }
            memory.renew(bytes).await;
            if !is_stalled() {
                return;
            }
        }
    }

    /// Runs beside a read, and never ends.
    pub(super) async fn watch_read(&self, memory: &mut Reservation) -> ReadResults {
        let (env, mut overdue) = (self.client.env(), None);
        loop {
            env.sleep_until(env.now().plus_ms(OVERDUE_MS)).await;
            let disk = self.client.log_dirs().index_for_shard(self.awaited_shard.get());
            let count = &self.client.signals().overdue_reads[disk];
            count.fetch_add(1, Relaxed);
            overdue.replace(OverdueRead(count));
            memory.clear();
        }
    }
}
