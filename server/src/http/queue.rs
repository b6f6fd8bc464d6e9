//! Requests from the admin port to the shards. Each shard replies with a copy of its statistics.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_queue::ArrayQueue;
use millrace_coordinators::group::stats::GroupStats;
use millrace_engine::boot::InventoryGuard;
use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::inventory::{
    CountMarkers, EstimateTimestamps, ListGroups, ListPartitions, PartitionStats,
};
use millrace_engine::shard::stats::ShardStats;
use millrace_formats::types::{Nanos, Offset, ShardId, TimestampMs, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_tiering::stats::TieringStats;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::RunningBroker;
use super::group_counts::GroupCounts;
use super::share_metrics::ShareInventory;
use crate::api::memory_use::ShardMemory;
use crate::api::{Broker, mirrors};
use crate::limits::{ADMIN_QUEUE_MAX, ADMIN_SHARD_TIMEOUT_MS};
use crate::metrics::KeyedCounters;
use crate::metrics::sockets::SocketCounts;
use crate::protocol::messages::millrace_mirror::MirrorReport;
use crate::stages::phases::RequestPhases;
use crate::stages::{FetchHistograms, ProduceHistograms, SlowProduce};

#[derive(Debug)]
enum AdminRequest {
    Report {
        content: ReportContent,
        reply: oneshot::Sender<ShardReport>,
    },
    /// The number of records is not limited.
    DescribeUnread {
        records: Vec<UnreadOffsets>,
        reply: oneshot::Sender<Vec<UnreadRecords>>,
    },
    Image {
        reply: oneshot::Sender<Arc<MetadataImage>>,
    },
}

/// The offsets of a partition that a group has not read.
pub type UnreadOffsets = (TopicPartition, Range<Offset>);

/// What a shard knows about [`UnreadOffsets`].
#[derive(Debug, Clone, Copy)]
pub struct UnreadRecords {
    /// An estimate of when the first record was written.
    pub timestamp: Option<TimestampMs>,
    /// How many of the offsets are transaction markers.
    pub markers: usize,
}

/// What to include in a report besides the counters and histograms.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReportContent {
    /// Partitions, groups and counters with a key. Groups are only counted after this many committed offsets or groups.
    Inventory { groups_max: usize },
    /// The slowest requests since this time.
    SlowestSince(Nanos),
}

/// The statistics of one shard.
#[derive(Debug, Default)]
pub struct ShardReport {
    /// The shard.
    pub shard: ShardId,
    /// The time of the report.
    pub now: Nanos,
    /// Latency of Produce requests by stage.
    pub histograms: ProduceHistograms,
    /// The slowest Produce requests.
    pub slowest: Vec<SlowProduce>,
    /// Latency of Fetch requests by stage.
    pub fetch: FetchHistograms,
    /// The times of all requests in Kafka's phases.
    pub phases: RequestPhases,
    /// Its connections.
    pub sockets: SocketCounts,
    /// The fetch sessions of all shards, their partitions, and the evictions.
    pub fetch_sessions: [usize; 3],
    /// The metadata that it has applied.
    pub image: Arc<MetadataImage>,
    /// Counters of the engine.
    pub stats: ShardStats,
    /// Its memory by use.
    pub memory: ShardMemory,
    /// `millrace.retention.suspended`.
    pub is_retention_suspended: bool,
    /// Empty unless requested.
    pub inventory: Inventory,
    /// Of the whole broker, with the inventory of the first shard.
    pub mirrors: Vec<MirrorReport>,
}

/// The partitions and groups of a shard, and counters with a key. Long lists are in slices.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The time of the report since the Unix epoch.
    pub wall_ms: TimestampMs,
    /// All partitions.
    pub partitions: Vec<Vec<PartitionStats>>,
    /// Groups with their committed offsets.
    pub groups: Vec<Vec<GroupStats>>,
    /// Whether there are more groups.
    pub has_more_groups: bool,
    /// All groups, also those that are not listed.
    pub group_counts: GroupCounts,
    /// The share partitions that the shard stores or leads.
    pub shares: ShareInventory,
    /// Errors and sent records.
    pub counters: KeyedCounters,
    /// Of the whole broker, on the shard that hosts tiered storage.
    pub tiering: Option<TieringStats>,
}

