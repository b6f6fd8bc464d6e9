//! Publishes the metadata that a broker of a cluster gets from its quorum, on shard 0. Such a broker has no metadata log of its own,
//! only snapshots.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use millrace_base::typed_call::TypedCall;
use millrace_formats::record::control::ControlRecord;
use millrace_formats::types::{NodeId, Offset};
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::controller::ControllerCall;
use millrace_metadata::controller::call::AssignLogDir;
use millrace_metadata::dir_assignments::DirAssignments;
use millrace_metadata::image::Provenance;
use millrace_metadata::preferred_dirs::PreferLogDir;
use millrace_metadata::snapshot_schedule::SnapshotSchedule;

use crate::partition::append::Clock;
use crate::shard::Shard;
use crate::shard::call::{CommitMetadata, ReplyTo, WithdrawReplicas};
use crate::shard::event::{Effect, Job, MetadataSnapshot};

/// What shard 0 knows about the metadata of the cluster.
#[derive(Debug)]
pub struct MetadataFollower {
    /// The directory of the snapshots. `None` if a controller in the same process has the metadata on disk.
    dir: Option<Arc<Path>>,
    schedule: SnapshotSchedule,
    image: Arc<MetadataImage>,
    quorum: Vec<ControlRecord>,
    /// Size of all records since the start. Bytes.
    received_bytes: u64,
    /// The offset of the image in the newest snapshot.
    saved: Offset,
    /// Callers that wait until all shards know the metadata up to an offset.
    waiting: VecDeque<(Offset, ReplyTo<CommitMetadata>)>,
    assignments: DirAssignments,
    /// Partitions that have moved to another log directory, until the metadata say so.
    moved: Vec<(AssignLogDir, ReplyTo<ControllerCall>)>,
}

impl MetadataFollower {
    /// Starts after the metadata in a snapshot that contains everything up to the offset `saved`.
    #[must_use]
    pub fn new(
        dir: Option<Arc<Path>>,
        schedule: SnapshotSchedule,
        saved: Offset,
        assignments: DirAssignments,
    ) -> Self {
        Self {
            dir,
            schedule,
            image: Arc::default(),
            quorum: Vec::new(),
            received_bytes: 0,
            saved,
            waiting: VecDeque::new(),
            assignments,
            moved: Vec::new(),
        }
    }

    /// Whether there are metadata that no snapshot has.
    fn has_unsaved(&self) -> bool {
        self.image.provenance.offset > self.saved
    }

    fn write_snapshot(&mut self, now: Clock) -> Option<Effect> {
        self.saved = self.image.provenance.offset;
        Some(Effect::Run(Job::WriteMetadataSnapshot(Box::new(MetadataSnapshot {
            dir: self.dir.clone()?,
            image: Arc::clone(&self.image),
            quorum: self.quorum.clone(),
            settings: *self.schedule.settings(),
            sealed: Vec::new(),
            active_bytes: 0,
            now_ms: now.wall_ms,
        }))))
    }

    /// A snapshot has been written, or could not be.
    pub(super) const fn on_snapshot_finished(&mut self) {
        self.schedule.on_finished();
    }

    /// Replies to the callers whose metadata all shards know. `node_id` is this broker.
    pub(super) fn on_published(
        &mut self,
        node_id: NodeId,
        offset: Offset,
        effects: &mut Vec<Effect>,
    ) {
        if offset == self.image.provenance.offset {
            // A directory that only the controllers name may come from an earlier report, and has not moved the replica.
            let image = self.assignments.published();
            let is_recorded = |(moved, _): &mut (AssignLogDir, _)| {
                let partition = image.topics.partition(moved.partition);
                // Deleting the partition or its replica ends the move as well.
                let recorded = partition.and_then(|partition| partition.directory_on(node_id));
                recorded.is_none_or(|directory| directory == moved.log_dir)
            };
            let done = self.moved.extract_if(.., is_recorded);
            let reply = |(_, reply_to): (_, ReplyTo<ControllerCall>)| {
                reply_to.with(Ok(<AssignLogDir as TypedCall<ControllerCall>>::wrap_reply(())))
            };
            effects.extend(done.map(reply));
        }
        while self.waiting.front().is_some_and(|(wanted, _)| *wanted <= offset)
            && let Some((_, reply_to)) = self.waiting.pop_front()
        {
            effects.push(reply_to.with(()));
        }
    }
}

