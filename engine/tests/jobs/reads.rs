//! Cold reads, timestamp searches and reads of whole logs, compared with a list of the batches.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::log::segment::SealedSegment;
use millrace_engine::partition::find::{
    DiskRead, DiskSearch, ExpectedBatches, OffsetLookup, TimeTarget,
};
use millrace_engine::shard::call::{Isolation, OffsetAndTimestamp, OffsetSpec};
use millrace_engine::shard::event::{Event, Job};
use millrace_engine::storage::Storage;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::jobs::test_shard::{
    Model, TestShard, batch, open_job, partition_dir, run_job, settings, simulate, split_batches,
};

const SEGMENT_BYTES: i32 = 3_000_000;

/// Writes a log of several segments, and opens it again so that nothing is in memory.
async fn write_log(env: &Env, model: &Rc<RefCell<Model>>, sizes: &[usize]) -> TestShard {
    let start =
        TestShard::start(env.clone(), settings(false), Rc::clone(model), 1, SEGMENT_BYTES).await;
    let mut shard = start.unwrap();
    for (i, size) in sizes.iter().enumerate() {
        env.sleep_until(env.now().plus_ms(env.random() % 50)).await;
        shard.append(&batch(env, 1 + i % 3, size / (1 + i % 3), None));
        if i % 7 == 0 {
            shard.wait_until_idle().await;
            shard.commit();
        }
    }
    shard.stop_cleanly().await;
    let start =
        TestShard::start(env.clone(), settings(true), Rc::clone(model), 2, SEGMENT_BYTES).await;
    start.unwrap()
}

fn random_sizes(env: &Env, count: usize) -> Vec<usize> {
    let size = |_| match env.random() % 12 {
        0 => env.random() % 1_500_000,
        1..4 => env.random() % 100_000,
        _ => env.random() % 5_000,
    };
    (0..count).map(size).map(|size| size as usize).collect()
}

/// Checks that a read has returned whole batches, starting with the one that contains `offset`.
fn check_read(model: &Model, offset: Offset, limit: Offset, bytes_max: usize, got: &Bytes) {
    let got = split_batches(got);
    let first = model.batches.iter().position(|batch| batch.1 > offset).unwrap();
    let expected = &model.batches[first..];
    assert!(!got.is_empty());
    let mut total = 0;
    for (i, (base, next, bytes)) in got.iter().enumerate() {
        assert_eq!((*base, *next), (expected[i].0, expected[i].1));
        assert!(*bytes == expected[i].2);
        assert!(*base < limit);
        total += bytes.len();
        assert!(i == 0 || total <= bytes_max);
    }
}

#[test]
fn reads_return_whole_batches_from_any_offset() {
    for seed in 0..4 {
        simulate(seed, async move |env| {
            let model = Rc::new(RefCell::new(Model::default()));
            let sizes = random_sizes(&env, 200);
            let shard = write_log(&env, &model, &sizes).await;
            let model = model.borrow();
            assert!(shard.partition.sealed().len() > 1);
            for _ in 0..150 {
                let offset = (env.random() % model.end_offset() as u64) as i64;
                let bytes_max = 1 << (env.random() % 22);
                let got = shard.read(offset, bytes_max).await;
                check_read(&model, offset, model.end_offset(), bytes_max, &got);
            }
            // With a limit, and with a start position before the batch.
            let segment = shard.partition.sealed()[1];
            for _ in 0..50 {
                let span = (segment.next_offset - segment.base_offset) as u64;
                let offset = segment.base_offset + (env.random() % span) as i64;
                let limit = offset + 1 + (env.random() % 20) as i64;
                let plan = DiskRead {
                    lists_aborted: false,
                    segment: segment.base_offset,
                    from: (env.random().is_multiple_of(2))
                        .then_some(crate::jobs::test_shard::SEGMENT_START),
                    to: segment.bytes,
                    offset,
                    limit,
                    bytes_max: 1 << (env.random() % 22),
                    first_batch_bytes_max: [0, 2_000, usize::MAX][(env.random() % 3) as usize],
                    expected: ExpectedBatches::default(),
                };
                let job = Job::Read { read: 7, slot: 3, dir: partition_dir(), plan };
                match run_job(&shard.storage, job).await.pop() {
                    Some(Event::ReadDone { read: 7, slot: 3, result }) => {
                        let result = result.unwrap();
                        let first = model.batches.iter().find(|batch| batch.1 > offset).unwrap();
                        if first.2.len() > plan.bytes_max.max(plan.first_batch_bytes_max) {
                            assert_eq!(result.unread_bytes, first.2.len());
                            assert_eq!((result.slices.len(), result.next_offset), (0, offset));
                            continue;
                        }
                        let got = Bytes::from(result.slices.concat());
                        check_read(&model, offset, limit, plan.bytes_max, &got);
                    }
                    other => panic!("{other:?}"),
                }
            }
        });
    }
}

