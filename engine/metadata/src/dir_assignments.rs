//! Chooses the log directories of this broker's replicas in a cluster (KIP-858).
//!
//! The controllers leave the choice to the broker. It publishes its choice to its shards at once, as part of the metadata, and reports it to
//! the controllers, whose log contains it later.
//!
//! The controllers elect a replica only if its directory is online. That keeps three kinds of replicas from leading. One whose records are
//! lost has no directory of this broker until it can be copied again. One of a [refused](super::support) topic is reported as lost. So is
//! one that is withdrawn for a while, unless it is the last in-sync replica.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_formats::types::{NodeId, TopicPartition, Uuid};

use super::broker_config::DynamicSettings;
use super::configs::ResourceKind;
use super::delta::{MetadataDelta, MetadataUpdate, PartitionOfTopic, TopicChange};
use super::image::MetadataImage;
use super::placement::LogDirs;
use super::preferred_dirs::{PreferLogDir, PreferredDirs};
use super::record::LEVEL_DIRECTORIES;
use super::support;
use super::topics::{DIRECTORY_LOST, NO_LEADER, PartitionImage};

/// The log directories that the metadata of the cluster do not name yet.
#[derive(Debug, Default)]
pub struct DirAssignments {
    node_id: NodeId,
    log_dirs: LogDirs,
    has_store: bool,
    unrecorded: BTreeMap<TopicPartition, Assignment>,
    preferred: PreferredDirs,
    /// The directories that replicas move to as soon as the metadata name them.
    moving: BTreeMap<TopicPartition, Uuid>,
    /// Replicas that were lost before the start, until the broker is registered. The first metadata may be too old to have them.
    lost: BTreeSet<TopicPartition>,
    withdrawn: BTreeSet<Replicas>,
    /// The epoch of this process's registration, once the controllers have told it.
    broker_epoch: Option<i64>,
    /// Whether the published metadata contain that registration.
    is_registered: bool,
    /// The metadata that the shards have, with the directories that the replicas are in.
    published: Arc<MetadataImage>,
}

/// Some of the replicas of this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Replicas {
    /// All in the log directory with this id.
    InLogDir(Uuid),
    /// The one of this partition.
    Of(TopicPartition),
}

/// Where a replica is, if the metadata of the cluster say something else or have to be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Assignment {
    actual: Uuid,
    /// What the controllers have to be told, if anything.
    to_report: Option<Uuid>,
}

impl DirAssignments {
    /// Assigns the replicas in the first metadata after a start. `moved` are those that were found in another directory than recorded, or
    /// in [`DIRECTORY_LOST`] if their records are known to be missing.
    ///
    /// A replica that was found nowhere gets a directory now only if it was never created. If any directory is unavailable, the replica
    /// might be there, so it stays offline.
    #[must_use]
    pub fn new(
        node_id: NodeId,
        log_dirs: LogDirs,
        image: &MetadataImage,
        moved: &BTreeMap<TopicPartition, Uuid>,
        settings: &DynamicSettings,
    ) -> Self {
        let online =
            log_dirs.uncordoned(log_dirs.available().collect(), &settings.cordoned_log_dirs);
        let mut unplaced = Vec::new();
        let needs_choice = Self::needs_choice(&log_dirs, image);
        let lost = moved.iter().filter(|(_, dir)| **dir == DIRECTORY_LOST);
        let lost = lost.map(|(at, _)| *at).collect();
        let has_store = settings.topic_defaults.has_store;
        let mut assignments = Self { node_id, log_dirs, has_store, lost, ..Self::default() };
        for of in image.topics.iter_by_id().flat_map(PartitionOfTopic::all) {
            let Some(recorded) = of.partition.directory_on(node_id) else { continue };
            let log_dirs = &assignments.log_dirs;
            let is_new = !log_dirs.contains(recorded) && log_dirs.index_of(recorded).is_some();
            let is_replaced = inject_fault!(ReplaceBeforeRegistration)
                && !log_dirs.contains(recorded)
                && of.partition.is_in_sync_elsewhere(node_id);
            let found = moved.get(&of.id()).copied();
            if found.is_none() && needs_choice && (is_new || is_replaced) {
                unplaced.push(of);
            }
            assignments.assign(image, of, found.unwrap_or(recorded));
        }
        assignments.spread(image, &unplaced, &online);
        assignments.published = Arc::new(assignments.with_actual_dirs(image));
        assignments
    }

