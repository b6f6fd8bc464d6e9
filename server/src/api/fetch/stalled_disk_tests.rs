//! Consumers of a broker with two disks, of which one hangs.

use std::rc::Rc;
use std::sync::Arc;

use futures_lite::future::zip;
use millrace_config::{HostEnvironment, load};
use millrace_coordinators::share::state::ShareKey;
use millrace_engine::boot::EngineSettings;
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_formats::types::TopicPartition;
use millrace_io::join_all::join_all;
use millrace_io::sim::{Fault, FaultRule, Sim};
use millrace_metadata::topic_config::TopicConfig;

use crate::api::share::state_store;
use crate::api::simulated_broker::{Client, run};
use crate::api::{Peer, Principal};
use crate::protocol::messages::ShareFetchRequest;
use crate::protocol::messages::share_fetch::{ShareFetchRequestPartition, ShareFetchRequestTopic};
use crate::test_requests;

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
    client.send_version(&test_requests::produce(topic, -1, 30_000, [(0, batch)]), 9).await;
}

async fn read(client: &Client, topic: &str) {
    let response = client.send_version(&test_requests::fetch(topic, 1 << 20, [(0, 0)]), 12).await;
    assert!(!response.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
}

/// Reads as the only member of a share group, and returns when it has a record.
async fn acquire(client: &Client, key: &ShareKey) {
    let peer = Rc::new(Peer::new(None, "PLAINTEXT".into(), Some(Principal::ANONYMOUS)));
    let partitions = vec![ShareFetchRequestPartition::default()];
    let request = ShareFetchRequest {
        group_id: Some((*key.group).into()),
        member_id: Some("member".into()),
        max_wait_ms: i32::MAX,
        max_records: 1,
        topics: vec![ShareFetchRequestTopic { topic_id: key.partition.topic_id, partitions }],
        ..Default::default()
    };
    let response = Client { peer, ..client.clone() }.send(&request).await;
    assert_eq!(response.responses[0].partitions[0].acquired_records.len(), 1, "{response:?}");
}

/// The state of a new share group for a topic.
async fn share(client: &Client, group: String, topic: &str) -> ShareKey {
    let topic_id = client.broker.image().topics.by_name(topic).unwrap().id;
    let key =
        ShareKey { group: group.into(), partition: TopicPartition { topic_id, partition: 0 } };
    state_store::initialize(&client.broker, &key, 1, 0).await.unwrap();
    key
}

/// Runs a test with two topics whose records are only on disk. `hanging` is on the first shard, which serves the clients.
fn run_with_cold_topics(test: impl AsyncFnOnce(Client, Rc<Sim>) + 'static) {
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
        client.sleep_ms(5_000).await;
        test(client, machine).await;
    });
}

fn stall(machine: &Sim) {
    machine.add_fault(FaultRule::Every("hanging-0".into(), Fault::Stall(STALL_MS * 1_000_000)));
}

#[test]
fn reads_that_hang_leave_memory_for_the_other_disk() {
    run_with_cold_topics(async |client, machine| {
        let env = client.broker.client.env();
        stall(&machine);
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

#[test]
fn share_fetches_that_hang_leave_memory_for_the_other_disk() {
    run_with_cold_topics(async |client, machine| {
        let (env, memory) =
            (client.broker.client.env(), client.broker.response_memory.unproven_readers());
        let keys = join_all((0..40).map(|n| share(&client, n.to_string(), "hanging"))).await;
        assert_eq!(client.broker.client.owner(keys[0].partition), 0);
        stall(&machine);
        let others = async {
            client.sleep_ms(500).await;
            assert!(memory.has_waiters());
            let began = env.now();
            read(&client, "healthy").await;
            assert!(env.now().ms_since(began) < STALL_MS / 10, "in simulated time");
            // The fetches that have got the memory since must not use it for further reads of that disk.
            client.sleep_ms(100).await;
            assert!(!memory.has_waiters());
            for topic in ["a", "b"] {
                client.create_topic(topic).await;
                write(&client, topic).await;
                let key = share(&client, topic.to_owned(), topic).await;
                if client.broker.client.owner(key.partition) == 0 {
                    acquire(&client, &key).await;
                }
            }
            assert!(env.now().ms_since(began) < STALL_MS / 10, "records in memory need no disk");
            machine.clear_faults();
        };
        zip(join_all(keys.iter().map(|key| acquire(&client, key))), others).await;
    });
}
