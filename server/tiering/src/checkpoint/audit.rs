//! Compares the catalog with listings of the bucket, from which a lifecycle rule or an operator may remove objects.
//!
//! Otherwise only a consumer of old records or a restore would notice, when the earlier versions of the objects have expired too.

use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_formats::types::{Offset, TopicPartition};
use millrace_metadata::support::is_tiered;
use millrace_store::ErrorKind;
use millrace_store::format::{ObjectKeys, SegmentName};

use super::{format, lost_manifest};
use crate::catalog::{REWRITER, RemoteSegment};
use crate::job::Job;
use crate::stats::MissingObjects;
use crate::{Tiering, TieringError, local_log, ownership};

/// The pauses before the first pass and between passes, in checkpoint intervals.
const FIRST_PAUSE_INTERVALS: u64 = 10;
const PAUSE_INTERVALS: u64 = 60;
/// What the audit may spend in an interval, in attempts to write a manifest again. Most attempts that recur take two small reads.
const COST_PER_INTERVAL: u64 = 128;
/// Listings cost as much as writes.
const PAGE_COST: u64 = 16;
const KEYS_PER_PAGE: usize = 1_000;
/// Their objects fit into one page.
const SEGMENTS_PER_STEP: usize = 240;

struct Audit {
    tiering: Rc<Tiering>,
    /// The cost since the last pause.
    spent: u64,
    /// The last result for each partition that lacks objects.
    missing: BTreeMap<TopicPartition, MissingObjects>,
}

/// Audits the partitions that this broker leads, until it stops.
pub(super) async fn run(tiering: Rc<Tiering>) {
    let (host, job) = (Rc::clone(&tiering.host), Job::default());
    let mut audit = Audit { tiering, spent: 0, missing: BTreeMap::new() };
    audit.pause(FIRST_PAUSE_INTERVALS).await;
    while !host.is_stopping() {
        job.run(|| "check the objects in the bucket".to_owned(), audit.pass()).await;
        audit.pause(PAUSE_INTERVALS).await;
    }
}

impl Audit {
    async fn pause(&self, intervals: u64) {
        let host = &self.tiering.host;
        host.sleep_ms(host.settings().checkpoint_interval_ms.max(1).saturating_mul(intervals))
            .await;
    }

    async fn spend(&mut self, cost: u64) {
        if self.spent + cost > COST_PER_INTERVAL {
            self.spent = 0;
            self.pause(1).await;
        }
        self.spent += cost;
    }

    async fn pass(&mut self) -> Result<(), TieringError> {
        let (image, node_id) = (self.tiering.host.image(), self.tiering.host.node_id());
        let mut led = Vec::new();
        for topic in image.topics.iter().filter(|it| is_tiered(&image.configs, &it.name)) {
            let own = topic.partitions.iter().filter(|it| it.leader == node_id);
            led.extend(own.map(|it| TopicPartition { topic_id: topic.id, partition: it.index }));
        }
        drop(image);
        self.missing.retain(|id, _| led.contains(id));
        self.publish();
        let mut result = Ok(());
        for partition in led {
            match self.check_partition(partition).await {
                Ok(missing) if missing.count == 0 => drop(self.missing.remove(&partition)),
                Ok(missing) => drop(self.missing.insert(partition, missing)),
                // The log has moved or is closed.
                Err(TieringError::Log(_)) => {}
                Err(error) => result = Err(error),
            }
            self.publish();
        }
        if let Some(problem) = self.tiering.stats.borrow().missing_objects.problem() {
            tracing::error!("{problem}");
        }
        result
    }

    fn publish(&self) {
        let first = self.missing.values().next().cloned().unwrap_or_default();
        let count = self.missing.values().map(|it| it.count).sum();
        self.tiering.stats.borrow_mut().missing_objects = MissingObjects { count, ..first };
    }