/// A shard does not respond, because it is shutting down or stuck.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("shard {0} does not respond")]
pub struct ShardUnresponsive(ShardId);

/// Queues of requests, one per shard.
#[derive(Debug)]
pub struct AdminQueue {
    queues: Vec<ArrayQueue<AdminRequest>>,
}

impl AdminQueue {
    /// Creates the queues.
    #[must_use]
    pub fn new(shards: ShardId) -> Self {
        let queues = (0..shards).map(|_| ArrayQueue::new(ADMIN_QUEUE_MAX)).collect();
        Self { queues }
    }

    /// Requests a report from every shard. They are in the order of the shards.
    pub(super) async fn collect_reports(
        &self,
        running: &RunningBroker,
        content: ReportContent,
    ) -> Result<Vec<ShardReport>, ShardUnresponsive> {
        let inventory = running.signals.loads.begin_inventory();
        let moved = async {
            while inventory.must_wait() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_millis(InventoryGuard::WAIT_MS_MAX), moved).await.ok();
        let mut reports = Vec::with_capacity(self.queues.len());
        for group in running.signals.loads.groups_to_wake() {
            let mut replies = Vec::with_capacity(group.len());
            for shard in group {
                let (reply, report) = oneshot::channel();
                self.push(shard, AdminRequest::Report { content, reply })?;
                replies.push((shard, report));
            }
            reports.extend(receive_all(running, replies).await?);
        }
        reports.sort_unstable_by_key(|report| report.shard);
        Ok(reports)
    }

    /// Asks about unread records. Each list belongs to one shard; the results have the same order.
    pub(super) async fn describe_unread(
        &self,
        running: &RunningBroker,
        by_shard: Vec<(ShardId, Vec<UnreadOffsets>)>,
    ) -> Result<Vec<Vec<UnreadRecords>>, ShardUnresponsive> {
        let mut replies = Vec::with_capacity(by_shard.len());
        for (shard, records) in by_shard {
            let (reply, unread) = oneshot::channel();
            self.push(shard, AdminRequest::DescribeUnread { records, reply })?;
            replies.push((shard, unread));
        }
        receive_all(running, replies).await
    }

    /// The metadata that the first shard has applied.
    pub(super) async fn image(
        &self,
        running: &RunningBroker,
    ) -> Result<Arc<MetadataImage>, ShardUnresponsive> {
        let (reply, image) = oneshot::channel();
        self.push(0, AdminRequest::Image { reply })?;
        receive_all(running, vec![(0, image)]).await?.pop().ok_or(ShardUnresponsive(0))
    }

    fn push(&self, shard: ShardId, request: AdminRequest) -> Result<(), ShardUnresponsive> {
        let queue = self.queues.get(usize::from(shard)).ok_or(ShardUnresponsive(shard))?;
        // A full queue means that the shard has not processed earlier requests.
        queue.push(request).map_err(|_full| ShardUnresponsive(shard))
    }

    /// Processes the requests to one shard. Runs on the shard until it stops.
    pub async fn serve(&self, ctx: Rc<Broker>) {
        let Some(queue) = self.queues.get(usize::from(ctx.client.shard())) else { return };
        loop {
            ctx.client.wake_up().wait().await;
            while let Some(request) = queue.pop() {
                // The HTTP client may have disconnected.
                match request {
                    AdminRequest::Report { content, reply } if !reply.is_closed() => {
                        drop(reply.send(report(&ctx, content).await));
                    }
                    AdminRequest::DescribeUnread { records, reply } if !reply.is_closed() => {
                        drop(reply.send(describe_unread(&ctx, records).await));
                    }
                    AdminRequest::Image { reply } => drop(reply.send(ctx.image())),
                    _ => {}
                }
            }
        }
    }
}

/// Wakes the shards and waits for their replies.
async fn receive_all<T>(
    running: &RunningBroker,
    replies: Vec<(ShardId, oneshot::Receiver<T>)>,
) -> Result<Vec<T>, ShardUnresponsive> {
    replies.iter().for_each(|(shard, _)| running.signals.watchdog.wake(*shard));
    let mut received = Vec::with_capacity(replies.len());
    for (shard, reply) in replies {
        match timeout(Duration::from_millis(ADMIN_SHARD_TIMEOUT_MS), reply).await {
            Ok(Ok(reply)) => received.push(reply),
            Ok(Err(_)) | Err(_) => return Err(ShardUnresponsive(shard)),
        }
    }
    Ok(received)
}

