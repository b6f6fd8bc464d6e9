//! Shards that follow the load. Each batch keeps its simulated shard busy for [`BATCH_NS`].

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::boot::{ActiveShards, EngineSettings};
use millrace_engine::shard::call::GetStats;
use millrace_engine::shard::stats::MoveStats;
use millrace_formats::types::{Nanos, ShardId};
use millrace_io::join_all::join_all;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};
use millrace_metadata::broker_config::FixedBrokerConfig;
use millrace_metadata::topic_config::TopicConfig;

use crate::broker::harness::{
    LOG_DIR, SimClient, append, create_topic, delete_records, partition, read_all, read_part,
    run_broker, settings, sleep, stop,
};

const BATCH_NS: u64 = 5_000_000;

fn elastic(sim: &Sim, shards: ShardId) -> EngineSettings {
    (0..shards).for_each(|shard| sim.env(shard).simulated().set_batch_cost(BATCH_NS));
    EngineSettings { active_shards: ActiveShards::ByLoad(shards.into()), ..settings(shards) }
}

/// A topic whose producer does not wait for its acknowledgements, up to a limit.
struct Producer {
    topic: String,
    /// The part of a core that it asks for.
    load: Cell<f64>,
    sent: Cell<i64>,
    acknowledged: Cell<i64>,
}

async fn produce(client: &SimClient, loads: &[f64]) -> Vec<Rc<Producer>> {
    let mut all = Vec::new();
    for (number, load) in loads.iter().enumerate() {
        let (topic, load, (sent, acknowledged)) =
            (format!("t{number}"), Cell::new(*load), Default::default());
        create_topic(client, &topic).await;
        all.push(Rc::new(Producer { topic, load, sent, acknowledged }));
    }
    for producer in &all {
        client.env().spawn(run(client.clone(), Rc::clone(producer)));
    }
    all
}

/// Expects each append to succeed, in the order of the calls.
async fn run(client: SimClient, producer: Rc<Producer>) {
    let (env, mut next) = (client.env(), client.env().now());
    while producer.load.get() > 0.0 {
        next = Nanos(next.0 + (BATCH_NS as f64 / producer.load.get()) as u64);
        env.sleep_until(next).await;
        if producer.sent.get() - producer.acknowledged.get() < 3 {
            let (client, producer) = (client.clone(), Rc::clone(&producer));
            env.spawn(async move {
                let offset = producer.sent.replace(producer.sent.get() + 1);
                assert_eq!(
                    append(&client, &producer.topic, 10).await,
                    Ok(offset),
                    "{}",
                    producer.topic
                );
                producer.acknowledged.update(|count| count + 1);
            });
        }
    }
}

async fn finish(client: &SimClient, producers: &[Rc<Producer>]) -> Vec<i64> {
    producers.iter().for_each(|it| it.load.set(0.0));
    sleep(client, 3_000).await;
    assert!(producers.iter().all(|it| it.sent == it.acknowledged));
    producers.iter().map(|it| it.sent.get()).collect()
}

fn owners(client: &SimClient, topics: usize) -> Vec<ShardId> {
    (0..topics).map(|number| client.owner(partition(client, &format!("t{number}")))).collect()
}

async fn stats(client: &SimClient) -> Vec<MoveStats> {
    join_all((0..client.shards()).map(async |shard| client.call(shard, GetStats).await.moves)).await
}

async fn pauses(client: &SimClient) -> u64 {
    stats(client).await.iter().map(|it| it.pauses).sum()
}

#[test]
fn light_load_stays_on_the_first_shard() {
    let sim = Sim::new(1);
    run_broker(&sim, elastic(&sim, 15), |client| async move {
        produce(&client, &[0.1; 7]).await;
        sleep(&client, 10_000).await;
        assert_eq!(client.stats().cross_shard_calls_received, 0);
        assert_eq!((owners(&client, 7), pauses(&client).await), (vec![0; 7], 0));
    });
}

