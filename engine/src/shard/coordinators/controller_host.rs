//! Runs the embedded controller on shard 0 and publishes the metadata.
//!
//! The records of a call are appended to the metadata log. Once they are durable, their update goes
//! to every shard, and only then does the caller get its reply: a client that has created a topic
//! can produce to it at once.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use millrace_coordinators::coordinator::to_batch;
use millrace_formats::splitmix::SplitMix64;
use millrace_formats::types::{Offset, TopicPartition, Uuid};
use millrace_metadata::MetadataImage;
use millrace_metadata::controller::{Controller, ControllerCall, ControllerReply};
use millrace_metadata::delta::MetadataUpdate;
use millrace_metadata::shard_assignments::ShardAssignments;
use millrace_metadata::snapshot_schedule::SnapshotSchedule;

use crate::partition::Partition;
use crate::partition::append::Clock;
use crate::shard::call::{LogDirOffline, ReplyTo};
use crate::shard::event::{Effect, Job, MetadataSnapshot, StorageError};
use crate::shard::{PartitionState, PendingAppend, Shard};

/// The only partition of the metadata log.
pub const METADATA_PARTITION: TopicPartition =
    TopicPartition { topic_id: Uuid::METADATA_TOPIC, partition: 0 };

/// A call that the controller has processed, but whose caller has no reply yet.
#[derive(Debug)]
struct PendingCall {
    /// `None` once the caller has been told that the disk is full.
    reply_to: Option<ReplyTo<ControllerCall>>,
    reply: ControllerReply,
    /// The last offset that the reply depends on. It is sent when all shards know the log up to
    /// here.
    offset: Offset,
}

/// The controller with its calls in progress.
pub struct ControllerHost {
    pub(super) controller: Controller,
    pending: VecDeque<PendingCall>,
    /// Updates whose records are not durable yet, in log order.
    uncommitted: VecDeque<MetadataUpdate>,
    /// The offset up to which all shards know the log.
    published: Offset,
    /// Gives topics their ids.
    random: SplitMix64,
    snapshots: SnapshotSchedule,
}

impl std::fmt::Debug for ControllerHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ControllerHost").field("pending", &self.pending).finish_non_exhaustive()
    }
}

impl ControllerHost {
    /// Hosts a controller without calls in progress. `seed` has to be random, as topic ids derive
    /// from it.
    #[must_use]
    pub fn new(controller: Controller, seed: u64, snapshots: SnapshotSchedule) -> Self {
        // No caller waits for what earlier epochs wrote.
        let published = controller.next_offset() - 1;
        Self {
            controller,
            pending: VecDeque::new(),
            uncommitted: VecDeque::new(),
            published,
            random: SplitMix64::new(seed),
            snapshots,
        }
    }
}

impl Shard {
    /// Gives the metadata log and its controller to this shard, which must be shard 0.
    pub fn host_metadata_log(&mut self, log: Partition<PendingAppend>, host: ControllerHost) {
        assert_eq!(self.settings.shard, 0, "the metadata log belongs to shard 0");
        assert_eq!(log.id, METADATA_PARTITION);
        self.memory.add(&log);
        self.partitions.insert(METADATA_PARTITION, PartitionState::Open(Box::new(log)));
        self.controller = Some(host);
    }

    /// Appends the batches with which the controller's epoch starts.
    pub fn append_first_metadata(&mut self, now: Clock, batches: &[Bytes]) {
        for batch in batches {
            let Some(PartitionState::Open(log)) = self.partitions.get_mut(&METADATA_PARTITION)
            else {
                return;
            };
            self.memory.track(log, |log| log.append_internal(&self.pool, now, batch));
            self.commits.note_appends(log);
        }
    }

    pub(in crate::shard) fn on_controller(
        &mut self,
        now: Clock,
        reply_to: ReplyTo<ControllerCall>,
        call: ControllerCall,
        effects: &mut Vec<Effect>,
    ) {
        let Some((reply_to, call)) = self.on_log_dir_assignment(reply_to, call) else { return };
        let is_full = self.full_disk.blocks(METADATA_PARTITION);
        let is_refusing = self.is_offline || self.is_closing || is_full;
        let Some(host) = self.controller.as_mut().filter(|_| !is_refusing) else {
            effects.push(reply_to.with(Err(LogDirOffline)));
            return;
        };
        let ControllerHost { controller, pending, uncommitted, random, .. } = host;
        let result = controller.call(now.wall_ms, call, &mut || random.next_u128());
        let offset = controller.next_offset() - 1;
        pending.push_back(PendingCall { reply_to: Some(reply_to), reply: result.reply, offset });
        let Some(update) = result.update else {
            self.reply_to_published_calls(effects);
            return;
        };
        uncommitted.push_back(update);
        let end = self.partition(METADATA_PARTITION).map(|log| log.offsets.log_end());
        assert_eq!(end, Some(result.base_offset), "the controller knows the end of its log");
        let batch = to_batch(&result.records);
        self.append_internal(now, METADATA_PARTITION, &batch, PendingAppend::Controller);
    }

    /// The oldest records of the controller that were not durable are so now, or could not be
    /// written.
    pub(in crate::shard) fn on_controller_written(
        &mut self,
        now: Clock,
        is_durable: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Some(host) = self.controller.as_mut() else { return };
        if !is_durable {
            // The controller's state is ahead of its log, so it cannot continue.
            let failed = std::mem::take(&mut host.pending);
            self.controller = None;
            effects.extend(failed.into_iter().filter_map(|call| offline_reply(call.reply_to)));
            return;
        }
        if let Some(update) = host.uncommitted.pop_front() {
            self.write_snapshot_if_due(now, &update.image, effects);
            self.commit_metadata(update, effects);
        }
    }

