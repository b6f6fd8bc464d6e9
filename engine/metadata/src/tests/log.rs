//! Snapshots, the loader, and the first batches of an epoch.

use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::control::{self, ControlRecord, Voter, VoterKey};
use proptest::prelude::*;

use super::*;
use crate::bootstrap::{self, BeginEpochError};
use crate::loader::{LoadError, MetadataLoader};
use crate::quorum_state::QuorumState;
use crate::snapshot::{self, SnapshotError, SnapshotId};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_snapshot_loads_as_the_image_that_was_written(seed: u64, batches in 0..12_usize) {
        let image = random_image(seed, batches);
        let bytes = snapshot::write(&image, &[], 5_000).unwrap();
        let read = snapshot::read(SnapshotId::from_image(&image), &bytes).unwrap();
        prop_assert_eq!(&read.image, &image);
    }

    #[test]
    fn a_corrupt_snapshot_is_rejected(seed: u64, at: prop::sample::Index, flip in 1..=255_u8) {
        let image = random_image(seed, 3);
        let bytes = snapshot::write(&image, &[], 5_000).unwrap();
        let id = SnapshotId::from_image(&image);
        let at = at.index(bytes.len());
        prop_assert!(snapshot::read(id, &bytes[..at]).is_err());
        let mut corrupt = bytes.to_vec();
        corrupt[at] ^= flip;
        let read = snapshot::read(id, &corrupt);
        // The checksum does not cover the leader epoch, and the epoch of a snapshot is in its file
        // name.
        prop_assert!(read.is_err() || read.unwrap().image == image);
    }
}

#[test]
fn snapshot_files_are_named_as_in_kafka() {
    let id = SnapshotId { end_offset: 12_345, epoch: 7 };
    assert_eq!(id.file_name(), "00000000000000012345-0000000007.checkpoint");
    assert_eq!(SnapshotId::from_file_name(&id.file_name()), Some(id));
    let bootstrap = "00000000000000000000-0000000000.checkpoint";
    assert_eq!(SnapshotId::from_file_name(bootstrap), Some(SnapshotId::BOOTSTRAP));
    for other in [
        "00000000000000012345-0000000007.checkpoint.part",
        "00000000000000012345-0000000007.checkpoint.deleted",
        "0000000000000001234-0000000007.checkpoint",
        "+0000000000000012345-0000000007.checkpoint",
        "00000000000000012345.log",
        "leader-epoch-checkpoint",
    ] {
        assert_eq!(SnapshotId::from_file_name(other), None, "{other}");
    }
}