#[test]
fn sequential_reads_use_read_ahead() {
    simulate(5, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let sizes: Vec<usize> = (0..600).map(|i| 10_000 + i % 3_000).collect();
        let shard = write_log(&env, &model, &sizes).await;
        let (mut offset, mut reads) = (0, 0_u64);
        while offset < model.borrow().end_offset() {
            let got = shard.read(offset, 500_000).await;
            check_read(&model.borrow(), offset, Offset::MAX, 500_000, &got);
            offset = split_batches(&got).last().unwrap().1;
            reads += 1;
        }
        let segments = shard.partition.sealed().len() as u64 + 1;
        // Read-ahead starts with the second read of a segment, so the first two cannot use it.
        assert!(shard.storage.read_ahead_hits() + 2 * segments >= reads, "of {reads}");
    });
}

#[test]
fn read_ahead_for_small_fetches_is_small() {
    simulate(5, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let shard = write_log(&env, &model, &[10_000; 200]).await;
        let (before, mut offset) = (env.pool().used_bytes(), 0);
        for _ in 0..4 {
            offset = split_batches(&shard.read(offset, 50_000).await).last().unwrap().1;
        }
        assert!(shard.storage.read_ahead_hits() > 0);
        let held = env.pool().used_bytes().saturating_sub(before);
        assert!(held <= 4 * 128 * 1024, "{held}");
    });
}

#[test]
fn segments_with_missing_or_corrupt_index_are_readable() {
    simulate(9, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let sizes = random_sizes(&env, 150);
        let shard = write_log(&env, &model, &sizes).await;
        let sealed = shard.partition.sealed().to_vec();
        let dir = partition_dir();
        let index = dir.join(format!("{:020}.index", sealed[0].base_offset));
        env.remove_file(&index).await.unwrap();
        let times = dir.join(format!("{:020}.timeindex", sealed[1].base_offset));
        env.write_file_atomically(&times, Bytes::from_static(b"not an index")).await.unwrap();
        for segment in &sealed[..2] {
            let offset = (segment.base_offset + segment.next_offset) / 2;
            let got = shard.read(offset, 1000).await;
            check_read(&model.borrow(), offset, Offset::MAX, 1000, &got);
        }
        // Recovery rebuilds them.
        drop(shard);
        let storage = Storage::new(env.clone(), settings(true));
        let recovered =
            crate::jobs::test_shard::open(&storage, open_job(3, Vec::new(), SEGMENT_BYTES))
                .await
                .unwrap();
        let bounds = |segments: &[SealedSegment]| {
            let bounds = |segment: &SealedSegment| (segment.base_offset, segment.next_offset);
            segments.iter().map(bounds).collect::<Vec<_>>()
        };
        assert_eq!(bounds(&recovered.sealed), bounds(&sealed));
        assert!(env.read_file(&index, 1 << 20).await.unwrap().len().is_multiple_of(8));
        assert!(env.read_file(&times, 1 << 20).await.unwrap().len().is_multiple_of(12));
    });
}

