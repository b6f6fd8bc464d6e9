//! Saves what a restore from the bucket needs besides the segments.
//!
//! All brokers take part in the same rounds without any messages, because the time of a round is a multiple of the interval. They look at
//! their logs a margin after that time. If their clocks differ by less, each transaction that was decided up to the time of the round has
//! all its records below the ends that they save. `tools/offline/src/bucket_restore/cut.rs` builds on that.

mod audit;
#[cfg(test)]
mod audit_tests;
pub mod format;
mod group_offsets;
pub(crate) mod identity;
mod lost_manifest;
#[cfg(test)]
mod tests;
mod thinning;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::shard::tiering::DescribeLog;
use millrace_formats::types::{TimestampMs, TopicPartition};
use millrace_io::join_all::join_all;
use millrace_metadata::MetadataImage;
use millrace_metadata::bootstrap::store_implied_features;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::controller::topic_name::{
    CONSUMER_OFFSETS, REMOTE_LOG_METADATA, SHARE_GROUP_STATE, TRANSACTION_STATE, is_internal,
};
use millrace_metadata::image_builder::ImageBuilder;
use millrace_metadata::mirrors;
use millrace_metadata::record::MetadataRecord;
use millrace_metadata::topic_config::TopicConfig;
use millrace_metadata::topics::TopicImage;
use millrace_store::StoreError;

use self::format::{Checkpoint, Content, ObjectName, SavedLog, SavedMetadata, SavedTopic};
use self::group_offsets::GroupOffsets;
use crate::host::Urgency;
use crate::{Host, Tiering, TieringError, ownership};

/// The margin is half of the interval, up to this.
const MARGIN_MS_MAX: i64 = 10_000;
/// Old objects are deleted after this many writes.
const WRITES_PER_THINNING: u64 = 16;
/// After this many rounds, a broker checks that the bucket still has what it has written last.
const ROUNDS_PER_CHECK: u64 = 10;
const DESCRIPTIONS_IN_FLIGHT: usize = 64;

#[derive(Clone, Copy)]
struct Round {
    time_ms: TimestampMs,
    margin_ms: i64,
}

struct Saver {
    tiering: Rc<Tiering>,
    folder: String,
    /// What this broker has written last.
    image: Arc<MetadataImage>,
    checkpoint: Bytes,
    groups: BTreeMap<TopicPartition, GroupOffsets>,
    writes_until_thinning: u64,
    written: BTreeMap<Content, ObjectName>,
    rounds: u64,
}

/// Runs the rounds until the broker stops.
pub(crate) async fn run(tiering: Rc<Tiering>) {
    let host = Rc::clone(&tiering.host);
    let interval_ms = host.settings().checkpoint_interval_ms.cast_signed().max(1);
    let margin_ms = (interval_ms / 2).min(MARGIN_MS_MAX);
    let mut saver = Saver {
        folder: format::folder(&tiering.config.key_prefix, host.cluster_id()),
        tiering,
        image: Arc::default(),
        checkpoint: Bytes::new(),
        groups: BTreeMap::new(),
        writes_until_thinning: 0,
        written: BTreeMap::new(),
        rounds: 0,
    };
    host.spawn(audit::run(Rc::clone(&saver.tiering)));
    // The logs are still opening. The metadata also tell a repeated restore that this node has run.
    if let Err(error) = saver.save_metadata(host.wall_ms() - margin_ms).await {
        tracing::debug!(%error, "cannot save the metadata in the bucket yet");
    }
    let (mut last, mut is_failing) = ((host.wall_ms() - margin_ms).div_euclid(interval_ms), false);
    while !host.is_stopping() {
        let due_ms = host.wall_ms() - margin_ms;
        let index = due_ms.div_euclid(interval_ms);
        if index == last {
            host.sleep_ms((interval_ms - due_ms.rem_euclid(interval_ms)).unsigned_abs()).await;
            continue;
        }
        // The offsets would be ahead of a clock that was set back, and would miss tombstones after a long outage.
        let is_set_back = std::mem::replace(&mut last, index) > index;
        if is_set_back || is_failing {
            saver.groups.clear();
        }
        if is_set_back {
            (saver.checkpoint, saver.writes_until_thinning) = (Bytes::new(), 0);
        }
        let result = saver.save(Round { time_ms: index * interval_ms, margin_ms }).await;
        if let Err(error) = &result {
            saver.tiering.stats.borrow_mut().checkpoints.errors += 1;
            if !is_failing && !host.is_stopping() {
                tracing::warn!(%error, "cannot write a checkpoint to the bucket: a restore would use an older one");
            }
        }
        saver.tiering.stats.borrow_mut().checkpoint_error =
            result.as_ref().err().filter(|_| is_failing).map(ToString::to_string);
        is_failing = result.is_err();
    }
}