pub(super) fn batch(base_offset: i64, epoch: i32, records: &[MetadataRecord]) -> Vec<u8> {
    let options =
        BatchOptions { base_offset, partition_leader_epoch: epoch, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    for record in records {
        let value = record.encode(record.version_at(30)).unwrap();
        builder.push(77, None, Some(&value), &[]).unwrap();
    }
    builder.finish().to_vec()
}

pub(super) fn topic(name: &str, id: u128) -> MetadataRecord {
    record::Topic { name: name.into(), topic_id: Uuid(id) }.into()
}

#[test]
fn each_start_begins_an_epoch_after_the_last() {
    let bytes = bootstrap::snapshot(1).unwrap();
    let read = snapshot::read(SnapshotId::BOOTSTRAP, &bytes).unwrap();
    assert_eq!(read.image.features.metadata_version(), 30);
    let loaded = MetadataLoader::from_snapshot(SnapshotId::BOOTSTRAP, read.clone()).finish();
    assert_eq!((loaded.next_offset, loaded.epoch, loaded.has_records), (0, 0, false));

    let first = bootstrap::begin_epoch(&loaded, None, 4, 10).unwrap();
    assert_eq!((first.epoch, first.next_offset), (1, 6));
    assert_eq!(first.batches.len(), 2, "the log also starts with the features");
    let mut log = first.batches.concat();

    let mut loader = MetadataLoader::from_snapshot(SnapshotId::BOOTSTRAP, read);
    assert_eq!(loader.feed(&log), Ok(log.len()));
    let loaded = loader.finish();
    assert_eq!(loaded.image, first.image);
    assert_eq!((loaded.next_offset, loaded.epoch, loaded.has_records), (6, 1, true));

    let state = Some(QuorumState::parse(first.quorum_state.as_bytes()).unwrap());
    let second = bootstrap::begin_epoch(&loaded, state, 4, 20).unwrap();
    assert_eq!((second.epoch, second.next_offset, second.batches.len()), (2, 7, 1));
    log.extend(second.batches.concat());
    // Without the snapshot, and in pieces that are not whole batches.
    let mut loader = MetadataLoader::new();
    let mut pending = Vec::new();
    for piece in log.chunks(7) {
        pending.extend_from_slice(piece);
        let fed = loader.feed(&pending).unwrap();
        pending.drain(..fed);
    }
    assert!(pending.is_empty());
    assert_eq!(loader.finish().image, second.image);
    // `quorum-state` may be ahead of the log.
    let ahead = Some(QuorumState { epoch: 41, ..QuorumState::default() });
    assert_eq!(bootstrap::begin_epoch(&loaded, ahead, 4, 20).unwrap().epoch, 42);
    let last = Some(QuorumState { epoch: i32::MAX, ..QuorumState::default() });
    let refused = bootstrap::begin_epoch(&loaded, last, 4, 20);
    assert_eq!(refused, Err(BeginEpochError::Epoch(i32::MAX)));
}

#[test]
fn the_log_of_another_quorum_is_rejected() {
    let voter = |id| Voter {
        key: VoterKey { id, directory_id: Uuid(500) },
        endpoints: Vec::new(),
        kraft_version_min: 0,
        kraft_version_max: 1,
    };
    let load = |voters| {
        let options = BatchOptions { partition_leader_epoch: 1, ..BatchOptions::default() };
        let records = [ControlRecord::KraftVersion(1), ControlRecord::KraftVoters(voters)];
        let batch = control::control_batch(options, 7, &records).unwrap();
        let mut loader = MetadataLoader::new();
        loader.feed(&batch).unwrap();
        loader.finish()
    };
    let begin = |voters| bootstrap::begin_epoch(&load(voters), None, 1, 9);
    assert_eq!(begin(vec![voter(1), voter(2)]), Err(BeginEpochError::Voters(vec![1, 2])));
    assert_eq!(begin(vec![voter(2)]), Err(BeginEpochError::Voters(vec![2])));
    let own = begin(vec![voter(1)]).unwrap();
    assert_eq!(own.image.features.kraft_version(), 1);
    assert!(own.quorum_state.contains("\"data_version\":1"), "{}", own.quorum_state);
    assert_eq!((own.epoch, own.next_offset), (2, 8));
}

#[test]
fn an_unfinished_transaction_is_aborted() {
    let mut log = batch(0, 1, &[topic("kept", 200), record::BeginTransaction::default().into()]);
    log.extend(batch(2, 1, &[topic("dropped", 201)]));
    let mut loader = MetadataLoader::new();
    loader.feed(&log).unwrap();
    let loaded = loader.finish();
    assert!(loaded.in_transaction);
    assert_eq!(loaded.image.topics.len(), 1);
    let beginning = bootstrap::begin_epoch(&loaded, None, 1, 9).unwrap();
    log.extend(beginning.batches.concat());
    let mut loader = MetadataLoader::new();
    loader.feed(&log).unwrap();
    let again = loader.finish();
    assert!(!again.in_transaction);
    assert_eq!(again.image, beginning.image);
    assert_eq!(again.image.topics.len(), 1);
}

#[test]
fn loading_continues_after_a_snapshot_and_rejects_gaps() {
    let parts = [
        batch(0, 1, &[topic("a", 200), topic("b", 201)]),
        batch(2, 1, &[topic("c", 202)]),
        batch(3, 2, &[topic("d", 203)]),
    ];
    let load = |parts: &[Vec<u8>]| {
        let mut loader = MetadataLoader::new();
        parts.iter().try_for_each(|part| loader.feed(part).map(drop)).map(|()| loader.finish())
    };
    let whole = load(&parts).unwrap();
    assert_eq!((whole.next_offset, whole.epoch), (4, 2));
    assert_eq!(whole.image.provenance, Provenance { offset: 3, epoch: 2, timestamp_ms: 77 });

    let half = load(&parts[..2]).unwrap().image;
    let id = SnapshotId::from_image(&half);
    assert_eq!(id, SnapshotId { end_offset: 3, epoch: 1 });
    let bytes = snapshot::write(&half, &[], 9).unwrap();
    let mut loader = MetadataLoader::from_snapshot(id, snapshot::read(id, &bytes).unwrap());
    // Batches that the snapshot covers are skipped.
    for part in &parts {
        loader.feed(part).unwrap();
    }
    assert_eq!(loader.finish().image, whole.image);

    let gap = load(&[parts[0].clone(), parts[2].clone()]);
    assert_eq!(gap, Err(LoadError::OffsetGap { expected: 2, found: 3 }));
    let back = load(&[batch(0, 5, &[topic("a", 200)]), batch(1, 4, &[topic("b", 201)])]);
    assert_eq!(back, Err(LoadError::StaleEpoch { offset: 1, epoch: 4, last: 5 }));
    let twice = load(&[batch(0, 1, &[topic("a", 200)]), batch(1, 1, &[topic("a", 201)])]);
    assert!(matches!(twice, Err(LoadError::Apply { offset: 1, .. })));
    let mut corrupt = parts[0].clone();
    *corrupt.last_mut().unwrap() ^= 1;
    assert!(matches!(load(&[corrupt]), Err(LoadError::Batch(_))));
    let mut keyed =
        BatchBuilder::new(BatchOptions { partition_leader_epoch: 1, ..BatchOptions::default() });
    keyed.push(1, Some(b"k"), Some(b"v"), &[]).unwrap();
    assert!(matches!(load(&[keyed.finish().to_vec()]), Err(LoadError::Batch(_))));
}

#[test]
fn a_snapshot_needs_its_header_and_footer() {
    let image = random_image(3, 2);
    let id = SnapshotId::from_image(&image);
    let bytes = snapshot::write(&image, &[], 9).unwrap();
    let headless = batch(0, 1, &[topic("a", 200)]);
    assert_eq!(snapshot::read(id, &headless), Err(SnapshotError::Malformed));
    assert_eq!(snapshot::read(id, &[]), Err(SnapshotError::Truncated));
    let mut longer = bytes.to_vec();
    longer.extend(&bytes);
    assert_eq!(snapshot::read(id, &longer), Err(SnapshotError::Malformed));
    let mut tail = bytes.to_vec();
    tail.push(0);
    assert_eq!(snapshot::read(id, &tail), Err(SnapshotError::Truncated));
}

#[test]
fn unsupported_features_are_listed_with_their_levels() {
    let mut image = Arc::default();
    let mut apply = |name: &str, feature_level| {
        let record = record::FeatureLevel { name: name.into(), feature_level };
        let mut state = ImageBuilder::new(&image);
        state.apply(record.into()).unwrap();
        image = state.finish(Provenance::NONE).image;
        bootstrap::unsupported_features(&image)
    };
    assert!(apply("metadata.version", 27).is_empty());
    assert!(apply("transaction.version", 2).is_empty());
    assert_eq!(apply("transaction.version", 3), ["transaction.version=3"]);
    assert_eq!(apply("other.version", 1), ["other.version=1", "transaction.version=3"]);
}
