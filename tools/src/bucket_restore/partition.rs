//! The steps of a restore for one partition.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::log::file_names::directory_name;
use millrace_engine::metadata::topics::{PartitionImage, TopicImage};
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerSnapshotEntry;
use millrace_engine::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_engine::types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use millrace_tiering::catalog::{RemoteSegment, SegmentState, finished_values};
use millrace_tiering::checkpoint::format::SavedLog;

use super::bucket::Bucket;
use super::history::{Chain, last_epoch};
use super::plan::{PlannedLog, REWRITER};
use super::report::{PartitionReport, Report};
use super::rewrite::{self, LateCommits};
use super::{Result, refuse};
use crate::directory::random_uuid;
use crate::markers::join_batches;

pub(super) struct Partition {
    pub id: TopicPartition,
    pub topic: Arc<str>,
    pub is_tiered: bool,
    pub chain: Chain,
    /// The first one of the new cluster.
    leader_epoch: LeaderEpoch,
    saved: Option<SavedLog>,
    has_transactions: bool,
    /// The transactions that are open at the end of the chain. Other producers are forgotten, because their last batches may be lost.
    open: Vec<ProducerSnapshotEntry>,
    late: LateCommits,
}

impl Partition {
    pub fn new(
        topic: &TopicImage,
        image: &PartitionImage,
        is_tiered: bool,
        saved: Option<SavedLog>,
    ) -> Self {
        Self {
            id: TopicPartition { topic_id: topic.id, partition: image.index },
            topic: Arc::clone(&topic.name),
            is_tiered,
            chain: Chain::default(),
            leader_epoch: image.leader_epoch,
            saved,
            has_transactions: false,
            open: Vec::new(),
            late: LateCommits::default(),
        }
    }

    fn name(&self) -> String {
        directory_name(&self.topic, self.id.partition)
    }

    fn empty_log(&self) -> SavedLog {
        SavedLog { topic_id: self.id.topic_id, partition: self.id.partition, ..SavedLog::default() }
    }

    pub async fn choose_segments(
        &mut self,
        bucket: &Bucket,
        found: &[RemoteSegment],
        earlier: Option<&PlannedLog>,
    ) -> Result<()> {
        if let Some(segment) = found.iter().find(|it| last_epoch(it) >= self.leader_epoch) {
            return refuse(format!(
                "segment {} of {} has a leader epoch far beyond the saved metadata",
                segment.id,
                self.name()
            ));
        }
        let saved = self.saved.clone().unwrap_or_else(|| self.empty_log());
        self.chain = Chain::read(bucket, &self.topic, &saved, found, earlier).await?;
        if let Some((last, _)) = self.chain.segments.last() {
            let producers =
                rewrite::read_producers(bucket, &last.name(self.id, &self.topic)).await?;
            (self.has_transactions, self.open) =
                (producers.has_transactions(), producers.snapshot());
            self.open.retain(|it| it.transaction_first_offset.is_some());
            self.open.dedup_by_key(|it| it.producer_id);
        }
        Ok(())
    }

    /// The bucket has the records before this offset, and the markers of their transactions.
    pub fn stable_end(&self) -> Offset {
        self.open
            .iter()
            .filter_map(|it| it.transaction_first_offset)
            .fold(self.chain.offsets.end, Offset::min)
    }

    pub async fn find_late_commits(&mut self, bucket: &Bucket, cut_ms: TimestampMs) -> Result<()> {
        if self.has_transactions {
            self.late =
                LateCommits::find(bucket, &self.chain, |it| it.name(self.id, &self.topic), cut_ms)
                    .await?;
        }
        Ok(())
    }

    pub fn describe(&self, report: &mut Report) {
        let (name, start, end) = (self.name(), self.chain.offsets.start, self.chain.offsets.end);
        match (&self.chain.hole, &self.saved) {
            (Some(hole), _) => report.losses.push(format!(
                "{name} lacks the offsets {} to {}, so it begins after them", hole.start, hole.end - 1)),
            (_, Some(saved)) if saved.start < start => report.warnings.push(format!(
                "{name} begins at offset {start} instead of {}: older segments have expired or are lost", saved.start)),
            (_, Some(saved)) if saved.has_transactions && !self.is_tiered => report.warnings.push(format!(
                "topic {} is not tiered, so transactions lack their records in it", self.topic)),
            _ => {}
        }
        let missing = |saved: &SavedLog| {
            let restored = saved.end.min(end).saturating_sub(saved.start.max(start)).max(0);
            saved.end.saturating_sub(saved.start).saturating_sub(restored)
        };
        report.partitions.push(PartitionReport {
            topic: self.topic.to_string(),
            partition: self.id.partition,
            tiered: self.is_tiered,
            start_offset: start,
            end_offset: end,
            missing_offsets: self.saved.as_ref().map(missing),
            aborted_transactions: self.late.transactions.len() + self.open.len(),
        });
    }

    /// Replaces the segments that have late commits by their copies.
    pub async fn rewrite(&mut self, bucket: &Bucket) -> Result<()> {
        for (index, patches) in &self.late.segments {
            let (old, _) = &mut self.chain.segments[*index];
            let new = RemoteSegment {
                id: random_uuid(),
                broker: REWRITER,
                is_transaction_index_empty: false,
                ..old.clone()
            };
            rewrite::copy(
                bucket,
                &old.name(self.id, &self.topic),
                new.name(self.id, &self.topic),
                patches,
            )
            .await?;
            self.chain.obsolete.push(std::mem::replace(old, new));
        }
        Ok(())
    }

    /// Its records in `__remote_log_metadata`.
    pub fn catalog_values(&self, now_ms: TimestampMs) -> Vec<Bytes> {
        let obsolete = self.chain.obsolete.iter().cloned();
        let obsolete = obsolete.map(|it| RemoteSegment {
            state: SegmentState::DeleteStarted,
            changed_ms: now_ms,
            ..it
        });
        let all = self.chain.segments.iter().map(|(it, _)| it.clone()).chain(obsolete);
        all.flat_map(|it| finished_values(self.id, &self.topic, &it)).collect()
    }

    /// The local log begins with the abort markers of the open transactions.
    pub fn plan(&self, now_ms: TimestampMs) -> io::Result<PlannedLog> {
        let (start, end, leader_epoch) =
            (self.chain.offsets.start, self.chain.offsets.end, self.leader_epoch);
        let markers = self.open.iter().map(|it| {
            let abort = EndTransactionMarker {
                commit: false,
                coordinator_epoch: it.coordinator_epoch.max(0),
            };
            end_transaction_batch(it.producer_id, it.epoch, now_ms, abort)
        });
        let mut epochs = self.chain.epochs.clone();
        epochs.assign(leader_epoch, end);
        let mut segments: Vec<_> = self.chain.segments.iter().map(|(it, _)| it.id).collect();
        segments.sort_unstable();
        Ok(PlannedLog {
            remote: SavedLog {
                leader_epoch,
                start,
                end,
                epochs: epochs.to_text().into(),
                ..self.empty_log()
            },
            is_tiered: self.is_tiered,
            segments,
            producers: producer_snapshot::encode(&self.open).into(),
            batches: join_batches(markers, end, leader_epoch)?.into(),
        })
    }
}
