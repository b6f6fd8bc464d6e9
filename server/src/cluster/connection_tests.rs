//! Requests to a node that is sometimes faulty.

use futures_lite::future::zip;
use millrace_formats::codec::Frame;

use super::*;
use crate::cluster::test_node::{on_shard, raw_frame, start_node};
use crate::protocol::RequestHeader;
use crate::protocol::frame::response_frame;
use crate::protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

/// Sends a DescribeCluster request to a node with this answer.
fn call(
    answer: fn(&RequestHeader) -> Option<Frame>,
    timeout_ms: u64,
) -> Result<DescribeClusterResponse, NodeError> {
    on_shard(move |env| async move {
        let node = start_node(&env, move |header, _| answer(header)).await;
        let connection = NodeConnection::connect(&env, &node, "7", 5_000).await?;
        let response = connection.call(&DescribeClusterRequest::default(), timeout_ms).await;
        assert_eq!(connection.is_closed(), response.is_err());
        response
    })
}

fn cluster(id: &str) -> DescribeClusterResponse {
    DescribeClusterResponse { cluster_id: id.into(), ..Default::default() }
}

#[test]
fn requests_in_flight_get_their_own_responses() {
    let responses = on_shard(|env| async move {
        let node = start_node(&env, |header, _| {
            assert_eq!(header.client_id.as_deref(), Some("7"));
            let id = header.correlation_id.to_string();
            // Too large for one receive operation.
            let response = cluster(&id.repeat(2_000_000));
            Some(response_frame(header, &response).unwrap())
        });
        let connection = NodeConnection::connect(&env, &node.await, "7", 5_000).await.unwrap();
        let request = DescribeClusterRequest::default();
        zip(connection.call(&request, 20_000), connection.call(&request, 20_000)).await
    });
    assert!(responses.0.unwrap().cluster_id.starts_with("11"));
    let second = responses.1.unwrap().cluster_id;
    assert!(second.starts_with("22") && second.len() == 2_000_000);
}

#[test]
fn faulty_responses_end_the_connection() {
    let cause = |answer| call(answer, 60_000).map_err(|error| error.cause);
    assert_eq!(cause(|_| Some(raw_frame(&[0xff; 4]))), Err(NodeErrorCause::ResponseSize(-1)));
    assert_eq!(
        cause(|_| Some(raw_frame(&[0x7f, 0xff, 0xff, 0xff]))),
        Err(NodeErrorCause::ResponseSize(i32::MAX))
    );
    // The size is allowed, but the bytes never arrive.
    let timeout = NodeErrorCause::Timeout { api: ApiKey::DescribeCluster, timeout_ms: 200 };
    assert_eq!(call(|_| Some(raw_frame(&[0x10, 0, 0, 0, 1])), 200).unwrap_err().cause, timeout);
    assert_eq!(
        cause(|_| Some(raw_frame(&[0, 0, 0, 5, 0, 0, 0, 9, 0]))),
        Err(NodeErrorCause::Order { expected: 1, found: 9 })
    );
    assert!(matches!(cause(|_| None), Err(NodeErrorCause::Disconnected(_))));
}

#[test]
fn malformed_body_is_an_error() {
    let error = call_malformed();
    assert!(matches!(error.cause, NodeErrorCause::Malformed { .. }), "{error}");
    assert!(error.to_string().starts_with("127.0.0.1:"), "{error}");
}

fn call_malformed() -> NodeError {
    on_shard(|env| async move {
        let node = start_node(&env, |_, _| Some(raw_frame(&[0, 0, 0, 6, 0, 0, 0, 1, 0, 0])));
        let connection = NodeConnection::connect(&env, &node.await, "7", 5_000).await.unwrap();
        connection.call(&DescribeClusterRequest::default(), 5_000).await.unwrap_err()
    })
}

#[test]
fn dropped_call_does_not_disturb_later_ones() {
    on_shard(|env| async move {
        let node = start_node(&env, |header, _| {
            Some(response_frame(header, &cluster(&header.correlation_id.to_string())).unwrap())
        });
        let connection = NodeConnection::connect(&env, &node.await, "7", 5_000).await.unwrap();
        let request = DescribeClusterRequest::default();
        assert!(futures_lite::future::poll_once(connection.call(&request, 5_000)).await.is_none());
        assert_eq!(connection.call(&request, 5_000).await.unwrap().cluster_id, "2");
    });
}

#[test]
fn unreachable_nodes_are_reported() {
    let connect = |host: &str, port| {
        let node = HostPort { host: host.to_owned(), port };
        on_shard(move |env| async move {
            NodeConnection::connect(&env, &node, "7", 5_000).await.unwrap_err().cause
        })
    };
    // Nothing listens on port 1.
    assert!(matches!(connect("127.0.0.1", 1), NodeErrorCause::Connect(_)));
    // The resolver rejects an empty label without asking a name server.
    assert!(matches!(connect("name..invalid", 1), NodeErrorCause::Resolve(_)));
}
