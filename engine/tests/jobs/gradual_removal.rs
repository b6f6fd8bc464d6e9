//! Large files of deleted partitions are removed in steps.

use std::path::Path;

use millrace_base::limits::REMOVAL_STEP_BYTES;
use millrace_engine::shard::event::Job;
use millrace_engine::storage::Storage;
use millrace_formats::types::Nanos;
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