    async fn check_partition(
        &mut self,
        id: TopicPartition,
    ) -> Result<MissingObjects, TieringError> {
        let tiering = Rc::clone(&self.tiering);
        let Tiering { host, catalog, config, .. } = &*tiering;
        let (mut missing, mut after) = (MissingObjects::default(), (0, None));
        let mut note = |key: &str| {
            missing = MissingObjects { count: missing.count + 1, example: config.describe(key) };
        };
        let mut has_checked_plan = false;
        loop {
            let log = local_log::describe(&**host, id).await?;
            let history = local_log::history_from(&log, log.offsets.log_start());
            let step: Vec<_> = (catalog.current(id).await?.finished_from(after.0))
                .filter(|it| (it.start, Some(it.id)) > after && !it.shared_with(history).is_empty())
                .take(SEGMENTS_PER_STEP)
                .collect();
            let Some(last) = step.last() else { return Ok(missing) };
            after = (last.start, Some(last.id));
            // Another cluster may have deleted them, or the bucket may be the wrong one.
            ownership::ensure(&tiering).await?;
            for (segment, keys, lacking) in self.incomplete(id, &log.topic, &step).await? {
                let is_manifest = lacking == [keys.manifest.as_str()];
                self.spend(is_manifest.into()).await;
                // A deletion is recorded before it removes the objects.
                let current = catalog.current(id).await?.get(segment.start, segment.id);
                let is_gone = current.is_none_or(|it| !it.is_finished());
                if !(is_gone
                    || is_manifest
                        && lost_manifest::rewrite(&tiering, (id, &log.topic), segment, &keys)
                            .await?)
                {
                    lacking.iter().for_each(|key| note(key));
                }
            }
            // Only the plan tells the next restore which rewritten segments count.
            if !has_checked_plan && step.iter().any(|it| it.broker == REWRITER) {
                has_checked_plan = true;
                let key = format::plan_key(&config.key_prefix, host.cluster_id());
                match tiering.store.get_range(&key, 0..1).await {
                    Err(error) if error.kind == ErrorKind::NotFound => note(&key),
                    found => drop(found?),
                }
            }
        }
    }

    /// The segments that lack objects, with the keys of these. Checksums are optional.
    async fn incomplete<'a>(
        &mut self,
        id: TopicPartition,
        topic: &str,
        segments: &'a [RemoteSegment],
    ) -> Result<Vec<(&'a RemoteSegment, ObjectKeys, Vec<String>)>, TieringError> {
        let prefix = &self.tiering.config.key_prefix;
        let folder = SegmentName::topic_folder(prefix, topic, id.topic_id);
        let folder = format!("{folder}{}/", id.partition);
        let starts = || segments.iter().map(|it| it.start);
        let (first, last) = (starts().min().unwrap_or(0), starts().max().unwrap_or(0));
        let listed = self.list(&folder, first, last).await?;
        let check = |segment: &'a RemoteSegment| {
            // The plugin's data can name keys elsewhere.
            let keys = self.tiering.keys(id, topic, segment).ok();
            let keys = keys.filter(|it| it.log.starts_with(&folder))?;
            let mut lacking = vec![keys.indexes.clone(), keys.manifest.clone(), keys.log.clone()];
            lacking.retain(|key| listed.binary_search(key).is_err());
            (!lacking.is_empty()).then_some((segment, keys, lacking))
        };
        Ok(segments.iter().filter_map(check).collect())
    }

    /// The keys of the segments that start at the offsets from `first` to `last`, sorted.
    async fn list(
        &mut self,
        folder: &str,
        first: Offset,
        last: Offset,
    ) -> Result<Vec<String>, TieringError> {
        let (mut after, mut keys) = (format!("{folder}{first:020}"), Vec::new());
        // A hyphen follows the offset, and sorts before a dot.
        let end = format!("{folder}{last:020}.");
        loop {
            self.spend(PAGE_COST).await;
            let page = self.tiering.store.list(folder, Some(&after), KEYS_PER_PAGE).await?;
            let next = page.get(KEYS_PER_PAGE - 1).map(|it| it.key.clone()).filter(|it| *it < end);
            let prefix = &self.tiering.config.key_prefix;
            let page = page.into_iter().map(|it| it.key);
            keys.extend(page.filter(|key| SegmentName::of_key(prefix, key).is_some()));
            let Some(next) = next else { break };
            after = next;
        }
        keys.sort_unstable();
        Ok(keys)
    }
}