#[test]
fn corrupt_batch_is_not_returned_and_the_next_one_is() {
    simulate(11, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let shard =
            write_log(&env, &model, &[1_500_000, 1_000, 2_000, 900_000, 900_000, 900_000]).await;
        let segment = shard.partition.sealed()[0];
        let dir = partition_dir();
        let path = dir.join(format!("{:020}.log", segment.base_offset));
        let second = model.borrow().batches[0].2.len();
        for (at, corrupt) in [(second + 8, [0xff; 4]), (second + 8, [0; 4]), (second + 4, [0; 4])] {
            let before =
                crate::jobs::test_shard::file_bytes(&env, &path).await[at..at + 4].to_vec();
            crate::jobs::test_shard::overwrite(&env, &path, at, &corrupt).await;
            let plan = DiskRead {
                lists_aborted: false,
                segment: segment.base_offset,
                from: Some(crate::jobs::test_shard::SEGMENT_START),
                to: segment.bytes,
                offset: model.borrow().batches[2].0,
                limit: Offset::MAX,
                bytes_max: 100,
                first_batch_bytes_max: usize::MAX,
                expected: ExpectedBatches::default(),
            };
            let storage = Storage::new(env.clone(), settings(false));
            let job = Job::Read { read: 1, slot: 0, dir: Arc::clone(&dir), plan };
            let done = run_job(&storage, job).await.pop();
            let Some(Event::ReadDone { result: Ok(records), .. }) = done else {
                panic!("{at} {corrupt:?}: {done:?}")
            };
            assert!(
                records.slices.concat() == model.borrow().batches[2].2,
                "the next batch is readable"
            );
            let plan = DiskRead { offset: model.borrow().batches[1].0, ..plan };
            let job = Job::Read { read: 1, slot: 0, dir: Arc::clone(&dir), plan };
            let done = run_job(&storage, job).await.pop();
            let has_failed = matches!(done, Some(Event::ReadDone { result: Err(_), .. }));
            assert!(has_failed, "{at} {corrupt:?}");
            crate::jobs::test_shard::overwrite(&env, &path, at, &before).await;
        }
    });
}

#[test]
fn read_error_of_the_disk_is_returned() {
    let sim = Sim::new(12);
    let env = sim.env(0);
    let model = Rc::new(RefCell::new(Model::default()));
    let log_model = Rc::clone(&model);
    let shard =
        sim.run(async move { write_log(&env, &log_model, &[900_000; 9]).await }).expect("ends");
    sim.add_fault(FaultRule::Next(OpKind::Read, ".log".to_owned(), Fault::Io));
    let plan = DiskRead {
        lists_aborted: false,
        segment: 0,
        from: None,
        to: shard.partition.sealed()[0].bytes,
        offset: 0,
        limit: Offset::MAX,
        bytes_max: 100,
        first_batch_bytes_max: usize::MAX,
        expected: ExpectedBatches::default(),
    };
    let storage = shard.storage.clone();
    let job = Job::Read { read: 1, slot: 0, dir: partition_dir(), plan };
    let done = sim.run(async move { run_job(&storage, job).await.pop() }).expect("ends");
    match done {
        Some(Event::ReadDone { result: Err(error), .. }) => {
            assert_eq!((error.action, error.is_full), ("read", false));
            assert!(error.path.ends_with("00000000000000000000.log"), "{error}");
        }
        other => panic!("{other:?}"),
    }
}

/// Searches the records from the log start on for the first one with at least this timestamp.
fn expected_offset(model: &Model, target: TimeTarget) -> Option<OffsetAndTimestamp> {
    model.batches.iter().find_map(|(base, next, bytes)| {
        let header = BatchHeader::parse(bytes).unwrap();
        // Records of a batch are a millisecond apart.
        (*base..*next).find_map(|offset| {
            let time = header.base_timestamp + (offset - base);
            let leader_epoch = header.partition_leader_epoch;
            let is_match = time >= target.timestamp && offset >= target.log_start;
            is_match.then_some(OffsetAndTimestamp { offset, timestamp: time, leader_epoch })
        })
    })
}

