//! A start needs far less memory than the write-ahead log has bytes.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::limits::WAL_FILE_BYTES;
use millrace_engine::boot::EngineSettings;
use millrace_engine::storage::write::wal_file::list_wal_files;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::harness::{
    LOG_DIR, append_value, create_topic, read, sleep, start_with_settings,
};

const RECORDS: i64 = 2_500;
const RECORD_BYTES: usize = 15_000;

fn settings(shards: u16, memory_bytes: usize) -> EngineSettings {
    let defaults = EngineSettings::single_node(1, LOG_DIR.into(), TopicConfig::default());
    EngineSettings { shards, memory_bytes, ..defaults }
}

fn value(offset: i64) -> Vec<u8> {
    vec![offset as u8; RECORD_BYTES]
}

#[test]
fn records_that_only_a_large_wal_has_are_recovered_with_little_memory() {
    let sim = Rc::new(Sim::new(1));
    let machine = Rc::clone(&sim);
    let run = start_with_settings(&sim, settings(1, 256 << 20), |client| async move {
        create_topic(&client, "t").await;
        // Until the write-ahead log has a file, commits write to the segment, and would stall.
        sleep(&client, 2_000).await;
        let stall = Fault::Stall(60_000_000_000);
        machine.add_fault(FaultRule::Next(OpKind::Allocate, "t-0/0".to_owned(), stall));
        for offset in 0..RECORDS {
            assert_eq!(append_value(&client, "t", &value(offset)).await, Ok(offset));
            sleep(&client, 2).await;
        }
        let files = list_wal_files(client.env(), Path::new(LOG_DIR)).await.unwrap();
        assert!(files.len() >= 5, "{files:?}");
    });
    run.unwrap();
    sim.power_cut();
    let peak = Rc::new(Cell::new(0));
    let (pools, watcher) = ([0, 1].map(|shard| Arc::clone(sim.env(shard).pool())), sim.env(0));
    let observed = Rc::clone(&peak);
    sim.env(0).spawn(async move {
        loop {
            observed.update(|peak| peak.max(pools.iter().map(|pool| pool.used_bytes()).sum()));
            watcher.sleep_until(millrace_formats::types::Nanos(watcher.now().0 + 100_000)).await;
        }
    });
    let run = start_with_settings(&sim, settings(2, 8 << 20), |client| async move {
        // Recovery has verified the checksums of the others.
        for offset in (0..RECORDS).rev().step_by(50) {
            let batch = read(&client, "t", offset).await.unwrap();
            assert!(batch[..batch.len() - 1].ends_with(&value(offset)), "offset {offset}");
        }
    });
    run.unwrap();
    let one_file = WAL_FILE_BYTES.get() as usize;
    assert!((one_file..3 * one_file).contains(&peak.get()), "{} bytes", peak.get());
}