impl Saver {
    async fn save(&mut self, round: Round) -> Result<(), TieringError> {
        let host = Rc::clone(&self.tiering.host);
        self.rounds += 1;
        if self.rounds.is_multiple_of(ROUNDS_PER_CHECK) {
            self.forget_removed().await?;
        }
        self.save_metadata(round.time_ms).await?;
        let image = Arc::clone(&self.image);
        let has_transactions = image.topics.by_name(TRANSACTION_STATE).is_some();
        let mut checkpoint = Checkpoint { has_transactions, ..Checkpoint::default() };
        let mut coordinators = Vec::new();
        for topic in image.topics.iter() {
            checkpoint
                .topics
                .push(SavedTopic { id: topic.id, partitions: topic.partitions.len() as i32 });
            if matches!(&*topic.name, CONSUMER_OFFSETS | SHARE_GROUP_STATE) {
                coordinators.extend(describe(&*host, topic, None).await);
            } else if !is_internal(&topic.name) && &*topic.name != REMOTE_LOG_METADATA {
                let resumed = resumed_config(&*host, &image, topic);
                checkpoint.logs.extend(describe(&*host, topic, resumed.as_ref()).await);
            }
        }
        let groups =
            group_offsets::read(&*host, std::mem::take(&mut self.groups), &coordinators, round)
                .await;
        let previous = std::mem::take(&mut self.checkpoint);
        let encode = move || {
            for (id, it) in &groups {
                let list =
                    if it.is_share_state { &mut checkpoint.shares } else { &mut checkpoint.groups };
                list.push(it.save(id.partition, round.time_ms));
            }
            format::encode(&checkpoint).map(|bytes| (bytes != previous, bytes, groups))
        };
        let (has_changed, bytes, groups) = host.compute(Urgency::Background, encode).await??;
        // A cut through transactions needs every leader, also one that is idle.
        if has_changed || has_transactions {
            self.write(Content::Checkpoint, round.time_ms, bytes.clone()).await?;
        }
        (self.checkpoint, self.groups) = (bytes, groups);
        if self.writes_until_thinning == 0 {
            self.thin().await?;
        }
        self.tiering.stats.borrow_mut().checkpoints.count += 1;
        Ok(())
    }

    /// Makes the round write again what a lifecycle rule or an operator has removed. An idle broker would never do so otherwise.
    async fn forget_removed(&mut self) -> Result<(), TieringError> {
        let names = ObjectName::list(&*self.tiering.store, &self.folder).await?;
        for (content, name) in self.written.extract_if(.., |_, name| !names.contains(name)) {
            let object = self.tiering.config.describe(&name.key(&self.folder));
            tracing::warn!(
                object,
                "an object that a restore needs has disappeared: writing it again (exempt the prefix from lifecycle rules)"
            );
            match content {
                Content::Metadata => self.image = Arc::default(),
                Content::Checkpoint => self.checkpoint = Bytes::new(),
            }
        }
        Ok(())
    }

    async fn save_metadata(&mut self, time_ms: TimestampMs) -> Result<(), TieringError> {
        let host = Rc::clone(&self.tiering.host);
        // A leader that was replaced before the time of the round must not save the end of its log.
        host.barrier().await?;
        let (image, node_id) = (host.image(), host.node_id());
        let (new, old) = (Arc::clone(&image), Arc::clone(&self.image));
        let is_sensitive = host.sensitive_settings();
        let encode = move || {
            if new.provenance == old.provenance || new.is_same_state(&old) {
                return Ok(None);
            }
            let public = without_secrets(&store_implied_features(&new, node_id), is_sensitive)?;
            format::encode(&SavedMetadata::new(&public, time_ms)?).map(Some)
        };
        if let Some(bytes) = host.compute(Urgency::Background, encode).await?? {
            // The offset goes back when a node returns from a backup.
            let names = ObjectName::list(&*self.tiering.store, &self.folder).await?;
            let own =
                names.iter().rfind(|it| it.content == Content::Metadata && it.broker == node_id);
            let number = match own.filter(|it| it.number > image.provenance.offset) {
                Some(last) => last.number.saturating_add(1),
                None => image.provenance.offset,
            };
            self.write(Content::Metadata, number, bytes).await?;
        }
        self.image = image;
        Ok(())
    }

