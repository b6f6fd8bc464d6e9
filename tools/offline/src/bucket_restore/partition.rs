//! The steps of a restore for one partition.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::log::file_names::directory_name;
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerSnapshotEntry;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use millrace_metadata::topics::{PartitionImage, TopicImage};
use millrace_store::Store;
use millrace_tiering::catalog::{RemoteSegment, SegmentState, finished_values};
use millrace_tiering::checkpoint::format::SavedLog;

use super::bucket::Bucket;
use super::history::{Chain, last_epoch};
use super::plan::PlannedLog;
use super::report::{PartitionReport, Report};
use super::rewrite::{self, LateCommits};
use super::shorten::Shortened;
use super::{Result, refuse};
use crate::markers::join_batches;
use crate::quantity::quantity;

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
    /// The last segment, if an unclean election has abandoned its end.
    shortened: Option<Shortened>,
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
            shortened: None,
        }
    }

    fn name(&self) -> String {
        directory_name(&self.topic, self.id.partition)
    }

    fn empty_log(&self) -> SavedLog {
        let SavedLog { retention_ms, retention_bytes, .. } = self.saved.clone().unwrap_or_default();
        let TopicPartition { topic_id, partition } = self.id;
        SavedLog { topic_id, partition, retention_ms, retention_bytes, ..SavedLog::default() }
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
        if let Some((last, end)) = self.chain.segments.last() {
            let name = |it: &RemoteSegment| it.name(self.id, &self.topic);
            let producers = if last.end == *end {
                rewrite::read_producers(bucket, &name(last)).await?
            } else {
                self.shortened
                    .insert(Shortened::read(bucket, &self.chain, name).await?)
                    .producers
                    .clone()
            };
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
        report.losses.extend(self.chain.holes.iter().map(|hole| format!(
            "{name} lacks the offsets {} to {}: consumers and retention stop there until you delete the records before {}",
            hole.start, hole.end - 1, hole.end)));
        report.losses.extend(self.chain.abandoned.iter().map(|range| format!(
            "{name} does not get the offsets {} to {} that the bucket has from before an unclean election or the start of a backup: \
             their objects stay in the bucket", range.start, range.end - 1)));
        report.losses.extend(self.chain.ambiguous_from.map(|offset| format!(
            "{name} may get a mixture of two histories from offset {offset} on, because one broker has uploaded overlapping segments, \
             as after the start of a backup: the unused ones stay in the bucket")));
        report.warnings.extend(self.chain.continued_from.map(|offset| format!(
            "{name} had gone back to offset {offset} and had no new records, so it gets the later ones of the bucket again")));
        if self.chain.earlier_unused > 0 {
            let count = quantity(self.chain.earlier_unused, "segment");
            report.warnings.push(format!(
                "the bucket keeps {count} of {name} that an earlier restore has left out"
            ));
        }
        match &self.saved {
            Some(saved) if saved.start < start && saved.retention_ms < 0 && saved.retention_bytes < 0 => report.losses.push(format!(
                "{name} begins at offset {start} instead of {}, although it has unlimited retention", saved.start)),
            Some(saved) if saved.start < start => report.warnings.push(format!(
                "{name} begins at offset {start} instead of {}: older segments have expired or are lost", saved.start)),
            Some(saved) if saved.has_transactions && !self.is_tiered => report.warnings.push(format!(
                "topic {} is not tiered, so transactions lack their records in it", self.topic)),
            _ => {}
        }
        let abandoned: i64 = self.chain.abandoned.iter().map(|it| it.end - it.start).sum();
        let missing = |saved: &SavedLog| {
            let restored = saved.end.min(end).saturating_sub(saved.start.max(start)).max(0);
            let holes =
                self.chain.holes.iter().map(|it| saved.end.clamp(it.start, it.end) - it.start);
            saved
                .end
                .saturating_sub(saved.start)
                .saturating_sub(restored - holes.sum::<i64>())
                .saturating_add(abandoned)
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

    /// Replaces the segments that have late commits or an abandoned end by their copies.
    pub async fn rewrite(&mut self, bucket: &Bucket) -> Result<()> {
        let last = self.chain.segments.len().saturating_sub(1);
        if self.shortened.is_some() {
            self.late.segments.entry(last).or_default();
        }
        for (index, patches) in &self.late.segments {
            let (old, _) = &mut self.chain.segments[*index];
            let shortened = self.shortened.as_ref().filter(|_| *index == last);
            let new =
                rewrite::copy(bucket, &old.name(self.id, &self.topic), patches, shortened).await?;
            let original = std::mem::replace(old, new);
            // A shortened copy lacks the records of the other history.
            self.chain.obsolete.extend(shortened.is_none().then_some(original));
        }
        Ok(())
    }

    /// Deletes the copies again, because no plan has them.
    pub async fn delete_copies(&self, bucket: &Bucket) -> Result<()> {
        for index in self.late.segments.keys() {
            let keys = bucket.keys(&self.chain.segments[*index].0.name(self.id, &self.topic))?;
            bucket.store.delete(vec![keys.manifest.clone()]).await?;
            bucket.store.delete(keys.all()).await?;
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
