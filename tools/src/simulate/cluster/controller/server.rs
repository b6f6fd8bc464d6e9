//! Serves the controller over Kafka's wire protocol. Requests and responses can be lost or delayed on their way.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use futures_lite::future;
use millrace::protocol::frame::{response_frame, split_frame};
use millrace::protocol::messages::api_versions::{
    ApiVersionsResponseApiKey, ApiVersionsResponseSupportedFeature,
};
use millrace::protocol::messages::fetch::{
    FetchResponseCurrentLeader, FetchResponsePartition, FetchResponseTopic,
};
use millrace::protocol::messages::{
    ApiVersionsResponse, DescribeClusterResponse, FetchRequest, FetchResponse,
};
use millrace::protocol::{ApiKey, ErrorCode, RequestHeader};
use millrace_engine::codec::{Frame, Message, Reader};
use millrace_engine::io::Env;
use millrace_engine::io::network::{ListenSocket, Network, StreamSocket};
use millrace_engine::io::sim::{SimEnv, SimStream};
use millrace_engine::metadata::features::METADATA_VERSION;
use millrace_engine::types::NodeId;

use super::super::super::context::SimContext;
use super::super::coverage::{Coverage, FailureKind};
use super::super::network::{CONTROLLER, PORT, address};
use super::{CLUSTER_ID, Controller, EPOCH, LEVEL};

/// The requests that brokers send to the controller, besides those with which they find it.
pub const APIS: [ApiKey; 7] = [
    ApiKey::AllocateProducerIds,
    ApiKey::AlterPartition,
    ApiKey::AssignReplicasToDirs,
    ApiKey::BrokerHeartbeat,
    ApiKey::BrokerRegistration,
    ApiKey::Fetch,
    ApiKey::IncrementalAlterConfigs,
];
/// Messages are delayed by up to about this time. Milliseconds.
const DELAY_MS_MAX: u64 = 1_000;

/// What happens to messages between brokers and the controller.
#[derive(Debug, Clone, Copy)]
pub struct MessageFailure {
    /// One of the four kinds for requests and responses.
    pub kind: FailureKind,
    /// The API that is affected, or `None` for all.
    pub api: Option<ApiKey>,
    /// How many of its messages are.
    pub percent: u64,
}

pub struct ControllerServer {
    env: SimEnv,
    context: Rc<SimContext>,
    controller: Rc<RefCell<Controller>>,
    coverage: Rc<RefCell<Coverage>>,
    pub failure: Cell<Option<MessageFailure>>,
    /// How often a broker was started on each machine.
    starts: RefCell<BTreeMap<IpAddr, u64>>,
}

impl ControllerServer {
    /// Starts to listen on the machine of `env`.
    pub fn start(
        env: SimEnv,
        context: Rc<SimContext>,
        controller: Rc<RefCell<Controller>>,
        coverage: Rc<RefCell<Coverage>>,
    ) -> Rc<Self> {
        let (failure, starts) = (Cell::default(), RefCell::default());
        let server = Rc::new(Self { env, context, controller, coverage, failure, starts });
        server.env.spawn(Rc::clone(&server).accept());
        server
    }

    /// Notes that a broker starts. Registrations and heartbeats of its earlier processes are lost from now on: in Kafka too, they would
    /// take the place of the new process.
    pub fn note_start(&self, broker: NodeId) {
        *self.starts.borrow_mut().entry(address(broker)).or_default() += 1;
    }

    async fn accept(self: Rc<Self>) {
        let listener = self.env.listen(SocketAddr::new(address(CONTROLLER), PORT), 0).await;
        let listener = listener.expect("the machine has this address");
        while let Ok(stream) = listener.accept().await {
            let server = Rc::clone(&self);
            self.env.spawn(async move {
                if server.serve(&stream).await.is_none() && server.context.rng.chance_percent(50) {
                    // The broker does not notice the loss before its timeout.
                    while stream.recv_up_to(u32::MAX).await.is_ok_and(|bytes| !bytes.is_empty()) {}
                }
            });
        }
    }

    /// Answers requests until the connection ends. Returns `None` if a message was lost.
    async fn serve(&self, stream: &SimStream) -> Option<()> {
        let starts = || self.starts.borrow().get(&stream.peer_addr()?.ip()).copied();
        let (process, mut received) = (starts(), BytesMut::new());
        while let Some(frame) = next_frame(stream, &mut received).await {
            let mut body = Reader::new(frame);
            let header = RequestHeader::get(&mut body).expect("brokers send valid headers");
            let api = header.api;
            self.transmit(api, FailureKind::LostRequest, FailureKind::DelayedRequest).await?;
            if matches!(api, ApiKey::BrokerRegistration | ApiKey::BrokerHeartbeat)
                && starts() != process
            {
                return None;
            }
            let response = self.answer(&header, body).await;
            self.transmit(api, FailureKind::LostResponse, FailureKind::DelayedResponse).await?;
            if stream.send(response.parts).await.is_err() {
                break;
            }
        }
        Some(())
    }

