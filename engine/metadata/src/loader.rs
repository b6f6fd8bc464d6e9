//! Loads the metadata log: a snapshot, if there is one, and the batches after it.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_formats::record::control::{ControlRecord, Voter};
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs, TopicId};

use super::batches::{self, BatchContent, MetadataBatchError};
use super::delta::MetadataUpdate;
use super::features::METADATA_VERSION;
use super::image::{MetadataImage, Provenance};
use super::image_builder::{ApplyError, ImageBuilder};
use super::record::{FeatureLevel, MetadataRecord, UserScramCredential};
use super::snapshot::{Snapshot, SnapshotId};

/// The names of topics whose deletion was replayed.
pub type DeletedTopics = BTreeMap<TopicId, Arc<str>>;

/// The metadata log cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// A batch cannot be decoded.
    #[error(transparent)]
    Batch(#[from] MetadataBatchError),
    /// A record contradicts the previous ones.
    #[error("record at offset {offset}: {error}")]
    Apply {
        /// The offset of the record.
        offset: Offset,
        /// The cause.
        error: ApplyError,
    },
    /// Records are missing.
    #[error("expected a batch at offset {expected}, found one at offset {found}")]
    OffsetGap {
        /// The offset after the previous batch.
        expected: Offset,
        /// The offset of the batch.
        found: Offset,
    },
    /// The epoch of a batch is lower than that of the previous one.
    #[error("the batch at offset {offset} has epoch {epoch}, the one before it {last}")]
    StaleEpoch {
        /// The offset of the batch.
        offset: Offset,
        /// The epoch of the batch.
        epoch: LeaderEpoch,
        /// The epoch of the previous batch.
        last: LeaderEpoch,
    },
}

/// Reads the metadata log from its start or from a snapshot, and builds images from its records.
#[derive(Debug)]
pub struct MetadataLoader {
    builder: ImageBuilder,
    next_offset: Offset,
    epoch: LeaderEpoch,
    timestamp_ms: TimestampMs,
    kraft_version: i16,
    voters: Vec<Voter>,
    has_records: bool,
    bytes: u64,
    /// The topics that records have deleted since the last update, and those of the last update.
    deleting: DeletedTopics,
    deleted: DeletedTopics,
}

/// The state at the end of the metadata log.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadedMetadata {
    /// The metadata, without the records of an unfinished metadata transaction.
    pub image: Arc<MetadataImage>,
    /// The offset after the last batch.
    pub next_offset: Offset,
    /// The epoch of the last batch, or 0.
    pub epoch: LeaderEpoch,
    /// Whether the log ends with an unfinished metadata transaction, which has to be aborted.
    pub in_transaction: bool,
    /// Whether the log has ever had a record, apart from the bootstrap snapshot.
    pub has_records: bool,
    /// The level of `kraft.version`, or 0.
    pub kraft_version: i16,
    /// The voters of the quorum; empty while `kraft.version` is 0.
    pub voters: Vec<Voter>,
    /// Size of the batches, apart from those in the snapshot.
    pub bytes: u64,
    /// The credentials that the log gets with the bootstrap records.
    pub initial_credentials: Vec<UserScramCredential>,
    /// The features that the log begins with if the node was formatted, `metadata.version` first.
    pub initial_features: Vec<FeatureLevel>,
    /// The topics that the records after the snapshot have deleted.
    pub deleted_topics: DeletedTopics,
}

impl LoadedMetadata {
    /// Whether the log lacks the records that a new cluster begins with.
    #[must_use]
    pub fn needs_bootstrap(&self) -> bool {
        !self.has_records || self.image.features.level(METADATA_VERSION) == 0
    }

    /// The control records that describe the quorum. A snapshot has to repeat them; there are none
    /// while `kraft.version` is 0.
    #[must_use]
    pub fn quorum_records(&self) -> Vec<ControlRecord> {
        quorum_records(self.kraft_version, &self.voters)
    }
}

fn quorum_records(kraft_version: i16, voters: &[Voter]) -> Vec<ControlRecord> {
    if kraft_version == 0 {
        return Vec::new();
    }
    let version = ControlRecord::KraftVersion(kraft_version);
    if voters.is_empty() {
        return vec![version];
    }
    vec![version, ControlRecord::KraftVoters(voters.to_vec())]
}

impl Default for MetadataLoader {
    fn default() -> Self {
        Self::new()
    }
}

impl MetadataLoader {
    /// Starts at offset 0.
    #[must_use]
    pub fn new() -> Self {
        Self {
            builder: ImageBuilder::new(&MetadataImage::default()),
            next_offset: 0,
            epoch: 0,
            timestamp_ms: -1,
            kraft_version: 0,
            voters: Vec::new(),
            has_records: false,
            bytes: 0,
            deleting: DeletedTopics::new(),
            deleted: DeletedTopics::new(),
        }
    }

