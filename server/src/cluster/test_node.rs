//! A node that answers requests with a function, for tests of what the broker sends to others.

use std::future::Future;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use millrace_engine::boot::BrokerSignals;
use millrace_engine::rpc::ShardClient;
use millrace_formats::codec::{Frame, Reader};
use millrace_io::Env;
use millrace_io::EnvStream;
use millrace_io::network::StreamSocket;
use millrace_io::sim::Sim;
use millrace_metadata::features::{METADATA_VERSION, METADATA_VERSION_MAX};

use super::connection::HostPort;
use crate::protocol::frame::{response_frame, split_frame};
use crate::protocol::messages::api_versions::{
    ApiVersionsResponseApiKey, ApiVersionsResponseFinalizedFeature,
    ApiVersionsResponseSupportedFeature,
};
use crate::protocol::messages::fetch::{
    FetchResponseCurrentLeader, FetchResponseNodeEndpoint, FetchResponsePartition,
    FetchResponseTopic,
};
use crate::protocol::messages::{ApiVersionsResponse, FetchResponse};
use crate::protocol::{ApiKey, ErrorCode, RequestHeader};

/// Runs a test on a shard of a simulated machine and returns its output.
pub fn on_shard<T: 'static, F>(main: impl FnOnce(Env) -> F) -> T
where
    F: Future<Output = T> + 'static,
{
    let sim = Sim::new(1);
    sim.run(main(sim.env(0))).unwrap()
}

/// The client of a broker without running shards.
pub fn client_of(env: &Env) -> ShardClient {
    ShardClient::new(env.clone(), 0, vec![None], BrokerSignals::new(vec![env.waker()]))
}

/// Starts a node on a free port. ApiVersions offers all versions that the broker knows. `answer` gets every other request, and
/// returns the frame to send, or `None` to close the connection.
pub async fn start_node(
    env: &Env,
    answer: impl Fn(&RequestHeader, Reader) -> Option<Frame> + 'static,
) -> HostPort {
    start_node_with(env, versions_of(METADATA_VERSION_MAX), answer).await
}

/// The same, with another response to ApiVersions.
pub async fn start_node_with(
    env: &Env,
    versions: ApiVersionsResponse,
    answer: impl Fn(&RequestHeader, Reader) -> Option<Frame> + 'static,
) -> HostPort {
    let any = "127.0.0.1:0".parse().unwrap();
    let listener = env.listen(any, 16).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (spawner, answer) = (env.clone(), Rc::new((versions, answer)));
    env.spawn(async move {
        loop {
            let stream = listener.accept().await.unwrap();
            let answer = Rc::clone(&answer);
            spawner.spawn(async move { serve(&stream, &answer.0, &answer.1).await });
        }
    });
    HostPort { host: "127.0.0.1".to_owned(), port }
}

async fn serve(
    stream: &EnvStream,
    versions: &ApiVersionsResponse,
    answer: &impl Fn(&RequestHeader, Reader) -> Option<Frame>,
) {
    let mut buffer = BytesMut::new();
    loop {
        while let Some(frame) = split_frame(&mut buffer, usize::MAX).unwrap() {
            let mut reader = Reader::new(frame);
            let header = RequestHeader::get(&mut reader).unwrap();
            let response = match header.api {
                ApiKey::ApiVersions => Some(response_frame(&header, versions).unwrap()),
                _ => answer(&header, reader),
            };
            let Some(response) = response else { return };
            if stream.send(response.parts).await.is_err() {
                return;
            }
        }
        match stream.recv_up_to(u32::MAX).await {
            Ok(received) if !received.is_empty() => buffer.extend_from_slice(&received),
            _ => return,
        }
    }
}

/// A frame with these bytes, which need not be a valid one.
pub fn raw_frame(bytes: &'static [u8]) -> Frame {
    Frame { parts: vec![Bytes::from_static(bytes)], len: bytes.len() }
}

/// The response of a controller to a Fetch request. Names the leader of the quorum by its id and port; `None` is the controller itself.
pub fn leader_of(leader: Option<(i32, u16)>) -> FetchResponse {
    let leader_id = leader.map_or(1, |(id, _)| id);
    let partition = FetchResponsePartition {
        error_code: ErrorCode::FencedLeaderEpoch.code(),
        current_leader: FetchResponseCurrentLeader { leader_id, leader_epoch: 5 },
        ..Default::default()
    };
    let endpoint = |(node_id, port): (i32, u16)| FetchResponseNodeEndpoint {
        node_id,
        host: "127.0.0.1".into(),
        port: port.into(),
        ..Default::default()
    };
    FetchResponse {
        responses: vec![FetchResponseTopic { partitions: vec![partition], ..Default::default() }],
        node_endpoints: leader.into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}

/// All versions that the broker knows, from a node that supports this `metadata.version`.
pub fn versions_of(metadata_version_max: i16) -> ApiVersionsResponse {
    let versions = |api: &ApiKey| ApiVersionsResponseApiKey {
        api_key: api.code(),
        min_version: api.spec().min,
        max_version: api.spec().max,
    };
    let metadata_version = ApiVersionsResponseSupportedFeature {
        name: METADATA_VERSION.into(),
        min_version: 7,
        max_version: metadata_version_max,
    };
    let feature = ApiVersionsResponseFinalizedFeature {
        name: "transaction.version".into(),
        max_version_level: 3,
        min_version_level: 3,
    };
    ApiVersionsResponse {
        api_keys: ApiKey::ALL.iter().map(versions).collect(),
        supported_features: vec![metadata_version],
        finalized_features: vec![feature],
        ..Default::default()
    }
}
