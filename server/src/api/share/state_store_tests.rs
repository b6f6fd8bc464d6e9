//! Share coordinators on a simulated broker, and on another one.

use std::cell::RefCell;
use std::rc::Rc;

use millrace_coordinators::share::state::DeliveryState;
use millrace_engine::shard::inventory::ListPartitions;
use millrace_formats::codec::Message;
use millrace_formats::types::TopicPartition;
use millrace_io::join_all::join_all;

use super::super::state_requests::StateLayout;
use super::*;
use crate::api::simulated_broker::{Client, run_with_defaults};
use crate::cluster::request_queue::BatchedRequest;
use crate::cluster::test_follower::{LEADER, start_broker};
use crate::cluster::test_node::{on_shard, start_node};
use crate::metrics::Counters;
use crate::protocol::ApiKey;
use crate::protocol::frame::response_frame;

const ACCEPTED: StateBatch =
    StateBatch { first: 20, last: 29, state: DeliveryState::Acknowledged, delivery_count: 1 };

fn key(client: &Client, group: &str, partition: i32) -> ShareKey {
    let topic_id = client.broker.image().topics.id_of("jobs").unwrap();
    ShareKey { group: group.into(), partition: TopicPartition { topic_id, partition } }
}

fn update(leader_epoch: LeaderEpoch, start_offset: Offset) -> StateUpdate {
    let batches = vec![ACCEPTED];
    StateUpdate { state_epoch: 1, leader_epoch, start_offset, delivery_complete_count: 10, batches }
}

/// The start and the end of the log that stores a key.
async fn log_of(client: &Client, key: &ShareKey) -> (Offset, Offset) {
    let log = share_state_partition(&client.broker.client, key).unwrap();
    let after = Some(TopicPartition { partition: log.partition - 1, ..log });
    let stats = client.broker.client.call(0, ListPartitions { after }).await.items[0].log.unwrap();
    (stats.log_start, stats.high_watermark)
}

#[test]
fn first_state_creates_the_topic_which_is_pruned_and_cannot_grow() {
    run_with_defaults(None, |client| async move {
        client.create_topic("jobs").await;
        let (broker, key) = (&*client.broker, key(&client, "g", 0));
        initialize(broker, &key, 1, -1).await.unwrap();
        for offset in 1..10 {
            write(broker, &key, update(0, offset)).await.unwrap();
            assert_eq!(log_of(&client, &key).await, (0, offset + 1));
        }
        client.sleep_ms(1_300_000).await;
        assert_eq!(log_of(&client, &key).await, (10, 11));
        let stored =
            StoredState { state_epoch: 1, start_offset: 9, batches: vec![ACCEPTED], log_epoch: 0 };
        assert_eq!(read(broker, &key, 3).await, Ok(stored));
        assert_eq!(write(broker, &key, update(2, 30)).await, Err(ErrorCode::FencedLeaderEpoch));
        assert_eq!(summary(broker, &key).await.unwrap().delivery_complete_count, 10);
        delete(broker, &key).await.unwrap();
        assert_eq!(read(broker, &key, 3).await, Err(ErrorCode::InvalidRequest));

        let mut request =
            m::CreatePartitionsRequest { topics: vec![Default::default()], ..Default::default() };
        (request.topics[0].name, request.topics[0].count) = (SHARE_GROUP_STATE.into(), 99);
        assert_eq!(
            client.send(&request).await.results[0].error_code,
            ErrorCode::InvalidPartitions.code()
        );
    });
}

