//! Tails and read-ahead with the small shares of many shards.

use millrace_engine::boot::EngineSettings;
use millrace_engine::shard::call::GetStats;
use millrace_io::sim::Sim;

use crate::broker::harness::{
    SimClient, append, create_topic, partition, read, read_up_to, run_broker, settings, stop,
};

#[test]
fn hot_partition_keeps_more_records_in_memory_than_the_share_of_its_shard() {
    for shards in [1, 7, 31, 63] {
        run_broker(&Sim::new(1), settings(shards), async move |client| {
            create_topic(&client, "t").await;
            for offset in 0..20 {
                append(&client, "t", 200_000).await.unwrap();
                read(&client, "t", offset).await.unwrap();
            }
            let stats = client.call(client.owner(partition(&client, "t")), GetStats).await;
            assert!(stats.tail_bytes >= 4_000_000, "{} with {shards} shards", stats.tail_bytes);
        });
    }
}

/// The size of the batches of each topic.
const BATCH_BYTES: [usize; 6] = [20_000, 50_000, 50_000, 150_000, 150_000, 600_000];
const TOPIC_BYTES: usize = 3_600_000;

/// Reads the topics in turns, with limits that change as those of the last partitions in a response do.
async fn replay(client: SimClient, limits: &[usize]) -> usize {
    let (mut offsets, mut delivered) = ([0; BATCH_BYTES.len()], 0);
    for limit in limits.iter().cycle() {
        let before = delivered;
        for (topic, offset) in offsets.iter_mut().enumerate() {
            let partition = partition(&client, &topic.to_string());
            let part = read_up_to(&client, partition, *offset, *limit).await.unwrap();
            (*offset, delivered) = (part.next_offset, delivered + part.bytes);
        }
        if delivered == before {
            break;
        }
    }
    delivered
}

#[test]
fn replay_reads_each_byte_about_once() {
    for shards in [1, 7, 31] {
        let sim = Sim::new(1);
        let ((), signals, ended) = run_broker(&sim, settings(shards), async |client| {
            for (topic, bytes) in BATCH_BYTES.into_iter().enumerate() {
                create_topic(&client, &topic.to_string()).await;
                for _ in 0..TOPIC_BYTES / bytes {
                    append(&client, &topic.to_string(), bytes).await.unwrap();
                }
            }
        });
        stop(&sim, &signals, &ended, shards);
        for (read_cache_bytes, limits) in [
            (0, &[1 << 20][..]),
            (0, &[100_000, 1 << 20, 30_000]),
            (256 << 20, &[1 << 20, 300_000]),
        ] {
            let sim = sim.fork(2);
            // Read-ahead for all topics does not fit.
            let small =
                EngineSettings { cache_bytes: 4 << 20, read_cache_bytes, ..settings(shards) };
            let (client, ..) = run_broker(&sim, small, async |client| {
                for topic in 0..BATCH_BYTES.len() {
                    read(&client, &topic.to_string(), 0).await.unwrap();
                }
                client
            });
            let before = sim.disk_bytes_read();
            let delivered = sim.run(replay(client, limits)).unwrap();
            let percent = (sim.disk_bytes_read() - before) * 100 / delivered;
            assert!(delivered > BATCH_BYTES.len() * TOPIC_BYTES);
            assert!((90..=120).contains(&percent), "{percent} % with {shards} shards, {limits:?}");
        }
    }
}
