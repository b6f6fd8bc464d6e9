//! Acknowledged records survive crashes at arbitrary moments, and are read back byte for byte.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use millrace_base::limits::{DIRECT_APPEND_BYTES_MAX, DIRECT_APPEND_BYTES_MIN};
use millrace_engine::partition::producers::ProducerStates;
use millrace_formats::record::batch::BatchHeader;
use millrace_io::Env;
use millrace_io::sim::Sim;

use crate::jobs::test_shard::{Model, TestShard, batch, settings, split_batches};

/// Small segments roll often. Large ones receive writes that bypass the WAL.
fn segment_bytes(seed: u64) -> i32 {
    if seed.is_multiple_of(2) { 1_500_000 } else { 12_000_000 }
}

/// Appends, commits and flushes at random.
async fn run_workload(shard: &mut TestShard, iterations: u64, large: bool) {
    let env = shard.env.clone();
    for _ in 0..iterations {
        shard.handle_events();
        for _ in 0..env.random() % 4 {
            let bytes = match env.random() % 10 {
                0 if large => 100_000 + env.random() % 1_300_000,
                1 | 2 => env.random() % 30_000,
                _ => env.random() % 800,
            };
            let records = 1 + env.random() % 3;
            let producer = (env.random().is_multiple_of(2)).then(|| {
                let id = 10 + (env.random() % 5) as i64;
                (id, shard.model.borrow().sequences.get(&id).copied().unwrap_or(0))
            });
            let records =
                batch(&env, records as usize, bytes as usize / records as usize, producer);
            shard.append(&records);
        }
        if !shard.is_committing() && shard.partition.is_dirty() {
            // As if the speed of the disk changed all the time.
            let is_disk_slow = env.random().is_multiple_of(2);
            shard.direct_bytes = if is_disk_slow {
                DIRECT_APPEND_BYTES_MIN.get()
            } else {
                DIRECT_APPEND_BYTES_MAX.get()
            };
            shard.commit();
        }
        if env.random().is_multiple_of(8) || shard.partition.open_segments().count() > 1 {
            shard.flush(env.random().is_multiple_of(4));
        }
        let pause = env.random() % 2_000_000;
        let until = millrace_formats::types::Nanos(env.now().0 + pause);
        env.sleep_until(until).await;
    }
}

/// Checks that the recovered log contains all acknowledged records, and otherwise a prefix of the appended
/// ones.
pub async fn check_recovered_log(shard: &TestShard, model: &Rc<RefCell<Model>>) {
    let end = shard.partition.offsets.log_end();
    assert!(end >= model.borrow().acked, "end {end}, acknowledged {}", model.borrow().acked);
    model.borrow_mut().truncate(end);
    let mut offset = 0;
    let mut read = Vec::new();
    while offset < end {
        let bytes_max = 1 + (shard.env.random() % 400_000) as usize;
        let got = split_batches(&shard.read(offset, bytes_max).await);
        offset = got.last().expect("batches").1;
        read.extend(got);
    }
    assert_eq!(read.len(), model.borrow().batches.len());
    for (got, expected) in read.iter().zip(&model.borrow().batches) {
        assert_eq!((got.0, got.1), (expected.0, expected.1));
        assert!(got.2 == expected.2, "the batch at offset {} differs", got.0);
    }
    let mut expected = ProducerStates::default();
    let mut highest_epoch = -1;
    for (_, _, bytes) in &model.borrow().batches {
        let header = BatchHeader::parse(bytes).unwrap();
        expected.replay(&header, None);
        if header.partition_leader_epoch > highest_epoch {
            highest_epoch = header.partition_leader_epoch;
            let end = shard.partition.epochs.epoch_of(header.base_offset);
            assert_eq!(end, Some(highest_epoch), "epoch of {}", header.base_offset);
        }
    }
    let producers = &shard.partition.producers;
    assert_eq!(producers.len(), expected.len());
    for (id, expected) in expected.iter() {
        let got = producers.get(id).expect("the producer is known");
        // A client may repeat any of its last requests if the crash has kept it from getting the responses.
        assert_eq!((got.epoch(), got.batches()), (expected.epoch(), expected.batches()));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crash {
    PowerCut,
    Kill,
    Any,
}

fn crash_rounds(seed: u64, large: bool, crash: Crash) {
    let sim = Sim::new(seed);
    let model = Rc::new(RefCell::new(Model::default()));
    for round in 0..4 {
        let env: Env = sim.env(0);
        // Some crashes come right after recovery, when only recovery itself can have flushed anything.
        let steps = match env.random() % 3 {
            0 => env.random() % 60,
            _ => 200 + env.random() % 12_000,
        };
        let recovered = Rc::new(Cell::new(false));
        let task = {
            let (env, model, recovered) = (env.clone(), Rc::clone(&model), Rc::clone(&recovered));
            async move {
                let started = TestShard::start(
                    env,
                    settings(false),
                    Rc::clone(&model),
                    round,
                    segment_bytes(seed),
                )
                .await;
                let mut shard = started.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
                check_recovered_log(&shard, &model).await;
                recovered.set(true);
                run_workload(&mut shard, u64::MAX, large).await;
            }
        };
        env.spawn(task);
        while !recovered.get() {
            assert!(sim.run_steps(1000) > 0);
            if env.random().is_multiple_of(8) {
                // Crash during recovery.
                break;
            }
        }
        sim.run_steps(steps);
        let is_killed = match crash {
            Crash::PowerCut => false,
            Crash::Kill => true,
            Crash::Any => env.random().is_multiple_of(2),
        };
        if is_killed { sim.kill() } else { sim.power_cut() }
    }
    let (env, last) = (sim.env(0), Rc::clone(&model));
    let shard = sim.run(async move {
        let shard =
            TestShard::start(env, settings(false), Rc::clone(&last), 9, segment_bytes(seed)).await;
        let shard = shard.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        check_recovered_log(&shard, &last).await;
    });
    shard.expect("ends");
}

#[test]
fn acknowledged_records_survive_power_failures() {
    for seed in 0..seeds() {
        crash_rounds(seed, false, Crash::PowerCut);
    }
}

#[test]
fn acknowledged_large_records_survive_power_failures() {
    for seed in 0..seeds() {
        crash_rounds(1_000_000 + seed, true, Crash::PowerCut);
    }
}

#[test]
fn acknowledged_records_survive_process_kills() {
    for seed in 0..seeds() / 2 {
        crash_rounds(2_000_000 + seed, true, Crash::Kill);
    }
}

/// A killed process leaves writes that are visible but not flushed. After the next start, acknowledged
/// records must not depend on them.
#[test]
fn acknowledged_records_survive_kills_followed_by_power_failures() {
    for seed in 0..seeds() {
        crash_rounds(3_000_000 + seed, true, Crash::Any);
    }
}

/// The number of simulations per test. `JOBS_SEEDS` overrides it.
fn seeds() -> u64 {
    std::env::var("JOBS_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(6)
}