    /// The metadata that the shards have, or will have next after a start.
    #[must_use]
    pub const fn published(&self) -> &Arc<MetadataImage> {
        &self.published
    }

    /// The replicas whose directories have to be reported, with these directories.
    pub fn unrecorded(&self) -> impl Iterator<Item = (TopicPartition, Uuid)> {
        self.unrecorded.iter().filter_map(|(at, assignment)| Some((*at, assignment.to_report?)))
    }

    /// Notes the epoch with which this process is registered, or -1 if it is not yet.
    pub fn set_broker_epoch(&mut self, epoch: i64) {
        self.broker_epoch = (epoch >= 0).then_some(epoch);
    }

    /// Notes that a replica moves to another directory. Without this, a directory in the metadata does not move it: it may come from an
    /// earlier report that reached the controllers late.
    pub fn expect_move(&mut self, at: TopicPartition, log_dir: Uuid) {
        self.moving.insert(at, log_dir);
    }

    /// Remembers the directory for replicas that this broker may get.
    pub fn prefer(&mut self, choice: &PreferLogDir) {
        self.preferred.insert(&self.published, self.node_id, choice);
    }

    /// Takes replicas out of the in-sync replicas and of elections, or lets them return. `image` is that of the last update.
    pub fn withdraw(&mut self, image: &MetadataImage, replicas: Replicas, is_withdrawn: bool) {
        if is_withdrawn {
            self.withdrawn.insert(replicas);
        } else {
            self.withdrawn.remove(&replicas);
        }
        for of in image.topics.iter_by_id().flat_map(PartitionOfTopic::all) {
            let published = self.published.topics.partition(of.id());
            if let Some(actual) = published.and_then(|it| it.directory_on(self.node_id))
                && [Replicas::InLogDir(actual), Replicas::Of(of.id())].contains(&replicas)
            {
                self.assign(image, of, actual);
            }
        }
    }

    /// Whether a replica may need another directory than the metadata say. Old metadata name none, which is enough for a single directory.
    fn needs_choice(log_dirs: &LogDirs, image: &MetadataImage) -> bool {
        log_dirs.count() > 1 || image.features.metadata_version() >= LEVEL_DIRECTORIES
    }

    /// Spreads new replicas over the directories in `online`. Returns the update with the directories that the replicas are in.
    #[must_use]
    pub fn apply(&mut self, update: MetadataUpdate, online: &[Uuid]) -> MetadataUpdate {
        let MetadataUpdate { image, delta } = update;
        let mut topics: BTreeSet<_> = self.unrecorded.keys().map(|at| at.topic_id).collect();
        let mut unplaced = Vec::new();
        let registration = image.cluster.broker(self.node_id).map(|broker| broker.epoch);
        let has_registered =
            !self.is_registered && registration.is_some() && registration == self.broker_epoch;
        self.is_registered |= has_registered;
        for of in self.affected(&image, &delta, has_registered) {
            if let Some(actual) = self.locate(&image, of, &mut unplaced, online) {
                self.assign(&image, of, actual);
            }
        }
        let node_id = self.node_id;
        let has_replica = |at: &TopicPartition| {
            let partition = image.topics.partition(*at);
            partition.is_some_and(|partition| partition.replicas.contains(&node_id))
        };
        self.preferred.remove_placed(&delta, node_id);
        self.moving.retain(|at, _| has_replica(at));
        self.unrecorded.retain(|at, _| has_replica(at));
        self.spread(&image, &unplaced, online);
        topics.extend(self.unrecorded.keys().map(|at| at.topic_id));
        let image = match topics.is_empty() {
            true => image,
            false => Arc::new(self.with_actual_dirs(&image)),
        };
        let before = std::mem::replace(&mut self.published, Arc::clone(&image));
        if has_registered {
            self.lost.clear();
            self.log_last_replicas();
        }
        if topics.is_empty() {
            return MetadataUpdate { image, delta };
        }
        topics.extend(delta.topics.keys());
        let topics = topics.into_iter().filter_map(|id| {
            let [before, after] = [&before, &image].map(|image| image.topics.by_id(id).cloned());
            (before != after).then_some((id, TopicChange { before, after }))
        });
        let delta = MetadataDelta { topics: topics.collect(), ..(*delta).clone() };
        MetadataUpdate { image, delta: Arc::new(delta) }
    }

