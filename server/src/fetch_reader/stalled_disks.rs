//! Keeps a disk whose reads hang from taking the memory that the consumers of other disks need.
//!
//! A read that is overdue returns its reservation. No further read of that log directory starts until it has ended, so each directory
//! exceeds the budget by its size at most. Followers have a budget for each directory instead.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::Reader;
use millrace_formats::types::ShardId;

use super::shards::Source;
use super::{FetchReader, ReadLists};
use crate::memory_budget::Reservation;

const OVERDUE_MS: u64 = 1_000;
/// How often a fetch looks whether the overdue reads have ended.
const POLL_MS: u64 = 100;

/// Counts as an overdue read until it is dropped.
pub(crate) struct OverdueRead<'a>(&'a AtomicUsize);

impl Drop for OverdueRead<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

fn overdue_reads(client: &ShardClient, shard: ShardId) -> &AtomicUsize {
    &client.signals().overdue_reads[client.log_dirs().index_for_shard(shard)]
}

/// Whether the log directory of a shard has an overdue read.
pub(crate) fn is_stalled(client: &ShardClient, shard: ShardId) -> bool {
    overdue_reads(client, shard).load(Relaxed) > 0 && !client.is_stopping()
}

/// Runs beside a read that waits for `awaited_shard`, and never ends.
pub(crate) async fn watch_read<'a, T>(
    client: &'a ShardClient,
    awaited_shard: impl Fn() -> ShardId,
    memory: &mut Reservation,
    overdue: &mut Option<OverdueRead<'a>>,
) -> T {
    let env = client.env();
    loop {
        env.sleep_until(env.now().plus_ms(OVERDUE_MS)).await;
        let count = overdue_reads(client, awaited_shard());
        count.fetch_add(1, Relaxed);
        *overdue = Some(OverdueRead(count));
        memory.clear();
    }
}

impl FetchReader<'_> {
    /// Whether a consumer may read from one of several disks.
    pub(super) fn is_watched(&self, sources: &[Source]) -> bool {
        self.client.log_dir_count() > 1
            && matches!(self.bounds.reader, Reader::Consumer { .. })
            && sources.iter().any(|it| it.disk_reader(true).is_some())
    }

    fn is_stalled(&self, sources: &[Source], counts_unknown: bool) -> bool {
        let mut shards = sources.iter().filter_map(|it| it.disk_reader(counts_unknown));
        shards.any(|it| is_stalled(self.client, it))
    }

    /// Waits without its memory while the fetch needs a disk that has an overdue read.
    pub(super) async fn await_disks(&self, sources: &[Source], memory: &mut Reservation) {
        let (env, bytes) = (self.client.env(), memory.bytes());
        let mut is_stalled = self.is_stalled(sources, true);
        while is_stalled {
            memory.clear();
            // A partition that has no view afterwards fails without the disk.
            let mut lists = ReadLists::default();
            self.look(&mut lists);
            self.read_offsets(&mut lists).await;
            self.look(&mut lists);
            if self.is_stalled(&lists.sources, false) {
                env.sleep_until(env.now().plus_ms(POLL_MS)).await;
            } else {
                memory.renew(bytes).await;
                self.look(&mut lists);
                is_stalled = self.is_stalled(&lists.sources, false);
            }
        }
    }
}