pub async fn search(shard: &TestShard, timestamp: i64) -> Option<OffsetAndTimestamp> {
    match shard.partition.find_offset(OffsetSpec::AtTime(timestamp), Isolation::Uncommitted) {
        OffsetLookup::Known(found) => Some(found),
        OffsetLookup::Search { on_disk, in_memory, target } => {
            let dir = partition_dir();
            let job = Job::Search { query: 1, slot: 2, dir, on_disk, in_memory, target };
            match run_job(&shard.storage, job).await.pop() {
                Some(Event::SearchDone { query: 1, slot: 2, result }) => result.unwrap(),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn search_finds_the_first_record_with_a_timestamp() {
    simulate(21, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let sizes = random_sizes(&env, 200);
        let mut shard = write_log(&env, &model, &sizes).await;
        // Some batches stay in memory.
        for _ in 0..10 {
            env.sleep_until(env.now().plus_ms(5)).await;
            shard.append(&batch(&env, 3, 100, None));
        }
        shard.commit();
        shard.wait_until_idle().await;
        let model = model.borrow();
        let times: Vec<i64> = model
            .batches
            .iter()
            .map(|(_, _, bytes)| BatchHeader::parse(bytes).unwrap().max_timestamp)
            .collect();
        let timestamps = times.iter().flat_map(|t| [t - 1, *t, t + 1]).chain([0, i64::MAX]);
        let timestamps: Vec<i64> = timestamps.step_by(3).collect();
        // The log starts within a batch of a segment file, and within one in memory.
        let cut_batches = [&model.batches[100], model.batches.last().expect("there are batches")];
        for log_start in [0].into_iter().chain(cut_batches.map(|(_, next, _)| next - 1)) {
            shard.partition.advance_log_start(log_start);
            for &timestamp in &timestamps {
                let found = search(&shard, timestamp).await;
                let expected = expected_offset(&model, TimeTarget { timestamp, log_start });
                assert_eq!(found, expected, "{timestamp} in a log from {log_start} on");
            }
        }
        // Records from the limit on do not count.
        let segment = shard.partition.sealed()[0];
        let target = TimeTarget { timestamp: times[10], log_start: 0 };
        let on_disk = vec![DiskSearch {
            segment: segment.base_offset,
            from: None,
            to: segment.bytes,
            target,
            limit: model.batches[10].0,
        }];
        let dir = partition_dir();
        let job = Job::Search { query: 1, slot: 0, dir, on_disk, in_memory: Vec::new(), target };
        let done = run_job(&shard.storage, job).await.pop();
        assert!(matches!(done, Some(Event::SearchDone { result: Ok(None), .. })));
    });
}

#[test]
fn coordinator_log_is_read_as_a_whole() {
    simulate(31, async move |env| {
        let model = Rc::new(RefCell::new(Model::default()));
        let sizes = random_sizes(&env, 200);
        let shard = write_log(&env, &model, &sizes).await;
        let active = shard.partition.active();
        // The last batch comes from memory, as if it were not in the file.
        let recent = model.borrow().batches.last().expect("there are batches").2.clone();
        let written =
            active.bytes().checked_sub(recent.len() as u64).expect("it is in this segment");
        let segments: Vec<(Offset, u64)> = shard
            .partition
            .sealed()
            .iter()
            .map(|segment| (segment.base_offset, segment.bytes))
            .chain([(active.base_offset, written)])
            .collect();
        let job = |segments| Job::ReadCoordinatorLog {
            partition: crate::jobs::test_shard::PARTITION,
            dir: partition_dir(),
            segments,
            recent: [(active.base_offset, recent.clone())].into(),
        };
        let mut read = Vec::new();
        let events = run_job(&shard.storage, job(segments.clone())).await;
        let count = events.len();
        for (i, event) in events.into_iter().enumerate() {
            match event {
                Event::CoordinatorLogRead { result: Ok(Some(part)), .. } => {
                    read.extend(split_batches(&part))
                }
                Event::CoordinatorLogRead { result: Ok(None), .. } => assert_eq!(i + 1, count),
                other => panic!("{other:?}"),
            }
        }
        assert!(count > 4);
        assert!(read == model.borrow().batches);
        // Corruption is detected.
        let path = partition_dir().join(format!("{:020}.log", segments[0].0));
        crate::jobs::test_shard::overwrite(&env, &path, 100, b"?").await;
        let last = run_job(&shard.storage, job(segments)).await.pop();
        assert!(matches!(last, Some(Event::CoordinatorLogRead { result: Err(_), .. })));
    });
}

#[test]
fn search_does_not_trust_a_time_index_whose_entries_are_wrong_but_in_order() {
    // Each entry is lowered to just above the previous one: in a sealed segment or the active one, and with or without the last entry.
    for (is_sealed, spared) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
        simulate(22, async move |env| {
            let model = Rc::new(RefCell::new(Model::default()));
            let mut shard = write_log(&env, &model, &[40_000; 100]).await;
            shard.stop_cleanly().await;
            let base = if is_sealed { 0 } else { shard.partition.active().base_offset };
            let path = partition_dir().join(format!("{base:020}.timeindex"));
            let mut index = env.read_file(&path, usize::MAX).await.unwrap();
            let entries = index.as_chunks_mut::<12>().0;
            let (count, first) =
                (entries.len(), i64::from_be_bytes(*entries[0].first_chunk().unwrap()));
            assert!(count > 10);
            for (entry, timestamp) in entries[..count - spared].iter_mut().zip(first..) {
                entry[..8].copy_from_slice(&timestamp.to_be_bytes());
            }
            env.write_file_atomically(&path, index.into()).await.unwrap();
            let start =
                TestShard::start(env.clone(), settings(true), Rc::clone(&model), 3, SEGMENT_BYTES);
            let (shard, model) = (start.await.unwrap(), model.borrow());
            for (.., bytes) in model.batches.iter().step_by(7) {
                let timestamp = BatchHeader::parse(bytes).unwrap().max_timestamp;
                let expected = expected_offset(&model, TimeTarget { timestamp, log_start: 0 });
                assert_eq!(search(&shard, timestamp).await, expected, "{is_sealed}, {spared}");
            }
        });
    }
}

#[test]
fn a_time_index_that_has_lost_its_last_entry_is_rebuilt_although_timestamps_are_out_of_order() {
    // The batch with the largest timestamp is near the end of its segment, or far from it.
    for (later_batches, is_sealed) in [(4, false), (40, false), (100, true)] {
        simulate(23, async move |env| {
            let model = Rc::new(RefCell::new(Model::default()));
            let start = async |was_clean, epoch| {
                let model = Rc::clone(&model);
                TestShard::start(env.clone(), settings(was_clean), model, epoch, SEGMENT_BYTES)
                    .await
                    .unwrap()
            };
            let (mut shard, now) = (start(false, 1).await, env.wall_ms());
            for timestamp in
                [now, now, now, now + 500].into_iter().chain([now].repeat(later_batches))
            {
                let value = Some(&[7; 40_000][..]);
                shard.append(
                    &single_record(BatchOptions::default(), timestamp, None, value).unwrap(),
                );
            }
            shard.stop_cleanly().await;
            assert_eq!(shard.partition.active().base_offset > 0, is_sealed);
            let path = partition_dir().join(format!("{:020}.timeindex", 0));
            let index = env.read_file(&path, usize::MAX).await.unwrap();
            env.write_file_atomically(&path, index[..12].to_vec().into()).await.unwrap();
            let found = search(&start(true, 2).await, now + 1).await;
            assert_eq!(found.map(|it| it.offset), Some(3), "{later_batches}");
        });
    }
}
