//! Total retention of tiered logs, and the deletion of remote segments.
//!
//! A deletion is recorded, and then deletes the objects. After a grace period, the leader at that time deletes them again and records
//! the end. That catches late requests of an upload, and needs no state outside of the catalog.

mod filler;
mod lost_topics;
mod plan;
mod rescue;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use lost_topics::LostTopics;
use millrace_base::inject_fault;
use millrace_engine::shard::tiering::{RaiseLogStart, TieredLog, TieredLogError};
use millrace_formats::types::{Nanos, Offset, TopicPartition, Uuid};
pub(crate) use plan::retained_start;

use crate::catalog::{self, RemoteSegment, SegmentState, Segments};
use crate::shared_task::SharedTask;
use crate::slots::Slots;
use crate::{Tiering, TieringError, local_log, ownership};

/// The segments of one step. S3 deletes their objects in a single request.
const BATCH_SEGMENTS: usize = 200;

/// The deletions of a broker.
pub(crate) struct Expiry {
    tiering: Rc<Tiering>,
    slots: Slots,
    rescues: Slots,
    lost_topics: LostTopics,
    /// Each barrier has a connection to the controller, so the partitions share one.
    barrier: Rc<SharedTask>,
}

/// Segments of one partition that are deleted together.
struct Batch<'a> {
    partition: TopicPartition,
    topic: &'a str,
    segments: &'a [RemoteSegment],
}

impl Batch<'_> {
    fn ids(&self) -> Vec<Uuid> {
        self.segments.iter().map(|it| it.id).collect()
    }
}

impl Expiry {
    pub fn new(tiering: Rc<Tiering>) -> Self {
        let (slots, rescues, lost_topics, barrier) = Default::default();
        Self { tiering, slots, rescues, lost_topics, barrier }
    }

    /// Applies retention to a log that this broker leads. The log start rises also while the store is down.
    pub async fn run(&self, log: &TieredLog, described: Nanos) -> Result<(), TieringError> {
        let Tiering { host, catalog, .. } = &*self.tiering;
        let partition = log.version.partition;
        // Its retention may have been reset too.
        if log.is_tiered && !log.config.remote_storage_enable {
            return Err(TieringError::Unavailable(
                "recover-quorum has lost the settings of this tiered topic (set its retention and remote.storage.enable=true again, \
                 or remote.log.delete.on.disable=true to delete the remote records)".to_owned(),
            ));
        }
        let mut segments = catalog.since(partition, described).await?;
        let due = self.due(&segments);
        if self.rescue(log, &segments).await? {
            return Ok(());
        }
        let start = log.offsets.log_start();
        // A hole may come from lost metadata, so retention waits until the store has been searched.
        let is_searched = plan::hole(log, &segments, start)
            .is_none_or(|hole| catalog::recover(&self.tiering, partition, hole));
        let offset =
            if is_searched { retained_start(log, &segments, host.wall_ms()) } else { start };
        let mut raised = None;
        if log.is_tiered && offset > log.settled_start {
            host.call(host.owner(partition), RaiseLogStart { log: log.version, offset }).await?;
            raised = Some(self.describe_again(log).await?);
            segments = catalog.since(partition, described).await?;
        }
        let log = raised.as_deref().unwrap_or(log);
        let hole = plan::hole(log, &segments, log.offsets.log_start());
        let obsolete: Vec<_> = plan::obsolete(log, &segments, host.wall_ms()).collect();
        drop(segments);
        for segments in obsolete.chunks(BATCH_SEGMENTS) {
            let _slot = self.slots.take_one_of(host.settings().deletions_max).await;
            ownership::ensure(&self.tiering).await?;
            self.prove_leadership(log).await?;
            let batch = Batch { partition, topic: &log.topic, segments };
            self.record_start(&batch).await?;
            // If tiering is still off, each replica reads that record before it relies on the store again.
            if !log.is_tiered {
                self.prove_leadership(log).await?;
            }
            self.delete_objects(&batch).await?;
        }
        if !due.is_empty() {
            self.prove_leadership(log).await?;
            self.finish(partition, &log.topic, &due).await?;
        }
        match hole.filter(|_| is_searched) {
            Some(hole) => Box::pin(self.handle_hole(log, hole)).await,
            None => Ok(()),
        }
    }

    /// Fills a hole that an operator has accepted, unless another replica may have its records. That would take the filler for its upload.
    async fn handle_hole(&self, log: &TieredLog, hole: Range<Offset>) -> Result<(), TieringError> {
        if Some(hole.end) == log.lost_end {
            self.prove_leadership(log).await?;
            let image = self.tiering.host.image();
            if image
                .topics
                .partition(log.version.partition)
                .is_some_and(|it| it.replicas.len() == 1)
            {
                return filler::upload(&self.tiering, log, hole).await;
            }
        }
        Err(TieringError::Unavailable(format!(
            "no remote segment is known for the offsets {hole:?} (if they are lost, delete the records before {})",
            hole.end
        )))
    }

    /// Deletes the segments of deleted topics, as far as this broker leads their partitions of `__remote_log_metadata`.
    pub async fn remove_deleted_topics(&self) -> Result<(), TieringError> {
        let Tiering { host, catalog, .. } = &*self.tiering;
        self.lost_topics.refresh(&self.tiering, &host.image()).await?;
        let unknown = catalog.of_unknown_topics().await;
        if unknown.is_empty() || inject_fault!(KeepDeletedTopic) {
            return Ok(());
        }
        // A topic that is newer than the image is unknown too.
        host.barrier().await?;
        let image = host.image();
        self.lost_topics.refresh(&self.tiering, &image).await?;
        let mut result = Ok(());
        for partition in unknown {
            if image.topics.by_id(partition.topic_id).is_none() {
                result = result.and(self.remove_partition(partition).await);
            }
        }
        result
    }

