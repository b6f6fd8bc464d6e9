//! Appends to topics whose compression differs from that of the producer.

use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::{Acks, Append, AppendItem, AppendOrigin};
use millrace_engine::shard::event::{ConvertedBatch, Event};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::convert::convert_produce;
use millrace_formats::record::validate::{BatchValidationError, InvalidBatchReason};
use millrace_metadata::topic_config::{TopicCompression, TopicConfig};

use crate::shard::harness::{TestShard, batch, partition};

/// A shard whose topic stores batches with gzip.
fn gzip_shard(partitions: i32, memory_bytes: usize) -> TestShard {
    let topic = TopicConfig { compression_type: TopicCompression::Gzip, ..TopicConfig::default() };
    let mut shard = TestShard::with_topic_defaults(partitions, memory_bytes, topic);
    (0..partitions).for_each(|index| shard.open(0, index));
    shard
}

/// Completes the conversion that started first.
fn convert_oldest(shard: &mut TestShard) {
    let conversion = shard.pending_conversions.remove(0);
    let (records, rules) = (&conversion.records, &conversion.rules);
    let (records, validated) =
        convert_produce(records, rules, conversion.target, conversion.now_ms).unwrap();
    let result = Ok(ConvertedBatch { records, validated });
    shard.event(2, Event::Converted { partition: conversion.partition, result });
    shard.commit_all(2);
}

#[test]
fn appends_of_a_partition_wait_for_its_conversion_in_order() {
    let mut shard = gzip_shard(2, 64 << 20);
    shard.append(1, 1, &[(0, 5_000), (1, 100)]);
    shard.append(1, 2, &[(0, 6_000)]);
    shard.commit_all(1);
    assert_eq!(shard.pending_conversions.len(), 2, "one conversion of each partition at a time");
    // This batch has the compression of the topic already.
    let first = &shard.pending_conversions[0];
    let (records, _) = convert_produce(&batch(9), &first.rules, first.target, 1_000).unwrap();
    let items = vec![AppendItem { partition: partition(0), records }];
    let origin = AppendOrigin::Client { zstd_allowed: true };
    shard.call(1, 3, Append { items: items.into(), acks: Acks::All, timeout_ms: 30_000, origin });
    shard.commit_all(1);
    assert!(shard.replies.keys().all(|number| *number == 0), "{:?}", shard.replies);

    convert_oldest(&mut shard);
    assert_eq!(shard.base_offsets(1), None, "the other partition is not done");
    assert_eq!(shard.pending_conversions[1].records, batch(6_000));
    convert_oldest(&mut shard);
    assert_eq!(shard.base_offsets(1), Some(vec![Ok(0), Ok(0)]));
    assert_eq!((shard.base_offsets(2), shard.base_offsets(3)), (None, None));
    convert_oldest(&mut shard);
    assert_eq!(shard.base_offsets(2), Some(vec![Ok(1)]));
    assert_eq!(shard.base_offsets(3), Some(vec![Ok(2)]));
}

#[test]
fn a_batch_that_cannot_be_converted_is_rejected_alone() {
    let mut shard = gzip_shard(1, 64 << 20);
    shard.append(1, 1, &[(0, 100)]);
    shard.append(1, 2, &[(0, 200)]);
    shard.end_iteration(1);
    let conversion = shard.pending_conversions.remove(0);
    let error = BatchValidationError::Invalid(InvalidBatchReason::Compression);
    let result = Err(AppendError::Batch(error.clone()));
    shard.event(1, Event::Converted { partition: conversion.partition, result });
    shard.end_iteration(1);
    assert_eq!(shard.base_offsets(1), Some(vec![Err(AppendError::Batch(error))]));
    convert_oldest(&mut shard);
    assert_eq!(shard.base_offsets(2), Some(vec![Ok(0)]));
}

#[test]
fn conversions_in_progress_are_limited() {
    let mut shard = gzip_shard(20, 64 << 20);
    for index in 0..20 {
        shard.append(1, 1 + index as u64, &[(index, 100)]);
    }
    shard.commit_all(1);
    let limit = shard.pending_conversions.len();
    assert!((1..20).contains(&limit));
    for _ in 0..20 {
        convert_oldest(&mut shard);
        assert!(shard.pending_conversions.len() <= limit);
    }
    assert!((1..=20).all(|number| shard.base_offsets(number) == Some(vec![Ok(0)])));
}

#[test]
fn a_closing_shard_refuses_appends_that_wait_for_a_conversion() {
    let mut shard = gzip_shard(20, 64 << 20);
    for index in 0..20 {
        shard.append(1, 1 + index as u64, &[(index, 100)]);
    }
    shard.end_iteration(1);
    shard.shard.close();
    shard.end_iteration(1);
    while !shard.pending_conversions.is_empty() {
        convert_oldest(&mut shard);
    }
    assert!(!shard.shard.is_busy());
    for number in 1..=20 {
        assert!(matches!(shard.base_offsets(number).as_deref(), Some([Err(_)])), "{number}");
    }
}

#[test]
fn batches_with_the_compression_of_the_topic_are_not_converted() {
    let mut shard = gzip_shard(1, 64 << 20);
    shard.append(1, 1, &[(0, 100)]);
    shard.end_iteration(1);
    let records = {
        let first = &shard.pending_conversions[0];
        convert_produce(&batch(9), &first.rules, first.target, 1_000).unwrap().0
    };
    convert_oldest(&mut shard);
    assert_ne!(BatchHeader::parse(&records).unwrap().attributes, 0);
    let items = vec![AppendItem { partition: partition(0), records }];
    let origin = AppendOrigin::Client { zstd_allowed: true };
    shard.call(3, 2, Append { items: items.into(), acks: Acks::All, timeout_ms: 30_000, origin });
    shard.commit_all(3);
    assert_eq!(shard.base_offsets(2), Some(vec![Ok(1)]));
}
