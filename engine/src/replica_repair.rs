//! Repairs the corrupt segments of a shard from other replicas, one at a time.
//!
//! A leader first lets another in-sync replica lead, which can serve the records meanwhile. It does that once: if all replicas are corrupt,
//! the leadership must not circle. The copy needs no particular role, so the replica returns at once.

use std::collections::BTreeSet;
use std::rc::Rc;

use millrace_base::inject_fault;
use millrace_formats::types::{NodeId, TopicPartition};
use millrace_metadata::dir_assignments::Replicas;

use crate::rpc::{CONTROLLER_SHARD, RecordSource, ShardClient};
use crate::shard::call::WithdrawReplicas;
use crate::shard::event::Event;
use crate::shard::replication::repairs::{
    BeginRepair, FinishRepair, RepairPlan, RepairStart, RepairedSegment,
};
use crate::storage::integrity::corrupt_ranges::CorruptSegment;
use crate::storage::integrity::repair_segment::{SegmentRepair, Sources};
use crate::storage::{Abort, Storage};

/// The delay before the second attempt. It doubles up to the limit. All times are in milliseconds.
const RETRY_MS_MIN: u64 = 250;
const RETRY_MS_MAX: u64 = 60_000;
/// The limit while attempts write a segment before they fail.
const COSTLY_RETRY_MS_MAX: u64 = 3_600_000;
/// How long a leader waits for the controllers to elect another one, and how often it looks.
const HAND_OVER_MS_MAX: u64 = 5_000;
const HAND_OVER_CHECK_MS: u64 = 50;

/// The repairs of one shard, for as long as it has corrupt segments.
pub(crate) struct ReplicaRepair {
    storage: Storage,
    client: ShardClient,
    source: Rc<dyn RecordSource>,
    node_id: NodeId,
    handed_over: BTreeSet<TopicPartition>,
    /// The segments whose failure has been logged.
    failed: BTreeSet<CorruptSegment>,
    /// Whether an attempt has filled the disk since the last pause.
    lacks_space: bool,
    /// Whether one has written a segment in vain.
    was_costly: bool,
}

impl ReplicaRepair {
    /// `None` unless the shard can reach other brokers.
    pub(crate) fn new(storage: &Storage, client: &ShardClient, node_id: NodeId) -> Option<Self> {
        let source = client.record_source().filter(|_| !inject_fault!(UploadMissingRecords))?;
        let (storage, client) = (storage.clone(), client.clone());
        let (handed_over, failed) = Default::default();
        Some(Self {
            storage,
            client,
            source,
            node_id,
            handed_over,
            failed,
            lacks_space: false,
            was_costly: false,
        })
    }

    /// Returns when no segment is corrupt, or the broker stops.
    pub(crate) async fn run(mut self) {
        let mut delay_ms = RETRY_MS_MIN;
        while !self.client.is_stopping() {
            let segments = self.storage.corrupt_segments();
            if segments.is_empty() {
                return;
            }
            for segment in segments {
                self.attempt(segment).await;
            }
            if std::mem::take(&mut self.lacks_space) {
                delay_ms = delay_ms.max(RETRY_MS_MAX);
            }
            let mut waited_ms = 0;
            while waited_ms < delay_ms && !self.client.is_stopping() {
                self.pause(RETRY_MS_MIN).await;
                waited_ms += RETRY_MS_MIN;
                if self.storage.has_new_corruption() {
                    delay_ms = RETRY_MS_MIN;
                }
            }
            let limit_ms = if std::mem::take(&mut self.was_costly) {
                COSTLY_RETRY_MS_MAX
            } else {
                RETRY_MS_MAX
            };
            delay_ms = limit_ms.min(delay_ms * 2);
        }
    }

    async fn pause(&self, ms: u64) {
        self.client.env().sleep_until(self.client.env().now().plus_ms(ms)).await;
    }

