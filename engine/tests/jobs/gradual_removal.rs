//! Large files of deleted partitions are removed in steps, and small directories at once.

use std::path::Path;

use millrace_base::limits::REMOVAL_STEP_BYTES;
use millrace_engine::shard::event::Job;
use millrace_engine::storage::Storage;
use millrace_engine::storage::limits::CONCURRENT_REMOVALS_MAX;
use millrace_formats::types::Nanos;
use millrace_io::sim::{OpKind, Sim};
use millrace_io::{File, OpenMode};

use crate::jobs::test_shard::{LOG_DIR, file_names, partition_dir, settings, simulate};

/// The disk may stall while it frees the blocks of a file, so it must not free many at a time.
#[test]
fn large_files_are_removed_in_steps() {
    simulate(16, async move |env| {
        env.create_dir(&partition_dir()).await.unwrap();
        let path = partition_dir().join("00000000000000000000.log");
        let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
        file.allocate(10 * REMOVAL_STEP_BYTES.get()).await.unwrap();
        let storage = Storage::new(env.clone(), settings(false));
        let at = env.now().plus_ms(1_000);
        let queued = storage.enqueue(Job::RemoveDirectory { dir: partition_dir(), at });
        env.spawn(async move { storage.run_queued(queued, &|_| {}).await });
        let mut sizes = vec![file.size().await.unwrap()];
        while sizes.last() > Some(&REMOVAL_STEP_BYTES.get()) {
            assert!(env.now() < at.plus_ms(60_000), "the file still has {sizes:?} bytes");
            env.sleep_until(Nanos(env.now().0 + 10_000)).await;
            sizes.push(file.size().await.unwrap());
        }
        let steps: Vec<_> = sizes.windows(2).map(|pair| pair[0] - pair[1]).collect();
        assert_eq!(steps.iter().max(), Some(&REMOVAL_STEP_BYTES.get()));
        env.sleep_until(env.now().plus_ms(1_000)).await;
        let dirs = file_names(&env, Path::new(LOG_DIR)).await;
        assert!(!dirs.iter().any(|name| name.starts_with("orders-0")), "{dirs:?}");
    });
}

const PARTITIONS: usize = 50;

/// Deletes partitions with a segment of this size each. Returns the operations that begin after the renames.
fn removal_of_many(segment_bytes: u64) -> Vec<OpKind> {
    let sim = Sim::new(17);
    let (env, at) = (sim.env(0), sim.now().plus_ms(60_000));
    let create_and_delete = async move {
        let storage = Storage::new(env.clone(), settings(false));
        for index in 0..PARTITIONS {
            let dir = Path::new(LOG_DIR).join(format!("orders-{index}"));
            env.create_dir(&dir).await.unwrap();
            let path = dir.join("00000000000000000000.log");
            let file = env.open(&path, OpenMode::CreateNew).await.unwrap();
            file.allocate(segment_bytes).await.unwrap();
            let (storage, job) = (storage.clone(), Job::RemoveDirectory { dir: dir.into(), at });
            env.spawn(async move { storage.run(job, &|_| {}).await });
        }
    };
    sim.run(create_and_delete).unwrap();
    sim.run_until(Nanos(at.0 - 1));
    let earlier = sim.op_kinds().len();
    sim.run_until(at.plus_ms(600_000));
    let (env, kinds) = (sim.env(0), sim.op_kinds().split_off(earlier));
    let left = sim.run(async move { file_names(&env, Path::new(LOG_DIR)).await }).unwrap();
    assert!(left.is_empty(), "{left:?}");
    kinds
}

#[test]
fn a_small_directory_is_removed_with_one_operation() {
    assert_eq!(removal_of_many(REMOVAL_STEP_BYTES.get()), [OpKind::Remove; PARTITIONS]);
}

/// A job that waits for the removal of a file wakes up periodically.
#[test]
fn only_a_few_large_directories_wait_for_the_removal_of_their_files() {
    let kinds = removal_of_many(2 * REMOVAL_STEP_BYTES.get());
    let first = kinds.iter().take_while(|kind| **kind != OpKind::Truncate);
    assert!(first.filter(|kind| **kind == OpKind::ListDir).count() <= CONCURRENT_REMOVALS_MAX);
}
