//! Consumers of a broker with two disks, of which one hangs.

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::boot::EngineSettings;
use millrace_engine::io::Env;
use millrace_engine::io::sim::{Fault, FaultRule, Sim};
use millrace_engine::record::builder::{BatchOptions, single_record};
use millrace_engine::topic_config::TopicConfig;

use crate::api::simulated_broker::{Client, run};
use crate::config::{HostEnvironment, load};
use crate::protocol::messages::fetch::{FetchRequestPartition, FetchRequestTopic};
use crate::protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};
use crate::protocol::messages::{FetchRequest, ProduceRequest};

const STALL_MS: u64 = 60_000;

fn run_with_two_disks<F: Future<Output = ()> + 'static>(
    sim: &Sim,
    test: impl FnOnce(Client) -> F + 'static,
) {
    let settings = EngineSettings {
        shards: 2,
        log_dirs: vec!["/disk0/data".into(), "/disk1/data".into()],
        wal_bytes: 16 << 20,
        ..EngineSettings::single_node(1, "/disk0/data".into(), TopicConfig::default())
    };
    let host = HostEnvironment { cores: 1, host_name: None };
    let config =
        load(&b"node.id=1\nmillrace.memory.bytes=16777216"[..], &[], &host).unwrap().config;
    run(sim, settings, Arc::new(config), None, test);
}

async fn write(client: &Client, topic: &str) {
    let now = client.broker.client.env().wall_ms();
    let batch = single_record(BatchOptions::default(), now, None, Some(&[7; 9_000])).unwrap();
    let partition_data = vec![ProduceRequestPartition { index: 0, records: Some(batch.into()) }];
    let topic_data =
        vec![ProduceRequestTopic { name: topic.into(), partition_data, ..Default::default() }];
    client
        .send_version(
            &ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() },
            9,
        )
        .await;
}

async fn read(client: &Client, topic: &str) {
    let partitions =
        vec![FetchRequestPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchRequestTopic { topic: topic.into(), partitions, ..Default::default() }];
    let response = client.send_version(&FetchRequest { topics, ..Default::default() }, 12).await;
    assert!(!response.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
}

#[test]
fn reads_that_hang_leave_memory_for_the_other_disk() {
    let sim = Rc::new(Sim::new(1));
    run_with_two_disks(&sim, async |client| {
        for topic in ["hanging", "healthy"] {
            client.create_topic(topic).await;
            write(&client, topic).await;
        }
    });
    sim.kill();
    let machine = Rc::clone(&sim);
    run_with_two_disks(&sim, async move |client| {
        let env = client.broker.client.env();
        client.sleep_ms(5_000).await;
        machine.add_fault(FaultRule::Every("hanging-0".into(), Fault::Stall(STALL_MS * 1_000_000)));
        for client in vec![client.clone(); 40] {
            env.spawn(async move { read(&client, "hanging").await });
        }
        client.sleep_ms(100).await;
        assert!(client.broker.response_memory.unproven_readers().has_waiters());
        let began = env.now();
        read(&client, "healthy").await;
        // One of these is on the hanging disk, and needs no read from it.
        for topic in ["a", "b"] {
            client.create_topic(topic).await;
            write(&client, topic).await;
            read(&client, topic).await;
        }
        assert!(env.now().ms_since(began) < STALL_MS / 10, "in simulated time");
        machine.clear_faults();
        read(&client, "hanging").await;
    });
}