    /// Starts after a snapshot.
    #[must_use]
    pub fn from_snapshot(id: SnapshotId, snapshot: Snapshot) -> Self {
        let mut builder = ImageBuilder::new(&snapshot.image);
        builder.set_kraft_version(snapshot.kraft_version);
        Self {
            builder,
            next_offset: id.end_offset,
            epoch: id.epoch,
            timestamp_ms: snapshot.image.provenance.timestamp_ms,
            kraft_version: snapshot.kraft_version,
            voters: snapshot.voters,
            has_records: id.end_offset > 0,
            ..Self::new()
        }
    }

    /// The next offset that the loader needs. Batches before it are skipped.
    #[must_use]
    pub const fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// The epoch of the last batch, or 0.
    #[must_use]
    pub(super) const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The metadata after the batches so far, including those of an open metadata transaction.
    #[must_use]
    pub const fn image(&self) -> &MetadataImage {
        self.builder.image()
    }

    /// Whether a metadata transaction is open.
    #[must_use]
    pub(super) const fn in_transaction(&self) -> bool {
        self.builder.in_transaction()
    }

    /// Size of the batches so far, apart from those in the snapshot.
    #[must_use]
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The topics that the records of the last update have deleted.
    #[must_use]
    pub(super) const fn deleted_topics(&self) -> &DeletedTopics {
        &self.deleted
    }

    /// The control records that describe the quorum, like [`LoadedMetadata::quorum_records`].
    #[must_use]
    pub(super) fn quorum_records(&self) -> Vec<ControlRecord> {
        quorum_records(self.kraft_version, &self.voters)
    }

    /// Reads the complete batches at the start of `bytes` and returns their size. The rest is part
    /// of a batch: the caller passes it again together with the bytes that follow. Batches in the
    /// snapshot are skipped.
    ///
    /// # Errors
    /// [`LoadError`]. The loader must not be used afterwards.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<usize, LoadError> {
        let mut rest = bytes;
        while let Some((header, batch)) = batches::take_batch(&mut rest)? {
            if header.next_offset() <= self.next_offset {
                continue;
            }
            let (offset, epoch) = (header.base_offset, header.partition_leader_epoch);
            if offset != self.next_offset {
                return Err(LoadError::OffsetGap { expected: self.next_offset, found: offset });
            }
            if epoch < self.epoch {
                return Err(LoadError::StaleEpoch { offset, epoch, last: self.epoch });
            }
            match batches::decode_batch(&header, batch)? {
                BatchContent::Control(records) => {
                    records.into_iter().for_each(|r| self.apply_control_record(r))
                }
                BatchContent::Data(records) => {
                    self.has_records = true;
                    for (offset, record) in (offset..).zip(records) {
                        if let MetadataRecord::RemoveTopic(removal) = &record
                            && let Some(topic) = self.builder.image().topics.by_id(removal.topic_id)
                        {
                            self.deleting.insert(topic.id, Arc::clone(&topic.name));
                        }
                        let applied = self.builder.apply(record);
                        applied.map_err(|error| LoadError::Apply { offset, error })?;
                    }
                }
            }
            self.next_offset = header.next_offset();
            self.epoch = epoch;
            self.timestamp_ms = header.max_timestamp;
            self.bytes += batch.len() as u64;
        }
        Ok(bytes.len() - rest.len())
    }

    fn apply_control_record(&mut self, record: ControlRecord) {
        match record {
            ControlRecord::KraftVersion(level) => {
                self.kraft_version = level;
                self.builder.set_kraft_version(level);
            }
            ControlRecord::KraftVoters(voters) => self.voters = voters,
            _ => {}
        }
    }

    /// Returns the effect of the batches since the last call; `None` if there were no batches, or
    /// while a metadata transaction is open. An observer of a log that others write uses this.
    pub fn take_update(&mut self) -> Option<MetadataUpdate> {
        let is_new = self.builder.image().provenance.offset != self.next_offset - 1;
        (is_new && !self.builder.in_transaction()).then(|| self.finish_update())
    }

    fn finish_update(&mut self) -> MetadataUpdate {
        let provenance = Provenance {
            offset: self.next_offset - 1,
            epoch: if self.next_offset == 0 { -1 } else { self.epoch },
            timestamp_ms: self.timestamp_ms,
        };
        let next = ImageBuilder::new(&MetadataImage::default());
        let update = std::mem::replace(&mut self.builder, next).finish(provenance);
        self.builder = ImageBuilder::new(&update.image);
        self.deleted = std::mem::take(&mut self.deleting);
        // The record may have been part of an aborted metadata transaction.
        self.deleted.retain(|id, _| update.image.topics.by_id(*id).is_none());
        update
    }

    /// Ends loading at the last batch.
    #[must_use]
    pub fn finish(mut self) -> LoadedMetadata {
        let in_transaction = self.builder.in_transaction();
        self.builder.abort_transaction();
        LoadedMetadata {
            image: self.finish_update().image,
            next_offset: self.next_offset,
            epoch: self.epoch,
            in_transaction,
            has_records: self.has_records,
            kraft_version: self.kraft_version,
            voters: self.voters,
            bytes: self.bytes,
            initial_credentials: Vec::new(),
            initial_features: Vec::new(),
            deleted_topics: self.deleted,
        }
    }
}
