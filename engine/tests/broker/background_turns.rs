//! The limits of cleaning and scrubbing hold for the broker, whatever the number of shards.

use std::sync::Arc;

use millrace_engine::boot::{ActiveShards, EngineSettings};
use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::scrub::ScrubSettings;
use millrace_engine::shard::stats::ShardStats;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_io::sim::Sim;
use millrace_metadata::broker_config::{CleanerLimits, FixedBrokerConfig};
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::harness::{SimClient, append_batch, create_topic, run_broker, settings, sleep};

const KEYS: u32 = 1_000;
/// The work begins after all records have been written.
const START_MS: u64 = 60_000;
const RATE: u64 = 10_000;

fn compacting(shards: u16, dedupe_buffer_bytes: usize) -> EngineSettings {
    let mut topic = TopicConfig { segment_bytes: 150_000, ..TopicConfig::default() };
    topic.cleanup_policy.compact = true;
    let mut config = FixedBrokerConfig::new(topic);
    config.0.cleaner.backoff_ms = START_MS;
    config.0.cleaner.limits =
        CleanerLimits { dedupe_buffer_bytes, load_factor: 0.9, io_bytes_per_second: Some(RATE) };
    EngineSettings { broker_config: Arc::new(config), memory_bytes: 1 << 30, ..settings(shards) }
}

/// Creates topics with one sealed segment each. Returns the size of these segments.
async fn fill(client: &SimClient, topics: u64) -> u64 {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    for key in 0..KEYS {
        batch.push(client.env().wall_ms(), Some(&key.to_be_bytes()), Some(&[7; 90]), &[]).unwrap();
    }
    let batch = batch.finish();
    for topic in (0..topics).map(|number| format!("t{number}")) {
        create_topic(client, &topic).await;
        for _ in 0..2 {
            append_batch(client, &topic, batch.clone()).await.unwrap();
        }
    }
    topics * batch.len() as u64
}

async fn total(client: &SimClient, counter: fn(&ShardStats) -> u64) -> u64 {
    let mut sum = 0;
    for shard in 0..client.shards() {
        sum += counter(&*client.call(shard, GetStats).await);
    }
    sum
}

/// Expects that `counter` reaches the size of all sealed segments after the simulated time in which [`RATE`] allows so many passes over
/// them. It leaves the shards alone meanwhile, so that a lost wake-up shows.
fn expect_rate(
    settings: EngineSettings,
    topics: u64,
    passes: u64,
    counter: fn(&ShardStats) -> u64,
) {
    run_broker(&Sim::new(1), settings, move |client| async move {
        let (env, case) = (client.env(), (client.shards(), topics));
        let start = env.now().plus_ms(START_MS);
        let bytes = fill(&client, topics).await;
        let after = |percent: u64| start.plus_ms(passes * bytes * 10 * percent / RATE);
        env.sleep_until(after(75)).await;
        assert!(total(&client, counter).await < bytes, "too fast: {case:?}");
        env.sleep_until(after(125)).await;
        assert_eq!(total(&client, counter).await, bytes, "{case:?}");
    });
}

#[test]
fn cleanings_share_the_rate_and_each_has_room_for_all_keys() {
    for shards in [1, 7, 31] {
        for (topics, memory_bytes) in [(1, 128 << 20), (8, 128 << 20), (8, 32 * KEYS as usize)] {
            // A cleaning reads twice and writes once.
            expect_rate(compacting(shards, memory_bytes), topics, 3, |it| it.cleaner.bytes_read);
        }
    }
}

#[test]
fn at_most_four_shards_of_a_log_directory_scrub_at_a_time() {
    for (shards, topics, at_once) in [(1, 4, 1), (7, 4, 4), (31, 12, 4)] {
        let topic = TopicConfig { segment_bytes: 150_000, ..TopicConfig::default() };
        let broker_config = Arc::new(FixedBrokerConfig::new(topic));
        let scrub = ScrubSettings { interval_ms: START_MS, bytes_per_second: RATE / at_once };
        let settings = EngineSettings { broker_config, scrub, ..settings(shards) };
        expect_rate(settings, topics, 1, |it| it.scrubbed_bytes);
    }
}

#[test]
fn partition_that_moves_between_shards_misses_no_scrub() {
    let topic = TopicConfig { segment_bytes: 150_000, ..TopicConfig::default() };
    let broker_config = Arc::new(FixedBrokerConfig::new(topic));
    let scrub = ScrubSettings { interval_ms: START_MS, bytes_per_second: 1 << 30 };
    let active_shards = ActiveShards::Shuffled { count: 3, interval_ms: 7_000 };
    let settings = EngineSettings { broker_config, scrub, active_shards, ..settings(3) };
    run_broker(&Sim::new(1), settings, |client| async move {
        fill(&client, 1).await;
        for round in 0..20 {
            let before = total(&client, |it| it.scrubbed_bytes).await;
            sleep(&client, START_MS + 2_000).await;
            assert!(total(&client, |it| it.scrubbed_bytes).await > before, "round {round}");
        }
    });
}