async fn report(ctx: &Rc<Broker>, content: ReportContent) -> ShardReport {
    let shard = ctx.client.shard();
    let (inventory, slowest_since) = match content {
        ReportContent::Inventory { groups_max } => (take_inventory(ctx, groups_max).await, None),
        ReportContent::SlowestSince(since) => (Inventory::default(), Some(since)),
    };
    let mirrors = if shard == 0 && slowest_since.is_none() {
        mirrors::report::describe(ctx, "").await
    } else {
        Vec::new()
    };
    let stats = *ctx.client.call(shard, GetStats).await;
    ctx.metrics.publish_calls(ctx.client.stats());
    let stages = ctx.stages.borrow();
    ShardReport {
        shard,
        now: ctx.client.env().now(),
        histograms: stages.produce.clone(),
        fetch: stages.fetch.clone(),
        slowest: slowest_since.map_or_else(Vec::new, |at| stages.slowest.since(at)),
        phases: stages.phases.clone(),
        sockets: ctx.metrics.sockets.counts(),
        fetch_sessions: ctx.fetch_sessions.counts(),
        image: ctx.image(),
        memory: ShardMemory::of(ctx, &stats),
        stats,
        is_retention_suspended: BrokerOverrides::of(&ctx.image().configs, ctx.node_id())
            .suspends_retention(),
        inventory,
        mirrors,
    }
}

/// The partitions of the shard, in slices.
pub async fn list_partitions(ctx: &Broker) -> Vec<Vec<PartitionStats>> {
    let (client, shard) = (&ctx.client, ctx.client.shard());
    let mut partitions = Vec::new();
    let mut after = None;
    loop {
        let slice = client.call(shard, ListPartitions { after }).await;
        partitions.push(slice.items);
        after = slice.next;
        if after.is_none() {
            return partitions;
        }
    }
}

/// Copies the lists in slices, so that the shard can process other events in between.
pub async fn take_inventory(ctx: &Broker, groups_max: usize) -> Inventory {
    let (client, shard) = (&ctx.client, ctx.client.shard());
    let partitions = list_partitions(ctx).await;
    let mut groups: Vec<Vec<GroupStats>> = Vec::new();
    let (mut after, mut group_count, mut offset_count) = (None, 0, 0);
    let (mut group_counts, mut has_more_groups) = (GroupCounts::default(), false);
    loop {
        let slice = client.call(shard, ListGroups { after }).await;
        slice.items.iter().for_each(|group| group_counts.count(group));
        if group_count.max(offset_count) < groups_max {
            group_count += slice.items.len();
            offset_count += slice.items.iter().map(GroupStats::offset_count).sum::<usize>();
            groups.push(slice.items);
        } else {
            has_more_groups |= !slice.items.is_empty();
        }
        after = slice.next;
        if after.is_none() {
            break;
        }
    }
    let shares = ShareInventory::take(ctx, &groups, groups_max).await;
    let image = ctx.image();
    Inventory {
        wall_ms: client.env().wall_ms(),
        partitions,
        groups,
        has_more_groups,
        group_counts,
        shares,
        counters: ctx.metrics.keyed(|topic| image.topics.by_id(topic).is_some()),
        tiering: ctx.tiering.get().map(|tiering| tiering.current_stats()),
    }
}

/// Looks up unread offsets in the partitions of the shard.
pub async fn describe_unread(ctx: &Broker, records: Vec<UnreadOffsets>) -> Vec<UnreadRecords> {
    let mut unread = Vec::with_capacity(records.len());
    for slice in records.chunks(EstimateTimestamps::ITEMS_MAX.get()) {
        let (client, shard) = (&ctx.client, ctx.client.shard());
        let firsts = slice.iter().map(|(partition, offsets)| (*partition, offsets.start));
        let timestamps = client.call(shard, EstimateTimestamps(firsts.collect())).await;
        let markers = client.call(shard, CountMarkers(slice.to_vec())).await;
        let both = timestamps.into_iter().zip(markers);
        unread.extend(both.map(|(timestamp, markers)| UnreadRecords { timestamp, markers }));
    }
    unread
}
