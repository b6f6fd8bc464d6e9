//! How the log with the progress of share groups differs from others.

use millrace_engine::boot::EngineSettings;
use millrace_io::sim::Sim;
use millrace_metadata::controller::call::{CreateTopics, NewTopic};
use millrace_metadata::controller::internal_topics::{InternalTopicConfig, share_group_state};
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::harness::{
    LOG_DIR, SimClient, append, call_controller, partition, read, read_up_to, run_broker, settings,
    sleep, stop,
};

const TOPICS: [&str; 2] = [SHARE_GROUP_STATE, "ordinary"];

/// Creates both topics with the same settings and records.
async fn fill(client: &SimClient) {
    let config = InternalTopicConfig {
        partitions: 1,
        replication_factor: 1,
        segment_bytes: 4 << 20,
        min_insync_replicas: 1,
    };
    let topics = TOPICS.map(|name| NewTopic { name: name.into(), ..share_group_state(&config) });
    call_controller(client, CreateTopics { topics: topics.into(), validate_only: false }).await;
    for topic in TOPICS.repeat(20) {
        append(client, topic, 10).await.unwrap();
    }
}

async fn have_offset(client: &SimClient, offset: i64) -> Vec<bool> {
    let mut found = Vec::new();
    for topic in TOPICS {
        found.push(read(client, topic, offset).await.is_ok_and(|batch| !batch.is_empty()));
    }
    found
}

#[test]
fn state_outlasts_the_retention_by_size_of_the_broker() {
    let defaults = TopicConfig { retention_bytes: 0, ..TopicConfig::default() };
    let settings = EngineSettings::single_node(1, LOG_DIR.into(), defaults);
    let (found, ..) = run_broker(&Sim::new(1), settings, async |client: SimClient| {
        fill(&client).await;
        sleep(&client, 700_000).await;
        have_offset(&client, 0).await
    });
    assert_eq!(found, [true, false]);
}

#[test]
fn state_is_flushed_although_other_records_are_not() {
    let unflushed = || EngineSettings { fsync: false, ..settings(1) };
    let found: [_; 12] = std::array::from_fn(|seed| {
        let sim = Sim::new(seed as u64);
        run_broker(&sim, unflushed(), async |client: SimClient| fill(&client).await);
        sim.power_cut();
        run_broker(&sim, unflushed(), async |client: SimClient| have_offset(&client, 19).await).0
    });
    assert!(found.iter().all(|it| it[0]) && found.iter().any(|it| !it[1]), "{found:?}");
}

#[test]
fn backlog_gives_way_to_producers_but_not_to_acknowledgements() {
    const BATCHES: u64 = 24;
    let [beside_state, beside_records] = TOPICS.map(|written| {
        let sim = Sim::new(1);
        let ((), signals, ended) = run_broker(&sim, settings(1), async |client: SimClient| {
            fill(&client).await;
            for _ in 0..BATCHES {
                append(&client, "ordinary", 900_000).await.unwrap();
            }
        });
        stop(&sim, &signals, &ended, 1);
        sim.power_cut();
        let before = sim.disk_ops();
        run_broker(&sim, settings(1), async move |client: SimClient| {
            sleep(&client, 1_000).await;
            for offset in 20..20 + BATCHES.cast_signed() {
                append(&client, written, 10).await.unwrap();
                let part =
                    read_up_to(&client, partition(&client, "ordinary"), offset, 1 << 20).await;
                assert_eq!(part.unwrap().next_offset, offset + 1);
            }
        });
        sim.disk_ops() - before
    });
    // Reads that give way are split.
    assert!(beside_state + BATCHES < beside_records, "{beside_state} and {beside_records}");
}
