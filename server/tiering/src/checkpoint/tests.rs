//! The content of checkpoints, and which of them stay.

use millrace_coordinators::group::record::{StoredOffset, offset_record};
use millrace_formats::record::batch::stamp_leader;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::record::crc;
use millrace_formats::types::Uuid;
use millrace_metadata::record::Config;
use millrace_store::ErrorKind;

use super::*;

fn commit(producer_id: i64, offset: Option<i64>) -> Bytes {
    let value = offset.map(|offset| StoredOffset {
        offset,
        leader_epoch: -1,
        metadata: String::new(),
        committed_ms: 0,
        expires_ms: None,
        topic_id: Uuid::ZERO,
        is_mirrored: false,
    });
    let record = offset_record(0, ("group", "topic", 0), value.as_ref()).unwrap();
    let options =
        BatchOptions { producer_id, transactional: producer_id >= 0, ..Default::default() };
    single_record(options, 0, record.key.as_deref(), record.value.as_deref()).unwrap()
}

fn marker(producer_id: i64, commit: bool, time_ms: i64) -> Bytes {
    end_transaction_batch(
        producer_id,
        0,
        time_ms,
        EndTransactionMarker { commit, coordinator_epoch: 0 },
    )
    .unwrap()
}

/// What the rounds at the times 10 and 20 save.
fn rounds(first_offset: i64, batches: &[Bytes]) -> [format::SavedGroups; 2] {
    let (mut log, mut offsets) = (Vec::new(), GroupOffsets::default());
    for (offset, batch) in (first_offset..).zip(batches) {
        let mut batch = batch.to_vec();
        stamp_leader(batch.first_chunk_mut().unwrap(), offset, 0);
        log.extend(batch);
    }
    [10, 20].map(|time_ms| {
        offsets.replay(&log, time_ms, time_ms + 5);
        offsets.save(0, time_ms)
    })
}

#[test]
fn offsets_of_a_transaction_count_from_the_round_of_its_decision() {
    for (rest, expected) in [
        (vec![], [Some(1), Some(1)]),
        (vec![marker(7, true, 10)], [Some(2), Some(2)]),
        (vec![marker(7, true, 11)], [Some(1), Some(2)]),
        (vec![marker(7, false, 5)], [Some(1), Some(1)]),
        (vec![commit(-1, Some(3)), marker(7, true, 11)], [Some(3), Some(3)]),
        (vec![marker(7, true, 11), commit(-1, None)], [None, None]),
        (vec![commit(8, Some(3)), marker(8, true, 9), marker(7, true, 11)], [Some(3), Some(3)]),
    ] {
        let saved = rounds(0, &[vec![commit(-1, Some(1)), commit(7, Some(2))], rest].concat());
        assert_eq!(saved.map(|it| it.offsets.first().map(|it| it.offset)), expected);
    }
}

#[test]
fn compacted_offsets_are_exact_only_for_later_rounds() {
    assert_eq!(rounds(5, &[commit(-1, Some(1))]).map(|it| it.is_exact), [false, true]);
}

#[test]
fn corrupt_objects_differ_from_newer_ones() {
    let checkpoint = Checkpoint { logs: vec![SavedLog::default()], ..Checkpoint::default() };
    let bytes = format::encode(&checkpoint).unwrap();
    assert_eq!(format::decode(&bytes), Ok(checkpoint));
    let kind = |bytes: Vec<u8>| format::decode::<Checkpoint>(&bytes.into()).unwrap_err().kind;
    for index in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[index] ^= 1;
        assert_eq!([kind(flipped), kind(bytes[..index].to_vec())], [ErrorKind::Corrupt; 2]);
    }
    let newer = [&crc::append(0, &[0, 1]).to_be_bytes()[..], &[0, 1]].concat();
    assert_eq!(kind(newer), ErrorKind::Misconfigured);
}

#[test]
fn few_complete_rounds_of_every_age_stay() {
    let name = |minute: i64, broker| ObjectName {
        content: Content::Checkpoint,
        number: minute * 60_000,
        broker,
    };
    let mut names = vec![name(0, 9)];
    for minute in 1..=2_000 {
        names.push(name(minute, 1));
        names.extend((minute % 3 > 0).then(|| name(minute, 2)));
        let obsolete = thinning::obsolete(names.clone(), 1, minute * 60_000);
        names.retain(|name| !obsolete.contains(name));
    }
    assert!(names.len() < 120 && names.contains(&name(0, 9)), "{names:?}");
    for age in 4..1_000 {
        let is_complete =
            |age: i64| [1, 2].iter().all(|broker| names.contains(&name(2_000 - age, *broker)));
        assert!((age..=age * 3 / 2).any(is_complete), "{age}");
    }
}

#[test]
fn a_broker_deletes_its_own_rounds_from_the_future() {
    let names = [(10, 1), (20, 1), (900, 1), (900, 2), (9_000_000, 1)]
        .map(|(number, broker)| ObjectName { content: Content::Checkpoint, number, broker });
    assert_eq!(thinning::obsolete(names.to_vec(), 1, 25), [names[2]]);
}

#[test]
fn sensitive_settings_stay_out_of_the_bucket() {
    let mut builder = ImageBuilder::new(&MetadataImage::default());
    for (broker, name, value) in [
        ("1", "listener.name.a.ssl.keystore.password", "hidden"),
        ("1", "log.retention.ms", "hidden"),
        ("", "schema.registry.basic.auth.user.info", "hidden"),
        ("", "log.retention.ms", "12345"),
    ] {
        let config = Config {
            resource_type: 4,
            resource_name: broker.into(),
            name: name.into(),
            value: Some(value.into()),
        };
        builder.apply(config.into()).unwrap();
    }
    let public = without_secrets(builder.image(), |name| name != "log.retention.ms").unwrap();
    let saved = SavedMetadata::new(&public, 0).unwrap();
    let text = String::from_utf8_lossy(&saved.snapshot);
    assert!(text.contains("12345") && !text.contains("hidden"));
}