    /// Applies the current failure to a message, if it is of one of these kinds. Returns `None` if the message is lost.
    async fn transmit(&self, api: ApiKey, loss: FailureKind, delay: FailureKind) -> Option<()> {
        let rng = &self.context.rng;
        let failure = self.failure.get().filter(|failure| {
            [loss, delay].contains(&failure.kind)
                && failure.api.is_none_or(|affected| affected == api)
                && rng.chance_percent(failure.percent)
        });
        let Some(MessageFailure { kind, .. }) = failure else { return Some(()) };
        self.context.trace(|| format!("{kind:?} of {api}"));
        self.coverage.borrow_mut().count(kind);
        if kind == loss {
            return None;
        }
        self.env.sleep_until(self.env.now().plus_ms(rng.log_uniform(DELAY_MS_MAX))).await;
        Some(())
    }

    async fn answer(&self, header: &RequestHeader, body: Reader) -> Frame {
        let controller = || self.controller.borrow_mut();
        let response = match header.api {
            ApiKey::ApiVersions => response_frame(header, &versions()),
            ApiKey::DescribeCluster => {
                let cluster_id = CLUSTER_ID.into();
                response_frame(
                    header,
                    &DescribeClusterResponse { cluster_id, ..Default::default() },
                )
            }
            ApiKey::Fetch => response_frame(header, &self.fetch(decode(header, body)).await),
            ApiKey::BrokerRegistration => {
                response_frame(header, &controller().register(decode(header, body)))
            }
            ApiKey::BrokerHeartbeat => {
                response_frame(header, &controller().heartbeat(&decode(header, body)))
            }
            ApiKey::AllocateProducerIds => {
                response_frame(header, &controller().allocate_producer_ids(&decode(header, body)))
            }
            ApiKey::AlterPartition => {
                response_frame(header, &controller().alter_partition(&decode(header, body)))
            }
            ApiKey::AssignReplicasToDirs => {
                response_frame(header, &controller().assign_log_dirs(&decode(header, body)))
            }
            ApiKey::IncrementalAlterConfigs => {
                response_frame(header, &controller().set_configs(decode(header, body)))
            }
            api => unreachable!("the controller does not offer {api}"),
        };
        response.expect("the version is that of the request")
    }

    /// Returns the metadata records that an observer lacks, and waits for new ones if there are none.
    async fn fetch(&self, request: FetchRequest) -> FetchResponse {
        let (topic_id, wanted) = (request.topics[0].topic_id, &request.topics[0].partitions[0]);
        let current_leader =
            FetchResponseCurrentLeader { leader_id: CONTROLLER, leader_epoch: EPOCH };
        let mut partition = FetchResponsePartition { current_leader, ..Default::default() };
        if wanted.current_leader_epoch == EPOCH {
            let known = wanted.fetch_offset.min(wanted.high_watermark);
            let news = poll_fn(|cx| self.controller.borrow_mut().poll_end_after(known, cx));
            let wait_ms = u64::try_from(request.max_wait_ms).unwrap_or_default();
            future::or(news, self.env.sleep_until(self.env.now().plus_ms(wait_ms))).await;
            let controller = self.controller.borrow();
            let batches = controller.log.range(wanted.fetch_offset + 1..);
            let records = batches.map(|(_, batch)| &batch[..]).collect::<Vec<_>>().concat();
            partition.records = Some(Bytes::from(records).into());
            partition.high_watermark = controller.next_offset;
        } else {
            partition.error_code = ErrorCode::FencedLeaderEpoch.code();
        }
        let topic =
            FetchResponseTopic { topic_id, partitions: vec![partition], ..Default::default() };
        FetchResponse { responses: vec![topic], ..Default::default() }
    }
}

/// Receives the next request. `None` if the connection has ended.
async fn next_frame(stream: &SimStream, received: &mut BytesMut) -> Option<Bytes> {
    loop {
        if let Some(frame) = split_frame(received, usize::MAX).expect("brokers send valid sizes") {
            return Some(frame);
        }
        let bytes = stream.recv_up_to(u32::MAX).await.ok().filter(|bytes| !bytes.is_empty())?;
        received.extend_from_slice(&bytes);
    }
}

fn decode<M: Message>(header: &RequestHeader, mut body: Reader) -> M {
    M::decode(header.version, &mut body).expect("brokers send valid requests")
}

fn versions() -> ApiVersionsResponse {
    let apis = APIS.into_iter().chain([ApiKey::ApiVersions, ApiKey::DescribeCluster]);
    let api_keys = apis.map(|api| ApiVersionsResponseApiKey {
        api_key: api.code(),
        min_version: api.spec().min,
        max_version: api.spec().max,
    });
    let metadata_version = ApiVersionsResponseSupportedFeature {
        name: METADATA_VERSION.into(),
        min_version: LEVEL,
        max_version: LEVEL,
    };
    let supported_features = vec![metadata_version];
    ApiVersionsResponse { api_keys: api_keys.collect(), supported_features, ..Default::default() }
}
