//! Finding the active controller among several nodes.

use std::rc::Rc;

use millrace_formats::codec::Message;
use millrace_io::Env;
use millrace_metadata::MetadataImage;

use super::*;
use crate::cluster::test_node::{client_of, leader_of, on_shard, start_node};
use crate::protocol::frame::response_frame;
use crate::protocol::messages::{FetchResponse, UnregisterBrokerRequest, UnregisterBrokerResponse};

/// The ports of both controllers, and which of them is active.
#[derive(Default)]
struct Quorum {
    ports: RefCell<Vec<u16>>,
    active: Cell<usize>,
}

/// Starts a controller whose responses contain its index.
async fn start_controller(env: &Env, quorum: &Rc<Quorum>, index: usize) -> HostPort {
    let state = Rc::clone(quorum);
    let address = start_node(env, move |header, _| {
        if header.api == ApiKey::Fetch {
            let active = state.active.get();
            let leader = (i32::try_from(active).unwrap(), state.ports.borrow()[active]);
            return Some(response_frame(header, &leader_of(Some(leader))).unwrap());
        }
        let error = match state.active.get() == index {
            true => ErrorCode::None,
            false => ErrorCode::NotController,
        };
        let response = UnregisterBrokerResponse {
            error_code: error.code(),
            throttle_time_ms: i32::try_from(index).unwrap(),
            ..Default::default()
        };
        Some(response_frame(header, &response).unwrap())
    })
    .await;
    quorum.ports.borrow_mut().push(address.port);
    address
}

#[test]
fn requests_follow_the_active_controller() {
    let answered = on_shard(|env| async move {
        let quorum = Rc::new(Quorum::default());
        let first = start_controller(&env, &quorum, 0).await;
        start_controller(&env, &quorum, 1).await;
        quorum.active.set(1);
        // Only the first controller is configured, and a node that does not exist.
        let missing = HostPort { host: "127.0.0.1".to_owned(), port: 1 };
        let channel = ControllerChannel::new(&env, vec![missing, first], "7".to_owned(), 10_000);
        let mut answered = Vec::new();
        for active in [1, 0, 1] {
            quorum.active.set(active);
            let response = channel.call(&UnregisterBrokerRequest::default()).await.unwrap();
            answered.push(response.throttle_time_ms);
        }
        answered
    });
    assert_eq!(answered, [1, 0, 1]);
}

#[test]
fn requests_never_reach_another_cluster_at_a_configured_address() {
    on_shard(|env| async move {
        let stranger = start_node(&env, |header, mut reader| {
            assert_eq!(header.api, ApiKey::Fetch);
            let request = FetchRequest::decode(header.version, &mut reader).unwrap();
            let error_code = ErrorCode::InconsistentClusterId.code();
            let refusal = FetchResponse { error_code, ..Default::default() };
            let response = if request.cluster_id.is_some() { refusal } else { leader_of(None) };
            Some(response_frame(header, &response).unwrap())
        })
        .await;
        let own = start_controller(&env, &Rc::default(), 0).await;
        let channel = ControllerChannel::new(&env, vec![stranger, own], "7".to_owned(), 10_000);
        channel.with_cluster_id("mine").call(&UnregisterBrokerRequest::default()).await.unwrap();
    });
}

#[test]
fn requests_leave_the_replaced_voters_once_the_broker_has_recovered_metadata() {
    let answered = on_shard(|env| async move {
        let mut addresses = Vec::new();
        for epoch in [5, 1_000_005] {
            let node = start_node(&env, move |header, _| {
                let mut leader = leader_of(None);
                leader.responses[0].partitions[0].current_leader.leader_epoch = epoch;
                let answer =
                    UnregisterBrokerResponse { throttle_time_ms: epoch, ..Default::default() };
                match header.api {
                    ApiKey::Fetch => response_frame(header, &leader).ok(),
                    _ => response_frame(header, &answer).ok(),
                }
            });
            addresses.push(node.await);
        }
        let client = client_of(&env);
        let channel = ControllerChannel::new(&env, addresses, "7".to_owned(), 10_000);
        let (channel, mut answered) = (channel.with_metadata_of(&client), Vec::new());
        for epoch in [5, 1_000_005] {
            let mut image = MetadataImage::default();
            image.provenance.epoch = epoch;
            client.set_image(image.into());
            let response = channel.call(&UnregisterBrokerRequest::default()).await.unwrap();
            answered.push(response.throttle_time_ms);
        }
        answered
    });
    assert_eq!(answered, [5, 1_000_005]);
}

#[test]
fn calls_fail_when_the_time_is_up() {
    let error = on_shard(|env| async move {
        let missing = HostPort { host: "127.0.0.1".to_owned(), port: 1 };
        let channel = ControllerChannel::new(&env, vec![missing], "7".to_owned(), 200);
        channel.call(&UnregisterBrokerRequest::default()).await.unwrap_err()
    });
    assert!(matches!(error.cause, NodeErrorCause::Connect(_)), "{error}");
}
