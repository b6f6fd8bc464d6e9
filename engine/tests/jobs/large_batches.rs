//! The memory that cleanings and conversions need for batches that are small until they are decompressed.

use std::rc::Rc;

use allocation_counter::measure;
use bytes::Bytes;
use futures_lite::future::zip;
use millrace_base::limits::{DECOMPRESSED_BYTES_MAX, DECOMPRESSION_STEPS};
use millrace_engine::decompression_budget::DecompressionBudget;
use millrace_engine::partition::append::produce_rules;
use millrace_engine::shard::event::{Conversion, Event, Job};
use millrace_engine::storage::Storage;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::batches::RecordBatches;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::record::convert::Compression;
use millrace_formats::record::recompress::recompress;
use millrace_formats::record::validate::validate_produce;
use millrace_io::Env;
use millrace_io::sim::Sim;
use millrace_metadata::topic_config::TopicConfig;

use crate::jobs::test_shard::{
    COMPACTED_SEGMENT_BYTES, PARTITION, TestShard, batch_of_keys, file_bytes, partition_dir,
    run_job, settings, simulate,
};

/// Needs the last step, and is just above a power of two, which is the worst case for a growing vector.
const LARGE_BYTES: usize = 17 << 20;
/// For the buffers of the job and for the compressed result. Bytes.
const OVERHEAD_BYTES_MAX: usize = 4 << 20;

/// A batch with these keys, and values of so many bytes.
fn compressed(records: &[(&str, usize)]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for (key, bytes) in records {
        builder.push(10, Some(key.as_bytes()), Some(&vec![7; *bytes]), &[]).unwrap();
    }
    let plain = builder.finish();
    let header = BatchHeader::parse(&plain).unwrap();
    recompress(&plain, &header, CompressionType::Zstd, None, u64::MAX).unwrap()
}

/// The offset and the size of each value.
fn values(batches: &[u8]) -> Vec<(i64, usize)> {
    let mut found = Vec::new();
    for batch in RecordBatches::new(batches).map(Result::unwrap) {
        found.extend(batch.records().map(Result::unwrap).map(|record| {
            (batch.header.base_offset + i64::from(record.offset_delta), record.value.unwrap().len())
        }));
    }
    found
}

/// Writes a sealed segment, in which small batches supersede records of large ones and the other way round.
async fn write_log(env: Env, large_bytes: usize) -> TestShard {
    let started = TestShard::start(env, settings(false), Rc::default(), 1, COMPACTED_SEGMENT_BYTES);
    let mut shard = started.await.unwrap();
    for batch in [
        compressed(&[("a", 1)]),
        compressed(&[("a", large_bytes), ("b", 2)]),
        compressed(&[("b", 3), ("c", 4)]),
        compressed(&[("c", large_bytes / 3), ("d", 5)]),
        compressed(&[("d", 6)]),
        batch_of_keys(&shard.env, &["e".to_owned()], 17_900, None),
    ] {
        shard.write_through(&batch).await;
    }
    shard
}

async fn clean(shard: &mut TestShard) {
    let request = shard.compaction(1, (*shard.partition.config).clone());
    let summary = shard.run_compaction(request).await.unwrap();
    assert_eq!((summary.records_before, summary.records_after), (8, 4));
}

async fn convert(storage: &Storage, records: Bytes, codec: CompressionType) -> Option<Bytes> {
    let rules = produce_rules(&TopicConfig::default(), true, true);
    let target = Compression { codec, level: None };
    let conversion = Conversion { partition: PARTITION, records, rules, target, now_ms: 10 };
    match run_job(storage, Job::Convert(Box::new(conversion))).await.pop() {
        Some(Event::Converted { result, .. }) => result.ok().map(|converted| converted.records),
        other => panic!("{other:?}"),
    }
}

/// Runs a job, and expects that its memory has room for only one copy of a large batch.
fn run_with_one_copy<T: 'static>(sim: &Sim, job: impl Future<Output = T> + 'static) -> T {
    let mut result = None;
    let peak = measure(|| result = Some(sim.run(job).expect("ends"))).bytes_max as usize;
    assert!(peak < LARGE_BYTES + OVERHEAD_BYTES_MAX, "{peak} bytes");
    result.unwrap()
}

#[test]
fn cleaning_holds_a_large_batch_once() {
    let sim = Sim::new(1);
    let mut shard = sim.run(write_log(sim.env(0), LARGE_BYTES)).expect("ends");
    let segment = run_with_one_copy(&sim, async move {
        clean(&mut shard).await;
        file_bytes(&shard.env, &partition_dir().join(format!("{:020}.log", 0))).await
    });
    assert_eq!(values(&segment), [(1, LARGE_BYTES), (3, 3), (5, LARGE_BYTES / 3), (7, 6)]);
}

#[test]
fn conversion_holds_a_large_batch_once() {
    use CompressionType::{Gzip, Lz4, Snappy, Zstd};
    let batch = compressed(&[("a", LARGE_BYTES), ("b", 2)]);
    for codec in [Gzip, Snappy, Lz4, Zstd] {
        let (sim, batch) = (Sim::new(2), batch.clone());
        let storage = Storage::new(sim.env(0), settings(true));
        let converted =
            run_with_one_copy(&sim, async move { convert(&storage, batch, codec).await });
        let converted = converted.unwrap();
        validate_produce(&converted, &produce_rules(&TopicConfig::default(), true, true), 10)
            .unwrap();
        assert_eq!(values(&converted), [(0, LARGE_BYTES), (1, 2)], "{codec:?}");
    }
}

#[test]
fn batch_above_the_limit_is_refused_without_being_held() {
    let sim = Sim::new(3);
    let beyond = DECOMPRESSED_BYTES_MAX as usize + 1;
    let (storage, batch) = (Storage::new(sim.env(0), settings(true)), compressed(&[("a", beyond)]));
    let conversion = async move { convert(&storage, batch, CompressionType::Lz4).await };
    assert_eq!(run_with_one_copy(&sim, conversion), None);
}

#[test]
fn only_large_batches_wait_for_the_memory_that_other_shards_hold() {
    let [small, medium, all] = DECOMPRESSION_STEPS;
    for (batch_bytes, held_bytes, must_wait) in [
        (small / 2, all, false),
        (medium / 2, all - medium, false),
        (medium / 2, all, true),
        (LARGE_BYTES as u64, medium, true),
    ] {
        simulate(4, async move |env| {
            let mut shard = write_log(env.clone(), batch_bytes as usize).await;
            let (storage, budget) = (shard.storage.clone(), DecompressionBudget::default());
            storage.share_decompression(&budget);
            let grant = budget.grant(&env, held_bytes).await;
            let (timer, returned_at) = (env.clone(), env.now().plus_ms(10_000));
            env.spawn(async move {
                timer.sleep_until(returned_at).await;
                drop(grant);
            });
            let cleaning = async {
                clean(&mut shard).await;
                env.now() >= returned_at
            };
            let conversion = async {
                let batch = compressed(&[("a", batch_bytes as usize)]);
                convert(&storage, batch, CompressionType::Lz4).await.unwrap();
                env.now() >= returned_at
            };
            assert_eq!(zip(cleaning, conversion).await, (must_wait, must_wait), "{batch_bytes}");
        });
    }
}
