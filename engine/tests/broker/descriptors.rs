//! Brokers with more partitions than file descriptors.

use std::rc::Rc;

use millrace_engine::boot::EngineSettings;
use millrace_engine::shard::call::{AwaitRecovery, GetStats};
use millrace_engine::storage::DescriptorBudget;
use millrace_io::sim::Sim;

use crate::broker::harness::{
    SimClient, append, create_topic, read_all, run_broker, settings, sleep, stop,
};

const DESCRIPTORS: usize = DescriptorBudget::SMALLEST;

fn topics() -> impl Iterator<Item = String> {
    (0..DESCRIPTORS + 20).map(|n| format!("topic{n}"))
}

fn one_shard(file_descriptors: usize) -> EngineSettings {
    EngineSettings { file_descriptors, ..settings(1) }
}

/// Reads the records of earlier rounds from every partition, and appends one.
async fn run_round(client: &SimClient, round: i64) {
    for topic in topics() {
        if round == 0 {
            create_topic(client, &topic).await;
        }
        read_all(client, &topic, round).await;
        assert_eq!(append(client, &topic, 10).await, Ok(round), "{topic}");
    }
    assert!(client.call(0, AwaitRecovery).await.is_complete);
}

/// Runs a broker through a crash, a clean shutdown and the starts after them. Returns how many operations had to wait.
fn crash_and_stop(sim: &Sim, file_descriptors: usize) -> u64 {
    let mut waits = 0;
    for round in 0..3 {
        let work = async move |client: SimClient| {
            run_round(&client, round).await;
            client.env().shortages().waits()
        };
        let broker = run_broker(sim, one_shard(file_descriptors), work);
        waits += broker.0;
        if round == 1 {
            stop(sim, &broker.1, &broker.2, 1);
        }
        sim.power_cut();
    }
    waits
}

#[test]
fn storage_stays_within_its_descriptors() {
    let sim = Sim::new(1);
    crash_and_stop(&sim, DESCRIPTORS);
    assert!(sim.descriptors().peak() <= DESCRIPTORS, "{:?}", sim.descriptors());
}

#[test]
fn storage_closes_idle_files_if_it_gets_fewer_descriptors_than_planned() {
    let sim = Sim::new(2);
    sim.descriptors().set_limit(Some(DESCRIPTORS));
    assert!(crash_and_stop(&sim, DescriptorBudget::FULL) > 0);
}

#[test]
fn a_partition_opens_when_descriptors_are_free_again() {
    let sim = Rc::new(Sim::new(3));
    let machine = Rc::clone(&sim);
    run_broker(&sim, one_shard(DESCRIPTORS), async move |client: SimClient| {
        create_topic(&client, "old").await;
        assert_eq!(append(&client, "old", 10).await, Ok(0));
        sleep(&client, 1_000).await;
        assert_eq!(append(&client, "old", 10).await, Ok(1));
        machine.descriptors().set_limit(Some(0));
        create_topic(&client, "new").await;
        sleep(&client, 2_000).await;
        assert_eq!(append(&client, "old", 10).await, Ok(2), "the WAL file stays open");
        // Idle partitions and checkpoints are due meanwhile.
        sleep(&client, 70_000).await;
        let stats = client.call(0, GetStats).await;
        assert_eq!((stats.partitions_opening, stats.is_offline), (1, false));
        assert!(stats.resource_waits > 0 && client.signals().readiness.lacks_resources());
        machine.descriptors().set_limit(None);
        assert_eq!(append(&client, "new", 10).await, Ok(0));
        assert_eq!(append(&client, "old", 400_000).await, Ok(3));
        sleep(&client, 1_000).await;
        read_all(&client, "old", 4).await;
        assert!(!client.signals().readiness.lacks_resources());
    });
}
