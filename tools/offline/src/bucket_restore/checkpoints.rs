//! Reads what the brokers of the lost cluster have saved.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use millrace_formats::types::{TimestampMs, TopicId, TopicPartition};
use millrace_io::join_all::join_all;
use millrace_store::ErrorKind;
use millrace_tiering::checkpoint::format::{
    Checkpoint, Content, ObjectName, SavedLog, SavedMetadata, SavedOffset,
};

use super::bucket::Bucket;
use super::plan::Plan;
use super::report::Report;
use super::{Result, refuse};
use crate::quantity::quantity;

/// A round that is further after the start of the command comes from a wrong clock. As the cut, it would show parts of transactions.
const AHEAD_MS_MAX: i64 = 600_000;

/// Committed offsets, by their partition of `__consumer_offsets` or `__share_group_state`.
pub(super) type Groups = BTreeMap<i32, Vec<SavedOffset>>;

pub(super) struct Checkpoints<'a> {
    bucket: &'a Bucket,
    folder: String,
    names: Vec<ObjectName>,
    /// The restore with which the cluster began.
    pub plan: Option<Plan>,
}

/// The newest that is known of each partition.
#[derive(Default)]
pub(super) struct Latest {
    pub logs: BTreeMap<TopicPartition, SavedLog>,
    /// The logs with transactions that were further at this time than in later rounds. Those rounds come from a backup that has run.
    pub gone_back_after: BTreeMap<TopicPartition, TimestampMs>,
    pub groups: Groups,
    pub shares: Groups,
    /// The topics that existed before the metadata were saved.
    pub older_topics: BTreeSet<TopicId>,
}

impl Latest {
    /// Takes the logs of the newest round first.
    pub fn add_log(&mut self, log: SavedLog, time_ms: TimestampMs) {
        let (id, position) = (id_of(&log), |it: &SavedLog| (it.leader_epoch, it.end));
        let newer = self.logs.get(&id).map(position);
        if newer < Some(position(&log)) {
            self.gone_back_after
                .extend(newer.filter(|_| log.has_transactions).map(|_| (id, time_ms)));
            self.logs.insert(id, log);
        }
    }
}

pub(super) fn id_of(log: &SavedLog) -> TopicPartition {
    TopicPartition { topic_id: log.topic_id, partition: log.partition }
}

impl<'a> Checkpoints<'a> {
    pub async fn list(
        bucket: &'a Bucket,
        cluster_id: &str,
        now_ms: TimestampMs,
        report: &mut Report,
    ) -> Result<Self> {
        let (plan, mut names) = (bucket.plan(cluster_id).await?, bucket.names(cluster_id).await?);
        let count = names.len();
        names.retain(|it| {
            it.content != Content::Checkpoint || it.number <= now_ms.saturating_add(AHEAD_MS_MAX)
        });
        if names.len() < count {
            let count = quantity(count - names.len(), "checkpoint");
            report.losses.push(format!(
                "the restore ignores {count} from the future (check the clock of this machine)"
            ));
        }
        Ok(Self { bucket, folder: bucket.folder(cluster_id), names, plan })
    }

    /// The newest intact metadata.
    pub async fn metadata(&self, report: &mut Report) -> Result<SavedMetadata> {
        for name in self.names.iter().rev().filter(|name| name.content == Content::Metadata) {
            match self.bucket.read(&name.key(&self.folder)).await {
                Ok(Some(metadata)) => return Ok(metadata),
                Ok(None) => {}
                Err(error) if error.kind == ErrorKind::Corrupt => {
                    report.losses.push(format!("topics, users and ACLs may be outdated: {error}"));
                }
                Err(error) => return Err(error.into()),
            }
        }
        match &self.plan {
            Some(plan) => Ok(plan.metadata.clone()),
            None => refuse(format!(
                "the bucket has no intact metadata in {}",
                self.bucket.config.describe(&self.folder)
            )),
        }
    }

    pub async fn latest(&self, metadata_ms: TimestampMs, report: &mut Report) -> Result<Latest> {
        let mut latest = Latest::default();
        report.checkpoint_ms = metadata_ms;
        let merge = |time_ms: TimestampMs, round: Vec<Checkpoint>| {
            report.checkpoint_ms = time_ms.max(report.checkpoint_ms);
            for checkpoint in round {
                latest.older_topics.extend(
                    checkpoint.topics.iter().map(|it| it.id).filter(|_| time_ms < metadata_ms),
                );
                for log in checkpoint.logs {
                    latest.add_log(log, time_ms);
                }
                for groups in checkpoint.shares {
                    latest.shares.entry(groups.partition).or_insert(groups.offsets);
                }
                for groups in checkpoint.groups {
                    latest.groups.entry(groups.partition).or_insert(groups.offsets);
                }
            }
            ControlFlow::Continue(())
        };
        let losses = self.for_each_round(merge).await?;
        report.losses.extend(losses);
        Ok(latest)
    }

    /// Visits the intact checkpoints, newest round first. Returns a line for each broker whose last one is corrupt.
    pub async fn for_each_round(
        &self,
        mut each: impl FnMut(TimestampMs, Vec<Checkpoint>) -> ControlFlow<()>,
    ) -> Result<Vec<String>> {
        let (mut losses, mut brokers) = (Vec::new(), BTreeSet::new());
        let first = self.names.partition_point(|name| name.content < Content::Checkpoint);
        for names in self.names[first..].chunk_by(|a, b| a.number == b.number).rev() {
            let reads = names
                .iter()
                .map(async |name| self.bucket.read::<Checkpoint>(&name.key(&self.folder)).await);
            let mut round = Vec::new();
            for (name, read) in names.iter().zip(join_all(reads).await) {
                let is_last = brokers.insert(name.broker);
                match read {
                    Ok(checkpoint) => round.extend(checkpoint),
                    Err(error) if error.kind != ErrorKind::Corrupt => return Err(error.into()),
                    Err(error) if is_last => losses.push(format!(
                        "deleted records and older group offsets may return: {error}"
                    )),
                    Err(_) => {}
                }
            }
            if !round.is_empty() && each(names[0].number, round).is_break() {
                return Ok(losses);
            }
        }
        if let Some(plan) = &self.plan {
            let logs = plan.logs.iter().map(|log| log.remote.clone()).collect();
            let _last = each(
                plan.cut_ms,
                vec![Checkpoint {
                    logs,
                    groups: plan.groups.clone(),
                    shares: plan.shares.clone(),
                    ..Checkpoint::default()
                }],
            );
        }
        Ok(losses)
    }
}