impl Shard {
    /// Makes this shard, which must be shard 0, publish the metadata of a cluster.
    pub fn follow_metadata(&mut self, follower: MetadataFollower) {
        assert_eq!(self.settings.shard, 0, "shard 0 publishes the metadata");
        self.metadata_follower = Some(follower);
    }

    pub(in crate::shard) fn on_commit_metadata(
        &mut self,
        now: Clock,
        reply_to: ReplyTo<CommitMetadata>,
        call: CommitMetadata,
        effects: &mut Vec<Effect>,
    ) {
        let CommitMetadata { committed, online_log_dirs, broker_epoch } = call;
        let follower = self.metadata_follower.as_mut().expect("only brokers of a cluster do this");
        follower.image = Arc::clone(&committed.update.image);
        follower.quorum = committed.quorum;
        follower.received_bytes += committed.bytes;
        follower.waiting.push_back((follower.image.provenance.offset, reply_to));
        // After a crash, an older snapshot would let the broker follow the voters that a recovery has replaced.
        let margin = Provenance::RECOVERY_MARGIN;
        if follower.image.provenance.offset / margin > follower.saved / margin {
            follower.schedule.make_due();
        }
        if follower.schedule.on_change(now.monotonic, follower.received_bytes) {
            effects.extend(follower.write_snapshot(now));
        }
        // One update can have both a cordon and new replicas.
        let changed = committed.update.delta.has_broker_configs().then(|| {
            let overrides = BrokerOverrides::of(&follower.image.configs, self.settings.node_id);
            self.settings.broker_config.settings(&overrides)
        });
        let cordoned = &changed.as_ref().unwrap_or(&self.dynamic_settings).cordoned_log_dirs;
        let log_dirs = self.log_dirs.uncordoned(online_log_dirs, cordoned);
        follower.assignments.set_broker_epoch(broker_epoch);
        let update = follower.assignments.apply(committed.update, &log_dirs);
        self.commit_metadata(update, effects);
    }

    /// Takes a call that a single node sends to its controller. In a cluster, the server reports the new log directory of a partition to
    /// the controllers. Returns other calls.
    pub(super) fn on_log_dir_assignment(
        &mut self,
        reply_to: ReplyTo<ControllerCall>,
        call: ControllerCall,
    ) -> Option<(ReplyTo<ControllerCall>, ControllerCall)> {
        match (&mut self.metadata_follower, call) {
            (Some(follower), ControllerCall::AssignLogDir(moved)) => {
                follower.assignments.expect_move(moved.partition, moved.log_dir);
                follower.moved.push((moved, reply_to));
                None
            }
            (_, call) => Some((reply_to, call)),
        }
    }

    /// Remembers the log directory for replicas that this broker may get.
    pub(in crate::shard) fn on_prefer_log_dir(
        &mut self,
        reply_to: ReplyTo<PreferLogDir>,
        choice: &PreferLogDir,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(follower) = &mut self.metadata_follower {
            follower.assignments.prefer(choice);
        } else if let Some(host) = &mut self.controller {
            host.controller.prefer_log_dir(choice);
        }
        effects.push(reply_to.with(()));
    }

    pub(in crate::shard) fn on_withdraw(
        &mut self,
        reply_to: ReplyTo<WithdrawReplicas>,
        call: WithdrawReplicas,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(follower) = &mut self.metadata_follower {
            follower.assignments.withdraw(&follower.image, call.replicas, call.is_withdrawn);
        }
        effects.push(reply_to.with(()));
    }

    /// The log directories of this broker's replicas that the metadata of the cluster do not name yet.
    pub(in crate::shard) fn log_dir_assignments(&self) -> Vec<AssignLogDir> {
        let Some(follower) = &self.metadata_follower else { return Vec::new() };
        let mut dirs: BTreeMap<_, _> = follower.assignments.unrecorded().collect();
        dirs.extend(follower.moved.iter().map(|(moved, _)| (moved.partition, moved.log_dir)));
        let dirs = dirs.into_iter();
        dirs.map(|(partition, log_dir)| AssignLogDir { partition, log_dir }).collect()
    }

    /// Saves the metadata, so that the next start has to fetch little. For a clean shutdown.
    pub fn save_metadata(&mut self, now: Clock, effects: &mut Vec<Effect>) {
        let follower = self.metadata_follower.as_mut().filter(|follower| follower.has_unsaved());
        effects.extend(follower.and_then(|follower| follower.write_snapshot(now)));
    }

    /// Whether the controller is embedded in this broker, on this shard.
    #[must_use]
    pub const fn hosts_controller(&self) -> bool {
        self.controller.is_some()
    }
}