#[test]
fn other_brokers_find_the_coordinator_and_get_a_result_for_each_partition() {
    run_with_defaults(None, |client| async move {
        client.create_topic("jobs").await;
        let coordinator_keys = vec![key(&client, "a:b", 0).to_string().into(), "a:b".into()];
        let find =
            m::FindCoordinatorRequest { key_type: 2, coordinator_keys, ..Default::default() };
        let found = client.send(&find).await.coordinators;
        assert_eq!((found[0].node_id, found[1].error_code), (1, 42));
        for (group, expected) in [("a:b", &[(-1, 42), (0, 0), (0, 42), (99, 3)][..]), ("", &[])] {
            let item = |partition| {
                let asked = InitializeShareGroupStateRequestPartition {
                    partition,
                    state_epoch: 1,
                    start_offset: 5,
                };
                (key(&client, group, partition), asked)
            };
            let request =
                m::InitializeShareGroupStateRequest::with_items([-1, 0, 0, 99].map(item).into());
            let results =
                client.send(&request).await.results.into_iter().flat_map(|it| it.partitions);
            assert_eq!(
                results.map(|it| (it.partition, it.error_code)).collect::<Vec<_>>(),
                expected
            );
        }
        assert_eq!(summary(&client.broker, &key(&client, "a:b", 0)).await.unwrap().start_offset, 5);
    });
}

#[test]
fn writes_to_another_broker_share_requests_by_group_and_are_retried_for_a_while() {
    on_shard(|env| async move {
        // Without an answer, the other broker closes the connection.
        let answers = Rc::new(RefCell::new(vec![ErrorCode::None; 2]));
        let requests = Rc::new(RefCell::new(Vec::new()));
        let (next, seen) = (Rc::clone(&answers), Rc::clone(&requests));
        let address = start_node(&env, move |header, mut body| {
            (header.api == ApiKey::WriteShareGroupState).then_some(())?;
            let request =
                m::WriteShareGroupStateRequest::decode(header.version, &mut body).unwrap();
            let (count, answer) = (request.topics[0].partitions.len(), next.borrow_mut().pop()?);
            seen.borrow_mut().push(format!("{} {count}", request.group_id.as_str()));
            response_frame(header, &request.response(vec![Err(answer.into()); count])).ok()
        });
        let topics = &[(SHARE_GROUP_STATE, LEADER), ("jobs", LEADER)];
        let (shard, config) = start_broker(&env, address.await.port, topics, "").await;
        let client = Client::new(Broker::new(shard, config, "cluster", Counters::new(0)));
        client.sleep_ms(1_000).await;
        // These groups have the same connection.
        let keys = [("a", 0), ("i", 1), ("a", 2)].map(|(group, index)| key(&client, group, index));
        let send = |key| write(&client.broker, key, update(0, 0));
        assert_eq!(join_all(keys.iter().map(send)).await, [Ok(()); 3]);
        assert_eq!(requests.take(), ["a 2", "i 1"]);
        answers.replace(vec![
            ErrorCode::FencedStateEpoch,
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::NotCoordinator,
        ]);
        assert_eq!(send(&keys[0]).await, Err(ErrorCode::FencedStateEpoch));
        let start = env.now();
        assert_eq!(send(&keys[0]).await, Err(ErrorCode::CoordinatorNotAvailable));
        assert!((5_000..6_000).contains(&env.now().ms_since(start)));
    });
}

#[test]
fn unanswered_initialization_or_deletion_is_not_sent_again() {
    on_shard(|env| async move {
        let apis = [ApiKey::InitializeShareGroupState, ApiKey::DeleteShareGroupState];
        let requests = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&requests);
        let address = start_node(&env, move |header, _| {
            seen.borrow_mut().extend(apis.into_iter().filter(|api| *api == header.api));
            None
        });
        let topics = &[(SHARE_GROUP_STATE, LEADER), ("jobs", LEADER)];
        let (shard, config) = start_broker(&env, address.await.port, topics, "").await;
        let client = Client::new(Broker::new(shard, config, "cluster", Counters::new(0)));
        client.sleep_ms(1_000).await;
        let (key, failure) = (key(&client, "g", 0), Err(ErrorCode::CoordinatorNotAvailable));
        assert_eq!(initialize(&client.broker, &key, 1, 0).await, failure);
        assert_eq!(delete(&client.broker, &key).await, failure);
        assert_eq!(requests.take(), apis);
    });
}