    async fn attempt(&mut self, corrupt: CorruptSegment) {
        let Some(repair) = self.storage.begin_repair(&corrupt) else { return };
        let (shard, segment) = (self.client.shard(), corrupt.base_offset);
        let begin = BeginRepair { dir: corrupt.dir.clone(), segment };
        let plan = match repair.wait(self.client.call(shard, begin)).await {
            Ok(RepairStart::Now(plan)) => plan,
            Ok(RepairStart::Gone) => return repair.forget(),
            Ok(RepairStart::Later) | Err(_) => return,
        };
        let result = self.replace(&repair, &plan).await;
        if !repair.is_current() {
            return;
        }
        let finish =
            FinishRepair { partition: plan.partition, repaired: result.as_ref().ok().copied() };
        drop(self.client.call(shard, finish));
        let partition = corrupt.dir.file_name().unwrap_or_default().to_string_lossy();
        match result {
            Ok(_) if repair.is_intact() => {
                tracing::info!(%partition, segment, "repaired a segment from other replicas");
            }
            Ok(_) => {
                tracing::info!(%partition, segment, "copied some of the corrupt records of a segment from other replicas")
            }
            Err(Abort::Cancelled) => {}
            Err(Abort::Failed(error)) => {
                self.was_costly |= repair.has_written();
                if self.failed.insert(corrupt.clone()) {
                    tracing::warn!(%partition, %error,
                        "cannot repair a segment from other replicas: it stays as it is, and the broker keeps trying");
                }
                if error.is_full {
                    // The incomplete copy is removed, so appends have space again. A report would get the broker fenced.
                    self.lacks_space = true;
                } else if !error.is_corruption && !error.is_read_error {
                    self.client.push(Event::JobFailed(error));
                }
            }
        }
    }

    async fn replace(
        &mut self,
        repair: &SegmentRepair,
        plan: &RepairPlan,
    ) -> Result<RepairedSegment, Abort> {
        if !repair.is_needed(plan) {
            return Err(Abort::Cancelled);
        }
        let id = plan.partition;
        if self.can_hand_over(id) && self.handed_over.insert(id) {
            self.withdraw(id, true);
            let waited = repair.wait(self.await_other_leader(id)).await;
            self.withdraw(id, false);
            waited?;
        }
        let fetch = async |broker, offset| {
            Rc::clone(&self.source).fetch(self.client.image(), broker, id, offset).await
        };
        repair.run(plan, &mut Sources { brokers: self.other_replicas(id), fetch }).await
    }

    fn can_hand_over(&self, id: TopicPartition) -> bool {
        let image = self.client.image();
        let partition = image.topics.partition(id);
        partition
            .is_some_and(|it| it.leader == self.node_id && it.is_in_sync_elsewhere(self.node_id))
    }

    fn withdraw(&self, id: TopicPartition, is_withdrawn: bool) {
        let call = WithdrawReplicas { replicas: Replicas::Of(id), is_withdrawn };
        drop(self.client.call(CONTROLLER_SHARD, call));
    }

    async fn await_other_leader(&self, id: TopicPartition) {
        for _ in 0..HAND_OVER_MS_MAX / HAND_OVER_CHECK_MS {
            if !self.can_hand_over(id) {
                return;
            }
            self.pause(HAND_OVER_CHECK_MS).await;
        }
    }

    /// The other replicas on brokers that are not fenced: the leader, those in sync, and the rest.
    fn other_replicas(&self, id: TopicPartition) -> Vec<NodeId> {
        let image = self.client.image();
        let Some(partition) = image.topics.partition(id) else { return Vec::new() };
        let mut brokers = partition.replicas.clone();
        brokers.retain(|id| {
            *id != self.node_id && image.cluster.broker(*id).is_none_or(|it| !it.fenced)
        });
        brokers.sort_by_key(|id| (*id != partition.leader, !partition.isr.contains(id)));
        brokers
    }
}
