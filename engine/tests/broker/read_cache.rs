//! Appends fill the read cache.

use std::rc::Rc;

use millrace_base::limits::CACHED_WRITE_BYTES;
use millrace_engine::boot::{ActiveShards, EngineSettings};
use millrace_engine::shard::call::GetStats;
use millrace_engine::storage::limits::READ_CACHE_WRITTEN_DIVISOR;
use millrace_io::sim::{Fault, FaultRule, Sim};
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::harness::{LOG_DIR, append_value, create_topic, read, run_broker, sleep};

const BLOCK: usize = CACHED_WRITE_BYTES.usual as usize;
const RECORD_BYTES: usize = BLOCK / 128;

/// Appends may fill three blocks.
fn settings() -> EngineSettings {
    EngineSettings {
        shards: 1,
        memory_bytes: 32 * BLOCK,
        read_cache_bytes: 3 * BLOCK * READ_CACHE_WRITTEN_DIVISOR,
        ..EngineSettings::single_node(1, LOG_DIR.into(), TopicConfig::default())
    }
}

#[test]
fn first_replay_gets_the_last_blocks_from_memory_and_older_ones_from_disk() {
    replay_after_appends(settings());
}

#[test]
fn active_shard_caches_as_many_appends_as_a_single_one() {
    replay_after_appends(EngineSettings {
        shards: 6,
        memory_bytes: 6 * 32 * BLOCK,
        active_shards: ActiveShards::Fixed(1),
        ..settings()
    });
}

fn replay_after_appends(settings: EngineSettings) {
    let sim = Rc::new(Sim::new(1));
    let own = Rc::clone(&sim);
    run_broker(&sim, settings, move |client| async move {
        create_topic(&client, "t").await;
        let value = |offset: i64| vec![1 + (offset % 251) as u8; RECORD_BYTES];
        // A little more than six blocks.
        for offset in 0..6 * 128 + 10 {
            assert_eq!(append_value(&client, "t", &value(offset)).await, Ok(offset));
            read(&client, "t", offset).await.unwrap();
            sleep(&client, 5).await;
        }
        // Until the tail is released.
        sleep(&client, 20_000).await;
        let stats = client.call(0, GetStats).await;
        assert_eq!((stats.read_cache_bytes, stats.read_cache_loaded_bytes), (3 * BLOCK, 0));
        assert!(stats.tail_bytes < BLOCK, "{}", stats.tail_bytes);
        own.add_fault(FaultRule::Every("t-0/00000000000000000000.log".to_owned(), Fault::Io));
        for offset in 3 * 128 + 1..6 * 128 - 10 {
            let records = read(&client, "t", offset).await.unwrap();
            assert!(records[100..RECORD_BYTES] == value(offset)[100..], "{offset}");
        }
        assert!(read(&client, "t", 10).await.is_err());
    });
}

#[test]
fn batch_that_is_larger_than_the_fetch_comes_from_memory() {
    let sim = Rc::new(Sim::new(1));
    let own = Rc::clone(&sim);
    run_broker(&sim, settings(), move |client| async move {
        create_topic(&client, "t").await;
        for offset in 0..9 {
            assert_eq!(append_value(&client, "t", &vec![7; BLOCK / 4]).await, Ok(offset));
        }
        sleep(&client, 20_000).await;
        own.add_fault(FaultRule::Every("t-0/00000000000000000000.log".to_owned(), Fault::Io));
        for offset in 0..7 {
            assert!(read(&client, "t", offset).await.unwrap().len() > BLOCK / 4);
        }
    });
}