    async fn remove_partition(&self, partition: TopicPartition) -> Result<(), TieringError> {
        let known = self.tiering.catalog.cached(partition).unwrap_or_default();
        if self.lost_topics.keeps(partition, &known) {
            return Ok(());
        }
        let (topic, due) = (Arc::clone(known.topic()), self.due(&known));
        let all: Vec<_> =
            known.iter().filter(|it| it.state < SegmentState::DeleteStarted).collect();
        drop(known);
        for segments in all.chunks(BATCH_SEGMENTS) {
            ownership::ensure(&self.tiering).await?;
            let batch = Batch { partition, topic: &topic, segments };
            self.record_start(&batch).await?;
            self.delete_objects(&batch).await?;
        }
        self.finish(partition, &topic, &due).await
    }

    /// Copies the segments that the log needs although their deletion has started. Returns whether there were any.
    async fn rescue(&self, log: &TieredLog, segments: &Segments) -> Result<bool, TieringError> {
        let mut has_copied = false;
        // Local records are usually uploaded again within the grace period.
        let is_urgent = |it: &RemoteSegment| it.start < log.local_start || self.is_due(it);
        for segment in plan::still_needed(log, segments).filter(|it| is_urgent(it)) {
            let _slot = self.rescues.take_one_of(1).await;
            has_copied |= Box::pin(rescue::copy_segment(&self.tiering, log, &segment)).await?;
        }
        Ok(has_copied)
    }

    /// A deposed leader that still runs has an outdated history and outdated settings, so it must not decide on deletions.
    async fn prove_leadership(&self, log: &TieredLog) -> Result<(), TieringError> {
        let (host, own) = (&self.tiering.host, Rc::clone(&self.tiering.host));
        self.barrier.run(&**host, Nanos::NEVER, async move { own.barrier().await }).await?;
        self.describe_again(log).await?;
        if !plan::is_current(log, &host.image()) {
            return Err(TieredLogError::Changed.into());
        }
        Ok(())
    }

    async fn describe_again(&self, log: &TieredLog) -> Result<Box<TieredLog>, TieredLogError> {
        let current = local_log::describe(&*self.tiering.host, log.version.partition).await?;
        (current.version == log.version && current.is_leader)
            .then_some(current)
            .ok_or(TieredLogError::Changed)
    }

    async fn record_start(&self, batch: &Batch<'_>) -> Result<(), TieringError> {
        let Tiering { catalog, stats, .. } = &*self.tiering;
        catalog.set_state(batch.partition, &batch.ids(), SegmentState::DeleteStarted).await?;
        batch.segments.iter().for_each(|it| stats.borrow_mut().deletions.add(it.bytes.into()));
        Ok(())
    }

    /// Finishes the deletions whose grace period is over, whichever broker has started them.
    async fn finish(
        &self,
        partition: TopicPartition,
        topic: &str,
        due: &[RemoteSegment],
    ) -> Result<(), TieringError> {
        let Tiering { host, catalog, .. } = &*self.tiering;
        for segments in due.chunks(BATCH_SEGMENTS) {
            let _slot = self.slots.take_one_of(host.settings().deletions_max).await;
            let batch = Batch { partition, topic, segments };
            if !inject_fault!(DeleteObjectsOnce) {
                self.delete_objects(&batch).await?;
            }
            catalog.set_state(partition, &batch.ids(), SegmentState::DeleteFinished).await?;
        }
        Ok(())
    }

    fn due(&self, segments: &Segments) -> Vec<RemoteSegment> {
        segments.unfinished().filter(|it| self.is_due(it)).collect()
    }

    fn is_due(&self, segment: &RemoteSegment) -> bool {
        let host = &self.tiering.host;
        plan::is_past_grace(segment, host.settings().task_interval_ms, host.wall_ms())
    }

    /// The manifests go first, so that a restore never finds a segment that is half deleted.
    async fn delete_objects(&self, batch: &Batch<'_>) -> Result<(), TieringError> {
        let tiering = &*self.tiering;
        let (mut manifests, mut others) = (Vec::new(), Vec::new());
        for segment in batch.segments {
            // The plugin's data can name any key.
            match tiering.keys(batch.partition, batch.topic, segment) {
                Ok(keys) if keys.log.ends_with(&format!("-{}.log", segment.id)) => {
                    manifests.push(keys.manifest);
                    others.extend([keys.log, keys.indexes, keys.checksums]);
                }
                _ => {
                    tracing::warn!(segment = %segment.id, "the record of a remote segment has no valid key, so its objects stay in the store")
                }
            }
        }
        for keys in [manifests, others] {
            ownership::ensure(tiering).await?;
            tiering.store.delete(keys).await.inspect_err(|error| {
                let mut stats = tiering.stats.borrow_mut();
                stats.deletions.errors += 1;
                stats.failed_deletions.insert(batch.partition, error.to_string());
            })?;
        }
        tiering.stats.borrow_mut().failed_deletions.remove(&batch.partition);
        Ok(())
    }

    /// Forgets the failed deletions that another leader has finished.
    pub fn forget_finished_deletions(&self) {
        let Tiering { catalog, stats, .. } = &*self.tiering;
        stats.borrow_mut().failed_deletions.retain(|partition, _| {
            let segments = catalog.cached(*partition).unwrap_or_default();
            segments.unfinished().any(|it| it.state == SegmentState::DeleteStarted)
        });
    }
}
