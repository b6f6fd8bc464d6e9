//! When a job flushes the whole file system.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::SHARED_FLUSH_JOBS_MIN;
use millrace_engine::log::meta_properties::META_PROPERTIES;
use millrace_engine::shard::event::Job;
use millrace_engine::storage::Storage;
use millrace_formats::types::Nanos;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use crate::jobs::test_shard::{LOG_DIR, open, open_job, settings};

/// Whether opening a partition flushes the file system while many jobs from `other` are waiting.
fn flushes_file_system(other: fn(usize) -> Job) -> bool {
    let sim = Sim::new(1);
    let env = sim.env(0);
    let prepare = async move {
        env.create_dir(Path::new(LOG_DIR)).await.unwrap();
        let path = Path::new(LOG_DIR).join(META_PROPERTIES);
        env.write_unflushed(&path, Bytes::new()).await.unwrap();
        Storage::new(env, settings(false))
    };
    let storage = sim.run(prepare).unwrap();
    sim.add_fault(FaultRule::Next(OpKind::Sync, META_PROPERTIES.into(), Fault::NoSpace));
    let test = async move {
        let _waiting: Vec<_> =
            (0..SHARED_FLUSH_JOBS_MIN.get()).map(|index| storage.enqueue(other(index))).collect();
        open(&storage, open_job(1, Vec::new(), 1 << 20)).await.unwrap();
    };
    sim.run(test).unwrap();
    !sim.triggered_faults().is_empty()
}

#[test]
fn a_partition_shares_flushes_only_with_others_that_are_opened() {
    assert!(flushes_file_system(|_| open_job(1, Vec::new(), 1 << 20)));
    assert!(!flushes_file_system(|index| {
        let dir = Arc::from(Path::new(LOG_DIR).join(format!("old-{index}")));
        Job::RemoveDirectory { dir, at: Nanos(0) }
    }));
}