    /// The partitions whose assignment an update may change.
    fn affected<'a>(
        &self,
        image: &'a MetadataImage,
        delta: &'a MetadataDelta,
        has_registered: bool,
    ) -> Vec<PartitionOfTopic<'a>> {
        let mut affected: Vec<_> = if has_registered {
            image.topics.iter_by_id().flat_map(PartitionOfTopic::all).collect()
        } else {
            let configured = delta.configs.keys().filter(|of| of.kind == ResourceKind::TOPIC);
            let configured = configured.filter_map(|of| image.topics.by_name(&of.name));
            let moving = self.moving.keys().filter_map(|at| image.topics.by_id(at.topic_id));
            let changed = delta.partitions_created().chain(delta.partitions_changed());
            changed.chain(configured.chain(moving).flat_map(PartitionOfTopic::all)).collect()
        };
        affected.retain(|of| of.partition.replicas.contains(&self.node_id));
        affected.sort_by_key(PartitionOfTopic::id);
        affected.dedup_by_key(|of| of.id());
        affected
    }

    /// The directory of a replica after an update. If it needs a new one, it is also added to `unplaced`.
    fn locate<'a>(
        &mut self,
        image: &MetadataImage,
        of: PartitionOfTopic<'a>,
        unplaced: &mut Vec<PartitionOfTopic<'a>>,
        online: &[Uuid],
    ) -> Option<Uuid> {
        let at = of.id();
        let recorded = of.partition.directory_on(self.node_id)?;
        if self.moving.get(&at) == Some(&recorded) {
            return self.moving.remove(&at);
        }
        let needs_choice = Self::needs_choice(&self.log_dirs, image);
        let before = self.published.topics.partition(at);
        let before = before.and_then(|before| before.directory_on(self.node_id));
        let before = before.or_else(|| self.lost.contains(&at).then_some(DIRECTORY_LOST));
        match before.map(|dir| (dir, self.log_dirs.index_of(dir))) {
            Some((dir, Some(index))) => {
                return self.log_dirs.id(index).filter(|_| needs_choice).or(Some(dir));
            }
            Some((dir, None)) if !self.can_replace(of.partition) => return Some(dir),
            None if !needs_choice || self.log_dirs.contains(recorded) => return Some(recorded),
            Some((_, None)) | None => {}
        }
        let preferred =
            self.preferred.get(&of.topic.name, at.partition).filter(|dir| online.contains(dir));
        if preferred.is_none() {
            unplaced.push(of);
        }
        preferred.or(before).or(Some(recorded))
    }

    /// Chooses directories among `online` for replicas, which are ordered by topic.
    fn spread(
        &mut self,
        image: &MetadataImage,
        unplaced: &[PartitionOfTopic<'_>],
        online: &[Uuid],
    ) {
        if unplaced.is_empty() {
            return;
        }
        let actual = self.with_actual_dirs(image).topics;
        let mut loads = actual.dir_loads().clone();
        for replicas in unplaced.chunk_by(|one, next| one.topic.id == next.topic.id) {
            let topic = replicas.first().and_then(|of| actual.by_id(of.topic.id));
            let placed = topic.into_iter().flat_map(|topic| topic.directories_on(self.node_id));
            let leaders: Vec<_> =
                replicas.iter().map(|of| of.partition.preferred_leader()).collect();
            for (of, dir) in replicas.iter().zip(loads.spread(online, placed, &leaders)) {
                self.assign(image, *of, dir);
            }
        }
    }

    /// Whether a replica whose records are missing can begin again: no directory is unavailable, where they might be, and it cannot be
    /// elected before it has copied them.
    fn can_replace(&self, partition: &PartitionImage) -> bool {
        self.is_registered
            && self.log_dirs.available().count() == self.log_dirs.count()
            && partition.can_be_copied_to(self.node_id)
    }

    /// Notes that a replica is in the directory `actual`, and what the controllers have to learn.
    fn assign(&mut self, image: &MetadataImage, of: PartitionOfTopic<'_>, actual: Uuid) {
        let recorded = of.partition.directory_on(self.node_id);
        let is_refused =
            support::topic_refusal(&image.configs, &of.topic.name, self.has_store).is_some();
        let is_withdrawn = of.partition.is_in_sync_elsewhere(self.node_id)
            && (self.withdrawn.contains(&Replicas::InLogDir(actual))
                || self.withdrawn.contains(&Replicas::Of(of.id())));
        let wanted = if is_refused || is_withdrawn { DIRECTORY_LOST } else { actual };
        // The report that brings a replica back elects no leader, because the controllers still judge by the earlier directory. The next does.
        let broker = image.cluster.broker(self.node_id);
        let awaits_election = of.partition.leader == NO_LEADER
            && of.partition.isr.iter().chain(&of.partition.elr).any(|id| *id == self.node_id)
            && self.log_dirs.contains(wanted)
            && broker.is_some_and(|broker| broker.is_active() && broker.is_online(wanted));
        let to_report = (recorded != Some(wanted) || awaits_election).then_some(wanted);
        if to_report.is_some() || recorded != Some(actual) {
            self.unrecorded.insert(of.id(), Assignment { actual, to_report });
        } else {
            self.unrecorded.remove(&of.id());
        }
    }

    /// Logs the partitions that stay offline because this broker had their last in-sync replica, and does not have it any more.
    fn log_last_replicas(&self) {
        let all = self.published.topics.iter().flat_map(PartitionOfTopic::all);
        let mut offline = all.filter(|of| {
            of.partition.isr == [self.node_id]
                && self.log_dirs.index_for_partition(of.partition).is_none()
        });
        if let Some(first) = offline.next() {
            tracing::error!(
                partitions = offline.count() + 1,
                first = format!("{}-{}", first.topic.name, first.partition.index),
                "PARTITIONS ARE OFFLINE: this broker had their last in-sync replica, and its records are missing; restart the \
                 broker with their log directory, or accept the loss as \"Replace a broker\" in docs/operate/cluster.md describes"
            );
        }
    }

    fn with_actual_dirs(&self, image: &MetadataImage) -> MetadataImage {
        let mut image = image.clone();
        for (at, assignment) in &self.unrecorded {
            let Some(partition) = image.topics.partition(*at) else { continue };
            let mut partition = PartitionImage::clone(partition);
            let replica = partition.replicas.iter().position(|&id| id == self.node_id);
            if let Some(dir) = replica.and_then(|replica| partition.directories.get_mut(replica)) {
                *dir = assignment.actual;
                Arc::make_mut(&mut image.topics).put_partition(at.topic_id, partition);
            }
        }
        image
    }
}

#[cfg(test)]
#[path = "dir_assignments_tests.rs"]
mod tests;