    async fn write(
        &mut self,
        content: Content,
        number: i64,
        bytes: Bytes,
    ) -> Result<(), TieringError> {
        let (tiering, size) = (&self.tiering, bytes.len() as u64);
        let name = ObjectName { content, number, broker: tiering.host.node_id() };
        ownership::ensure(tiering).await?;
        tiering.store.put(&name.key(&self.folder), vec![bytes]).await?;
        tiering.stats.borrow_mut().checkpoints.bytes += size;
        self.written.insert(content, name);
        self.writes_until_thinning = self.writes_until_thinning.saturating_sub(1);
        Ok(())
    }

    async fn thin(&mut self) -> Result<(), TieringError> {
        let tiering = &self.tiering;
        let names = ObjectName::list(&*tiering.store, &self.folder).await?;
        let (broker, now_ms) = (tiering.host.node_id(), tiering.host.wall_ms());
        let obsolete = move || thinning::obsolete(names, broker, now_ms);
        let obsolete = tiering.host.compute(Urgency::Background, obsolete).await?;
        if !obsolete.is_empty() {
            ownership::ensure(tiering).await?;
            tiering
                .store
                .delete(obsolete.iter().map(|name| name.key(&self.folder)).collect())
                .await?;
        }
        self.writes_until_thinning = WRITES_PER_THINNING;
        Ok(())
    }
}

/// The settings of a topic after the suspension of retention, if the saved metadata have that. A restored cluster can then end it.
fn resumed_config(
    host: &dyn Host,
    image: &MetadataImage,
    topic: &TopicImage,
) -> Option<TopicConfig> {
    let own = BrokerOverrides::of(&image.configs, host.node_id());
    BrokerOverrides { broker: Default::default(), ..own }.suspends_retention().then(|| {
        let settings = image.configs.get_topic(&topic.name).cloned().unwrap_or_default();
        TopicConfig::parse_lenient(&settings, &host.topic_defaults()).0
    })
}

/// The open logs of a topic that this broker leads. `config` replaces their settings.
async fn describe(
    host: &dyn Host,
    topic: &TopicImage,
    config: Option<&TopicConfig>,
) -> Vec<SavedLog> {
    let mut logs = Vec::new();
    for some in topic.partitions.chunks(DESCRIPTIONS_IN_FLIGHT) {
        let calls =
            some.iter().filter(|it| it.leader == host.node_id()).map(|partition| async move {
                let id = TopicPartition { topic_id: topic.id, partition: partition.index };
                let log = host.call(host.owner(id), DescribeLog(id)).await.ok()?;
                let [retention_ms, retention_bytes] =
                    format::retention(config.unwrap_or(&log.config));
                (log.is_leader && log.version.leader_epoch == partition.leader_epoch).then(|| {
                    SavedLog {
                        topic_id: topic.id,
                        partition: partition.index,
                        leader_epoch: partition.leader_epoch,
                        start: log.offsets.log_start(),
                        end: log.offsets.log_end(),
                        has_transactions: log.has_transactions,
                        retention_ms,
                        retention_bytes,
                        epochs: if log.is_tiered {
                            log.epochs.to_text().into()
                        } else {
                            Bytes::new()
                        },
                    }
                })
            });
        logs.extend(join_all(calls).await.into_iter().flatten());
    }
    logs
}

/// Also leaves out all settings of single brokers, because key stores are useless without their passwords.
fn without_secrets(
    image: &MetadataImage,
    is_sensitive: fn(&str) -> bool,
) -> Result<Arc<MetadataImage>, StoreError> {
    let is_secret = |record: &MetadataRecord| match record {
        MetadataRecord::Config(it) if it.resource_type == ResourceKind::BROKER.0 => {
            !it.resource_name.is_empty() || is_sensitive(&it.name)
        }
        MetadataRecord::Config(it) => mirrors::is_secret(it),
        other => matches!(other, MetadataRecord::DelegationToken(_)),
    };
    let mut builder = ImageBuilder::new(&MetadataImage::default());
    for record in image.to_records().into_iter().filter(|record| !is_secret(record)) {
        builder.apply(record).map_err(|error| StoreError::corrupt(error.to_string()))?;
    }
    Ok(builder.finish(image.provenance).image)
}