#[test]
fn two_hot_partitions_are_separated_resumed_after_a_restart_and_packed_again() {
    let sim = Sim::new(2);
    let ((spread, ends), signals, ended) =
        run_broker(&sim, elastic(&sim, 15), |client| async move {
            let producers = produce(&client, &[0.6; 2]).await;
            sleep(&client, 2_000).await;
            let spread = owners(&client, 2);
            assert_eq!(BTreeSet::from_iter(&spread), BTreeSet::from([&0, &1]));
            sleep(&client, 30_000).await;
            assert_eq!(pauses(&client).await, 1, "a steady load needs no further move");
            (spread, finish(&client, &producers).await)
        });
    stop(&sim, &signals, &ended, 15);
    run_broker(&sim, elastic(&sim, 15), |client| async move {
        assert_eq!(owners(&client, 2), spread);
        sleep(&client, 25_000).await;
        assert_eq!(owners(&client, 2), [0, 0]);
        read_all(&client, "t0", ends[0]).await;
        read_all(&client, "t1", ends[1]).await;
    });
}

#[test]
fn three_hot_partitions_get_a_shard_each() {
    let sim = Sim::new(6);
    run_broker(&sim, elastic(&sim, 15), |client| async move {
        produce(&client, &[0.6; 3]).await;
        sleep(&client, 6_000).await;
        assert_eq!(BTreeSet::from_iter(owners(&client, 3)), BTreeSet::from([0, 1, 2]));
    });
}

#[test]
fn load_that_alternates_each_second_causes_one_move() {
    let sim = Sim::new(3);
    run_broker(&sim, elastic(&sim, 15), |client| async move {
        let producers = produce(&client, &[0.6; 2]).await;
        for second in 0..60 {
            sleep(&client, 1_000).await;
            producers.iter().for_each(|it| it.load.set(if second % 2 == 0 { 0.05 } else { 0.6 }));
        }
        assert!(pauses(&client).await <= 1);
    });
}

/// The load of topics falls with their rank. Together they need five cores.
#[test]
fn skewed_load_is_spread_evenly_and_then_stays() {
    let sim = Sim::new(4);
    let loads = Vec::from_iter((0..40).map(|rank| 2.0 / f64::from(rank + 4)));
    run_broker(&sim, elastic(&sim, 63), move |client| async move {
        produce(&client, &loads).await;
        sleep(&client, 40_000).await;
        let mut by_shard = vec![0.0; 63];
        let placed = owners(&client, loads.len());
        placed.iter().zip(&loads).for_each(|(shard, load)| by_shard[usize::from(*shard)] += load);
        by_shard.retain(|load| *load > 0.0);
        let mean = by_shard.iter().sum::<f64>() / by_shard.len() as f64;
        assert!(by_shard.iter().all(|load| *load <= (1.2 * mean).min(0.9)), "{by_shard:.2?}");
        assert!(mean > 0.5, "{by_shard:.2?}");
        sleep(&client, 20_000).await;
        assert_eq!(owners(&client, loads.len()), placed);
    });
}

#[test]
fn partition_stays_and_takes_appends_while_its_segment_cannot_be_written() {
    let sim = Rc::new(Sim::new(5));
    let (machine, shuffled) =
        (Rc::clone(&sim), ActiveShards::Shuffled { count: ShardId::MAX, interval_ms: 10 });
    run_broker(
        &sim,
        EngineSettings { active_shards: shuffled, ..settings(3) },
        |client| async move {
            let producers = produce(&client, &[0.1]).await;
            sleep(&client, 2_000).await;
            machine.add_fault(FaultRule::Every(".log".to_owned(), Fault::Stall(60_000_000_000)));
            sleep(&client, 2_000).await;
            let (owner, before) = (owners(&client, 1), producers[0].acknowledged.get());
            sleep(&client, 10_000).await;
            assert_eq!(owners(&client, 1), owner);
            assert!(producers[0].acknowledged.get() > before + 20);
        },
    );
}

#[test]
fn deleted_records_stay_deleted_after_a_power_cut_at_any_time_after_a_move() {
    for delay_ms in [0, 1, 3, 10, 100, 900, 1_100, 3_000] {
        let sim = Sim::new(delay_ms);
        let shuffled = EngineSettings {
            active_shards: ActiveShards::Shuffled { count: ShardId::MAX, interval_ms: 300 },
            ..settings(3)
        };
        run_broker(&sim, shuffled, move |client| async move {
            create_topic(&client, "t0").await;
            for _ in 0..3 {
                append(&client, "t0", 10).await.unwrap();
            }
            delete_records(&client, "t0", 2).await;
            let owner = owners(&client, 1);
            while owners(&client, 1) == owner {
                sleep(&client, 1).await;
            }
            sleep(&client, delay_ms).await;
        });
        sim.power_cut();
        run_broker(&sim, settings(2), |client| async move {
            let part = read_part(&client, "t0", 2).await.unwrap();
            assert_eq!((part.log_start_offset, part.log_end_offset), (2, 3));
        });
    }
}

