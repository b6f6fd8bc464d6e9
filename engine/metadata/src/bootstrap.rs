//! The metadata of a newly formatted node, and the first batches of a leader epoch.

use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{EncodeError, Str};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions, BatchTooLarge};
use millrace_formats::record::control::{self, ControlRecord, LeaderChange, VoterKey};
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs, Uuid};

use super::features::{
    ELR_VERSION, GROUP_VERSION, METADATA_VERSION, METADATA_VERSION_MAX, METADATA_VERSION_MIN,
    SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
};
use super::image::{MetadataImage, Provenance};
use super::image_builder::{ApplyError, ImageBuilder};
use super::loader::LoadedMetadata;
use super::mirrors::MIRROR_FEATURE;
use super::quorum_state::QuorumState;
use super::record::{self, FeatureRange, MetadataRecord, UserScramCredential};
use super::snapshot::{self, SnapshotId, SnapshotWriteError};

/// The `metadata.version` of a new cluster: 4.3-IV0, so that Apache Kafka 4.3 can open its directories too.
pub const INITIAL_METADATA_VERSION: i16 = 30;

/// The file beside `meta.properties` in which formatting leaves the first records, in the format of a snapshot.
pub const BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

/// The `metadata.version` of Kafka 4.0. A lower one may be meant for a release of Kafka that lacks the other initial features.
const KAFKA_4_0_METADATA_VERSION: i16 = 25;

/// The finalized features of a new single node, starting with `metadata.version`.
pub const INITIAL_FEATURES: &[(&str, i16)] = &[
    (METADATA_VERSION, INITIAL_METADATA_VERSION),
    (GROUP_VERSION, 1),
    // Apache Kafka 4.3 lacks level 2.
    (SHARE_VERSION, 1),
    (STREAMS_VERSION, 1),
    (TRANSACTION_VERSION, 2),
];

