//! Total retention of tiered logs, and the deletion of remote segments.
//!
//! A deletion is recorded, and then deletes the objects. After a grace period, the leader at that time deletes them again and records
//! the end. That catches late requests of an upload, and needs no state outside of the catalog.

mod plan;
#[cfg(test)]
mod tests;

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::inject_fault;
use millrace_engine::shard::tiering::{RaiseLogStart, TieredLog, TieredLogError};
use millrace_engine::types::{Nanos, TopicPartition, Uuid};

use crate::catalog::{self, RemoteSegment, SegmentState};
use crate::slots::Slots;
use crate::{Tiering, TieringError, local_log, ownership};

/// The segments of one step. S3 deletes their objects in a single request.
const BATCH_SEGMENTS: usize = 200;

/// The deletions of a broker.
pub(crate) struct Expiry {
    tiering: Rc<Tiering>,
    slots: Slots,
}

/// Segments of one partition that are deleted together.
struct Batch<'a> {
    partition: TopicPartition,
    topic: &'a str,
    segments: &'a [Arc<RemoteSegment>],
}

impl Batch<'_> {
    fn ids(&self) -> Vec<Uuid> {
        self.segments.iter().map(|it| it.id).collect()
    }
}

impl Expiry {
    pub fn new(tiering: Rc<Tiering>) -> Self {
        Self { tiering, slots: Slots::default() }
    }

    /// Applies retention to a log that this broker leads. The log start rises also while the store is down.
    pub async fn run(&self, log: &TieredLog, described: Nanos) -> Result<(), TieringError> {
        let Tiering { host, catalog, .. } = &*self.tiering;
        let partition = log.version.partition;
        let mut segments = catalog.since(partition, described).await?;
        let start = log.offsets.log_start();
        // A hole may come from lost metadata, so retention waits until the store has been searched.
        let is_searched = plan::hole(log, &segments, start)
            .is_none_or(|hole| catalog::recover(&self.tiering, partition, hole));
        let offset =
            if is_searched { plan::retained_start(log, &segments, host.wall_ms()) } else { start };
        let mut raised = None;
        if log.is_tiered && offset > log.settled_start {
            host.call(host.owner(partition), RaiseLogStart { log: log.version, offset }).await?;
            raised = Some(self.describe_again(log).await?);
            segments = catalog.since(partition, described).await?;
        }
        let log = raised.as_deref().unwrap_or(log);
        let hole = plan::hole(log, &segments, log.offsets.log_start());
        let obsolete: Vec<_> = plan::obsolete(log, &segments, host.wall_ms()).cloned().collect();
        drop(segments);
        for segments in obsolete.chunks(BATCH_SEGMENTS) {
            let _slot = self.slots.take_one_of(host.settings().deletions_max).await;
            ownership::ensure(&self.tiering).await?;
            self.prove_leadership(log).await?;
            self.start(&Batch { partition, topic: &log.topic, segments }).await?;
        }
        self.finish_due(partition).await?;
        hole.filter(|_| is_searched).map_or(Ok(()), |hole| {
            Err(TieringError::Unavailable(format!(
                "no remote segment is known for the offsets {hole:?} (if they are lost, delete the records before {})",
                hole.end
            )))
        })
    }

    /// Deletes the segments of deleted topics, as far as this broker leads their partitions of `__remote_log_metadata`.
    pub async fn remove_deleted_topics(&self) -> Result<(), TieringError> {
        let Tiering { host, catalog, .. } = &*self.tiering;
        let unknown = catalog.of_unknown_topics().await;
        if unknown.is_empty() || inject_fault!(KeepDeletedTopic) {
            return Ok(());
        }
        // A topic that is newer than the image is unknown too.
        host.barrier().await?;
        let mut result = Ok(());
        for partition in unknown {
            if host.image().topics.by_id(partition.topic_id).is_none() {
                result = result.and(self.remove_partition(partition).await);
            }
        }
        result
    }

    async fn remove_partition(&self, partition: TopicPartition) -> Result<(), TieringError> {
        let (topic, all) = self.select(partition, |it| it.state < SegmentState::DeleteStarted);
        for segments in all.chunks(BATCH_SEGMENTS) {
            ownership::ensure(&self.tiering).await?;
            self.start(&Batch { partition, topic: &topic, segments }).await?;
        }
        self.finish_due(partition).await
    }

    /// A deposed leader that still runs has an outdated history and outdated settings, so it must not decide on deletions.
    async fn prove_leadership(&self, log: &TieredLog) -> Result<(), TieringError> {
        let host = &self.tiering.host;
        host.barrier().await?;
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

    async fn start(&self, batch: &Batch<'_>) -> Result<(), TieringError> {
        let Tiering { catalog, stats, .. } = &*self.tiering;
        catalog.set_state(batch.partition, &batch.ids(), SegmentState::DeleteStarted).await?;
        batch.segments.iter().for_each(|it| stats.borrow_mut().deletions.add(it.bytes.into()));
        self.delete_objects(batch).await
    }

    /// Finishes the deletions whose grace period is over, whichever broker has started them.
    async fn finish_due(&self, partition: TopicPartition) -> Result<(), TieringError> {
        let Tiering { host, catalog, .. } = &*self.tiering;
        let (settings, now_ms) = (host.settings(), host.wall_ms());
        let (topic, due) =
            self.select(partition, |it| plan::is_past_grace(it, settings.task_interval_ms, now_ms));
        for segments in due.chunks(BATCH_SEGMENTS) {
            let _slot = self.slots.take_one_of(settings.deletions_max).await;
            let batch = Batch { partition, topic: &topic, segments };
            if !inject_fault!(DeleteObjectsOnce) {
                self.delete_objects(&batch).await?;
            }
            catalog.set_state(partition, &batch.ids(), SegmentState::DeleteFinished).await?;
        }
        Ok(())
    }

    /// The name of the topic, and some of the known segments.
    fn select(
        &self,
        partition: TopicPartition,
        is_wanted: impl Fn(&RemoteSegment) -> bool,
    ) -> (Arc<str>, Vec<Arc<RemoteSegment>>) {
        let segments = self.tiering.catalog.cached(partition).unwrap_or_default();
        (
            Arc::clone(segments.topic()),
            segments.iter().filter(|it| is_wanted(it)).cloned().collect(),
        )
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
            tiering
                .store
                .delete(keys)
                .await
                .inspect_err(|_| tiering.stats.borrow_mut().deletions.errors += 1)?;
        }
        Ok(())
    }
}