#[test]
fn segment_whose_index_does_not_fit_on_the_disk_stays_readable_across_moves() {
    let sim = Sim::new(7);
    let index = format!("t0-0/{:020}.index", 0);
    (0..200)
        .for_each(|_| sim.add_fault(FaultRule::Next(OpKind::Write, index.clone(), Fault::NoSpace)));
    let topic = TopicConfig { segment_bytes: 150_000, ..TopicConfig::default() };
    let broker_config = Arc::new(FixedBrokerConfig::new(topic));
    let active_shards = ActiveShards::Shuffled { count: ShardId::MAX, interval_ms: 300 };
    let shuffled = EngineSettings { broker_config, active_shards, ..settings(2) };
    run_broker(&sim, shuffled, |client| async move {
        create_topic(&client, "t0").await;
        for _ in 0..9 {
            append(&client, "t0", 60_000).await.unwrap();
        }
        sleep(&client, 120_000).await;
        for _ in 0..50 {
            sleep(&client, 200).await;
            assert!(read_part(&client, "t0", 0).await.unwrap().bytes > 60_000);
        }
    });
    let faults = sim.triggered_faults();
    assert!(faults.iter().any(|it| it.contains("rebuilt")), "{faults:?}");
}

#[test]
fn slow_third_shard_does_not_extend_the_pause_of_a_move() {
    let sim = Sim::new(8);
    let (slow, active_shards) = (sim.env(2), ActiveShards::Shuffled { count: 2, interval_ms: 50 });
    slow.simulated().set_batch_cost(2_000_000_000);
    run_broker(&sim, EngineSettings { active_shards, ..settings(3) }, |client| async move {
        let producers = produce(&client, &[0.1; 4]).await;
        slow.clone().spawn(async move {
            for _ in 0..10 {
                slow.spend_on_batches(1);
                slow.sleep_until(slow.now().plus_ms(1)).await;
            }
        });
        let before = pauses(&client).await;
        sleep(&client, 25_000).await;
        finish(&client, &producers).await;
        assert!(pauses(&client).await > before + 10);
        let longest = stats(&client).await.iter().map(|it| it.pause_ns_max).max().unwrap();
        assert!(longest < 700_000_000, "{longest}");
    });
}

#[test]
fn segment_whose_wrong_index_cannot_be_replaced_stays_readable_across_moves() {
    let sim = Rc::new(Sim::new(9));
    let topic = TopicConfig { segment_bytes: 400_000, ..TopicConfig::default() };
    let broker_config = Arc::new(FixedBrokerConfig::new(topic));
    let active_shards = ActiveShards::Shuffled { count: 2, interval_ms: 300 };
    let shuffled = EngineSettings { broker_config, active_shards, ..settings(2) };
    let machine = Rc::clone(&sim);
    run_broker(&sim, shuffled, |client| async move {
        create_topic(&client, "t0").await;
        for _ in 0..9 {
            append(&client, "t0", 60_000).await.unwrap();
        }
        sleep(&client, 120_000).await;
        let path = Path::new(LOG_DIR).join(format!("t0-0/{:020}.index", 0));
        let mut index = client.env().read_file(&path, 1 << 20).await.unwrap();
        // The position of the second entry.
        index[15] ^= 1;
        client.env().write_file_atomically(&path, index.into()).await.unwrap();
        let is_full = || FaultRule::Next(OpKind::Write, "rebuilt".to_owned(), Fault::NoSpace);
        (0..200).for_each(|_| machine.add_fault(is_full()));
        for _ in 0..50 {
            sleep(&client, 200).await;
            for offset in (0..6).rev() {
                assert!(read_part(&client, "t0", offset).await.unwrap().bytes > 60_000);
            }
        }
    });
    assert!(sim.triggered_faults().len() > 1, "each new shard rebuilds the index");
}