/// The features that this release supports: name, lowest and highest level. Brokers report them
/// when they register.
pub const SUPPORTED_FEATURES: &[(&str, i16, i16)] = &[
    (METADATA_VERSION, METADATA_VERSION_MIN, METADATA_VERSION_MAX),
    (ELR_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (SHARE_VERSION, 0, 2),
    (STREAMS_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
];

impl From<(&'static str, i16, i16)> for FeatureRange {
    fn from(
        (name, min_supported_version, max_supported_version): (&'static str, i16, i16),
    ) -> Self {
        Self { name: Str::from_static(name), min_supported_version, max_supported_version }
    }
}

/// Converts [`SUPPORTED_FEATURES`] for a registration.
#[must_use]
pub fn feature_ranges() -> Vec<FeatureRange> {
    SUPPORTED_FEATURES.iter().copied().map(FeatureRange::from).collect()
}

/// Lists the finalized features of an image that this release does not support, as `name=level`.
#[must_use]
pub fn unsupported_features(image: &MetadataImage) -> Vec<String> {
    let is_supported = |name: &str, level: i16| {
        SUPPORTED_FEATURES
            .iter()
            .chain([&MIRROR_FEATURE])
            .any(|&(known, min, max)| known == name && (min..=max).contains(&level))
    };
    let found = image.features.iter().filter(|(name, level)| !is_supported(name, *level));
    found.map(|(name, level)| format!("{name}={level}")).collect()
}

/// Creates a random id that Kafka does not reserve.
#[must_use]
pub fn random_uuid(random: &mut dyn FnMut() -> u128) -> Uuid {
    loop {
        if let Some(id) = Uuid::from_random(random()) {
            return id;
        }
    }
}

/// The first records of a new cluster.
#[must_use]
pub fn records() -> Vec<MetadataRecord> {
    let record = |(name, level): &(&'static str, i16)| {
        record::FeatureLevel { name: (*name).into(), feature_level: *level }.into()
    };
    INITIAL_FEATURES.iter().map(record).collect()
}

fn records_with(credentials: &[UserScramCredential]) -> Vec<MetadataRecord> {
    records().into_iter().chain(credentials.iter().cloned().map(Into::into)).collect()
}

/// The records that a log without any begins with.
pub fn first_records(loaded: &LoadedMetadata) -> Vec<MetadataRecord> {
    if loaded.initial_features.is_empty() {
        return records_with(&loaded.initial_credentials);
    }
    let features = loaded.initial_features.iter().cloned().map(MetadataRecord::from);
    features.chain(loaded.initial_credentials.iter().cloned().map(Into::into)).collect()
}

/// The first records of a new cluster with a quorum of controllers. It also has eligible leader replicas.
#[must_use]
pub fn cluster_records(credentials: &[UserScramCredential]) -> Vec<MetadataRecord> {
    let elr = record::FeatureLevel { name: ELR_VERSION.into(), feature_level: 1 };
    let mut records = records_with(credentials);
    records.insert(INITIAL_FEATURES.len(), elr.into());
    records
}

/// Returns the metadata of the single node `node_id` with its [implied](super::features::Features::is_implied) features as ordinary ones,
/// so that a snapshot of the result has them. A cluster implies no features.
#[must_use]
pub fn store_implied_features(image: &MetadataImage, node_id: NodeId) -> MetadataImage {
    let mut image = image.clone();
    imply_new_features(&mut image, node_id);
    for &(name, level) in INITIAL_FEATURES {
        if image.features.is_implied(name) {
            Arc::make_mut(&mut image.features).set(name, level);
        }
    }
    image
}

/// Encodes the [bootstrap snapshot](SnapshotId::BOOTSTRAP).
///
/// # Errors
/// As [`snapshot::write`].
pub fn snapshot(now_ms: TimestampMs) -> Result<Bytes, SnapshotWriteError> {
    snapshot_with(&[], &records(), now_ms)
}

/// Encodes a bootstrap snapshot with the control records that describe the quorum, and with features and credentials.
///
/// # Errors
/// As [`snapshot::write`].
pub fn snapshot_with(
    quorum: &[ControlRecord],
    records: &[MetadataRecord],
    now_ms: TimestampMs,
) -> Result<Bytes, SnapshotWriteError> {
    let header = [ControlRecord::SnapshotHeader { last_contained_log_timestamp: 0 }];
    let (id, header) = (SnapshotId::BOOTSTRAP, [&header, quorum].concat());
    snapshot::write_records(id, &header, records, INITIAL_METADATA_VERSION, now_ms)
}

/// A leader epoch cannot start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BeginEpochError {
    /// A record cannot be encoded.
    #[error("cannot encode a metadata record: {0}")]
    Encode(#[from] EncodeError),
    /// A record does not fit into a batch.
    #[error(transparent)]
    Full(#[from] BatchTooLarge),
    /// A record contradicts the log.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// There is no higher epoch, probably because `quorum-state` is corrupt.
    #[error("no leader epoch can follow epoch {0}")]
    Epoch(LeaderEpoch),
    /// This node is not the only voter of the quorum.
    #[error("the metadata log belongs to a quorum of the nodes {0:?}")]
    Voters(Vec<NodeId>),
}

/// The start of a leader epoch.
#[derive(Debug, Clone, PartialEq)]
pub struct NewEpoch {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The new content of `quorum-state`, which has to be written before the batches are appended.
    pub quorum_state: String,
    /// The batches to append: a leader change and the records that are missing in the log, if any.
    pub batches: Vec<Bytes>,
    /// The metadata after the batches.
    pub image: Arc<MetadataImage>,
    /// The offset after the batches.
    pub next_offset: Offset,
}

/// Starts an epoch with `node_id` as leader and only voter. The epoch is higher than all epochs in
/// the log and in `quorum-state`.
///
/// # Errors
/// [`BeginEpochError`]
pub fn begin_epoch(
    loaded: &LoadedMetadata,
    last_state: Option<QuorumState>,
    node_id: NodeId,
    now_ms: TimestampMs,
) -> Result<NewEpoch, BeginEpochError> {
    let voters: Vec<NodeId> = loaded.voters.iter().map(|voter| voter.key.id).collect();
    if !voters.is_empty() && voters != [node_id] {
        return Err(BeginEpochError::Voters(voters));
    }
    let last = loaded.epoch.max(last_state.map_or(0, |state| state.epoch));
    let epoch = last.checked_add(1).ok_or(BeginEpochError::Epoch(last))?;
    let options = |base_offset| BatchOptions {
        base_offset,
        partition_leader_epoch: epoch,
        ..BatchOptions::default()
    };
    let known = loaded.voters.first().map(|voter| voter.key);
    let voter = known.unwrap_or(VoterKey { id: node_id, directory_id: Uuid::ZERO });
    let change =
        LeaderChange { leader_id: node_id, voters: vec![voter], granting_voters: vec![voter] };
    let mut next_offset = loaded.next_offset;
    let change = [ControlRecord::LeaderChange(change)];
    let mut batches = vec![control::control_batch(options(next_offset), now_ms, &change)?];
    next_offset += 1;

    let mut state = ImageBuilder::new(&loaded.image);
    let mut builder = BatchBuilder::new(options(next_offset));
    for record in missing_records(loaded) {
        let level = state.image().features.metadata_version();
        let value = record.encode(record.version_at(level))?;
        builder.push(now_ms, None, Some(&value), &[])?;
        // The loaded image does not contain the records of the open transaction.
        if !matches!(record, MetadataRecord::AbortTransaction(_)) {
            state.apply(record)?;
        }
    }
    if !builder.is_empty() {
        next_offset += i64::from(builder.record_count());
        batches.push(builder.finish());
    }
    let provenance = Provenance { offset: next_offset - 1, epoch, timestamp_ms: now_ms };
    let mut image = state.finish(provenance).image;
    imply_new_features(Arc::make_mut(&mut image), node_id);
    let quorum_state = QuorumState::single_voter(voter, epoch).to_json(loaded.kraft_version > 0);
    Ok(NewEpoch { epoch, quorum_state, batches, image, next_offset })
}

/// Enables the features that the program which has last registered `node_id` did not know. If it knew one, its level is the
/// operator's choice.
fn imply_new_features(image: &mut MetadataImage, node_id: NodeId) {
    let Some(broker) = image.cluster.broker(node_id) else { return };
    for &(name, level) in INITIAL_FEATURES {
        if image.features.level(name) == 0
            && image.features.metadata_version() >= KAFKA_4_0_METADATA_VERSION
            && !broker.features.iter().any(|range| range.name == *name)
        {
            Arc::make_mut(&mut image.features).imply(name, level);
        }
    }
}

/// Returns the bootstrap records if the log does not have them, and the end of a metadata
/// transaction that the previous leader did not finish.
fn missing_records(loaded: &LoadedMetadata) -> Vec<MetadataRecord> {
    let mut missing = Vec::new();
    if loaded.in_transaction {
        let reason = Some("the leader has changed".into());
        missing.push(record::AbortTransaction { reason }.into());
    }
    if loaded.needs_bootstrap() {
        missing.extend(first_records(loaded));
    }
    missing
}
