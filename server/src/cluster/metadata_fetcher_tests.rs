//! Finding the leader of the quorum, and what the controllers refuse.

use bytes::Bytes;
use millrace_config::{HostEnvironment, load};
use millrace_formats::codec::Message;
use millrace_io::Env;

use super::*;
use crate::cluster::test_node::{leader_of, on_shard, start_node, start_node_with, versions_of};
use crate::protocol::frame::response_frame;
use crate::protocol::messages::FetchResponse;
use crate::protocol::messages::fetch::FetchResponsePartition;
use crate::protocol::messages::fetch::{FetchResponseCurrentLeader, FetchResponseTopic};

fn fetcher(env: &Env, controller: &impl std::fmt::Display) -> MetadataFetcher {
    let properties = format!(
        "process.roles=broker\nnode.id=4\ncontroller.quorum.bootstrap.servers={controller}\n\
         controller.quorum.request.timeout.ms=60000\ncontroller.quorum.fetch.timeout.ms=60000\n"
    );
    let host = HostEnvironment { cores: 1, host_name: None };
    let config = load(properties.as_bytes(), &[], &host).unwrap().config;
    MetadataFetcher::new(env.clone(), &config, config.cluster.as_ref().unwrap())
}

fn observer() -> ObserverIdentity {
    ObserverIdentity { cluster_id: "mine".to_owned(), directory_id: Uuid(99) }
}

fn request(leader: QuorumLeader) -> ObserverFetch {
    let target = FetchTarget::Log { offset: 7, last_epoch: 2, high_watermark: 6 };
    ObserverFetch { leader, target }
}

/// Starts the leader of epoch 5, which returns a few bytes as records if the request is as expected.
async fn start_leader(env: &Env) -> HostPort {
    start_node(env, |header, mut reader| {
        let request = FetchRequest::decode(header.version, &mut reader).unwrap();
        let wanted = &request.topics[0].partitions[0];
        assert_eq!(request.cluster_id.as_deref(), Some("mine"));
        assert_eq!(request.replica_state.replica_id, 4);
        assert_eq!(wanted.replica_directory_id, Uuid(99));
        assert_eq!((wanted.fetch_offset, wanted.last_fetched_epoch), (7, 2));
        assert_eq!((wanted.current_leader_epoch, wanted.high_watermark), (5, 6));
        let partition = FetchResponsePartition {
            high_watermark: 8,
            current_leader: FetchResponseCurrentLeader { leader_id: 2, leader_epoch: 5 },
            records: Some(Bytes::from_static(b"batch").into()),
            ..Default::default()
        };
        let topic = FetchResponseTopic { partitions: vec![partition], ..Default::default() };
        let response = FetchResponse { responses: vec![topic], ..Default::default() };
        Some(response_frame(header, &response).unwrap())
    })
    .await
}

#[test]
fn records_come_from_the_leader_that_another_controller_names() {
    let (first, second) = on_shard(|env| async move {
        let leader = start_leader(&env).await;
        let port = leader.port;
        let follower = start_node(&env, move |header, _| {
            Some(response_frame(header, &leader_of(Some((2, port)))).unwrap())
        })
        .await;
        let fetcher = fetcher(&env, &follower);
        let first = fetcher.fetch(&observer(), request(QuorumLeader::default())).await;
        let known = first.as_ref().unwrap().leader;
        (first, fetcher.fetch(&observer(), request(known)).await)
    });
    let leader = QuorumLeader { id: Some(2), epoch: 5 };
    assert_eq!(first, Ok(ObserverReply { leader, fetched: FetchedMetadata::NotLeader }));
    let fetched =
        FetchedMetadata::Records { records: Bytes::from_static(b"batch"), high_watermark: 8 };
    assert_eq!(second, Ok(ObserverReply { leader, fetched }));
}

#[test]
fn a_wrong_cluster_is_refused_and_other_errors_are_not_final() {
    let replies = on_shard(|env| async move {
        let mut replies = Vec::new();
        for error in [ErrorCode::InconsistentClusterId, ErrorCode::UnknownServerError] {
            let node = start_node(&env, move |header, _| {
                let response = FetchResponse { error_code: error.code(), ..Default::default() };
                Some(response_frame(header, &response).unwrap())
            })
            .await;
            replies.push(
                fetcher(&env, &node).fetch(&observer(), request(QuorumLeader::default())).await,
            );
        }
        let missing = HostPort { host: "127.0.0.1".to_owned(), port: 1 };
        replies.push(
            fetcher(&env, &missing).fetch(&observer(), request(QuorumLeader::default())).await,
        );
        replies
    });
    let Err(QuorumError::Refused(reason)) = &replies[0] else { panic!("{replies:?}") };
    assert!(reason.contains("belong to cluster mine"), "{reason}");
    for reply in &replies[1..] {
        assert!(matches!(reply, Err(QuorumError::Unavailable(_))), "{reply:?}");
    }
}

#[test]
fn a_stranger_at_one_address_stops_no_broker() {
    on_shard(|env| async move {
        let refuse = |header: &_, _| {
            let error_code = ErrorCode::InconsistentClusterId.code();
            let response = FetchResponse { error_code, ..Default::default() };
            Some(response_frame(header, &response).unwrap())
        };
        let (first, last) = (start_node(&env, refuse).await, start_node(&env, refuse).await);
        let leader = start_leader(&env).await;
        let fetcher = fetcher(&env, &format!("{first},{leader},{last}"));
        // The last two refusals would be a majority, but the broker has found its cluster by then.
        for is_served in [false, true, false, false] {
            let reply =
                fetcher.fetch(&observer(), request(QuorumLeader { id: None, epoch: 5 })).await;
            assert!(!matches!(reply, Err(QuorumError::Refused(_))) && reply.is_ok() == is_served);
        }
    });
}

#[test]
fn controllers_older_than_kafka_3_9_are_refused() {
    // The highest metadata.version of Apache Kafka 3.8.1 and 3.9.1.
    for (max_version, is_refused) in [(20, true), (21, false)] {
        let reply = on_shard(move |env| async move {
            let answer = |header: &_, _| Some(response_frame(header, &leader_of(None)).unwrap());
            let controller = start_node_with(&env, versions_of(max_version), answer).await;
            fetcher(&env, &controller).fetch(&observer(), request(QuorumLeader::default())).await
        });
        match reply {
            Err(QuorumError::Refused(reason)) if is_refused => {
                assert!(reason.contains("upgrade the controllers to Apache Kafka 3.9"), "{reason}");
            }
            reply => assert!(!is_refused && reply.is_ok(), "{reply:?}"),
        }
    }
}