    /// Starts to write a snapshot of the metadata, whose records are durable.
    fn write_snapshot_if_due(
        &mut self,
        now: Clock,
        image: &Arc<MetadataImage>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(PartitionState::Open(log)) = self.partitions.get(&METADATA_PARTITION) else {
            return;
        };
        let Some(host) = &mut self.controller else { return };
        if !host.snapshots.on_change(now.monotonic, log.appended_bytes) {
            return;
        }
        let sealed = log.sealed().to_vec();
        let sealed_bytes: u64 = sealed.iter().map(|segment| segment.bytes).sum();
        effects.push(Effect::Run(Job::WriteMetadataSnapshot(Box::new(MetadataSnapshot {
            dir: log.dir.clone(),
            image: Arc::clone(image),
            quorum: host.snapshots.quorum().to_vec(),
            settings: *host.snapshots.settings(),
            sealed,
            active_bytes: log.bytes().saturating_sub(sealed_bytes),
            now_ms: now.wall_ms,
        }))));
    }

    /// A snapshot has been written, or could not be. Deletes the segments that no snapshot needs.
    pub(in crate::shard) fn on_metadata_snapshot(
        &mut self,
        now: Clock,
        result: Result<Offset, StorageError>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(host) = &mut self.controller {
            host.snapshots.on_finished();
        }
        if let Some(follower) = &mut self.metadata_follower {
            follower.on_snapshot_finished();
        }
        match result {
            Ok(first_needed_offset) => {
                if let Some(log) = self.partition_mut(METADATA_PARTITION) {
                    log.advance_log_start(first_needed_offset);
                    self.delete_expired_segments(now, METADATA_PARTITION, effects);
                }
            }
            Err(failure) if failure.is_corruption => {
                tracing::error!(%failure, "cannot encode a snapshot of the metadata");
            }
            Err(failure) => self.on_failure(&failure, effects),
        }
    }

    /// Publishes an update whose records are committed. Every source of metadata ends here.
    pub(super) fn commit_metadata(&mut self, update: MetadataUpdate, effects: &mut Vec<Effect>) {
        self.metadata_publisher.commit(update);
        self.publish_next_update(effects);
    }

    /// Makes this shard, which must be shard 0, continue the assignments by which the recovered state was divided.
    pub(crate) fn assign_shards(&mut self, assignments: ShardAssignments) {
        self.shard_assignments = assignments;
    }

    /// On shard 0, the number of replicas on each shard.
    pub(crate) fn replicas_by_shard(&self) -> Vec<usize> {
        self.shard_assignments.replicas_by_shard()
    }

    /// Makes shard 0 publish no further update, or ends that.
    pub(crate) fn hold_metadata(&mut self, is_held: bool, effects: &mut Vec<Effect>) {
        self.metadata_publisher.set_held(is_held);
        self.publish_next_update(effects);
    }

    /// On shard 0, whether all shards have the same metadata.
    pub(crate) const fn is_metadata_applied(&self) -> bool {
        self.metadata_publisher.is_idle()
    }

    fn publish_next_update(&mut self, effects: &mut Vec<Effect>) {
        if let Some(update) = self.metadata_publisher.next_update() {
            effects.push(Effect::PublishMetadata(self.shard_assignments.apply(update)));
        }
    }

    /// Every shard has applied the update that was published last.
    pub(in crate::shard) fn on_metadata_applied(&mut self, effects: &mut Vec<Effect>) {
        let offset = self.metadata_publisher.on_applied();
        self.publish_next_update(effects);
        let Some(offset) = offset else { return };
        if let Some(follower) = &mut self.metadata_follower {
            follower.on_published(self.settings.node_id, offset, effects);
        }
        if let Some(host) = &mut self.controller {
            host.published = offset;
            self.reply_to_published_calls(effects);
        }
    }

    /// Sends the replies that are due, in the order of the calls.
    fn reply_to_published_calls(&mut self, effects: &mut Vec<Effect>) {
        let Some(host) = self.controller.as_mut() else { return };
        while host.pending.front().is_some_and(|call| call.offset <= host.published)
            && let Some(call) = host.pending.pop_front()
        {
            effects.extend(call.reply_to.map(|reply_to| reply_to.with(Ok(call.reply))));
        }
    }

    /// Fails the calls that wait for the metadata log while its disk is full. Their records stay in
    /// memory and are published if they become durable later.
    pub(in crate::shard) fn fail_uncommitted_calls(
        &mut self,
        id: TopicPartition,
        effects: &mut Vec<Effect>,
    ) {
        let Some(host) = self.controller.as_mut().filter(|_| id == METADATA_PARTITION) else {
            return;
        };
        let Some(first) = host.uncommitted.front() else { return };
        let first_offset = first.image.provenance.offset;
        let waiting = host.pending.iter_mut().filter(|call| call.offset >= first_offset);
        effects.extend(waiting.filter_map(|call| offline_reply(call.reply_to.take())));
    }
}

fn offline_reply(reply_to: Option<ReplyTo<ControllerCall>>) -> Option<Effect> {
    Some(reply_to?.with(Err(LogDirOffline)))
}
