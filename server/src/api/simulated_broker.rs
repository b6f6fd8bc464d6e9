//! A simulated broker for tests, and a client that sends requests to it without a network.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::channel;

use millrace_config::{BrokerConfig, HostEnvironment, load};
use millrace_engine::boot::{
    BrokerSignals, EngineSettings, ShardServer, connect_shards, run_shard,
};
use millrace_formats::codec::{Message, Reader};
use millrace_formats::types::Nanos;
use millrace_io::Env;
use millrace_io::sim::Sim;
use millrace_metadata::record::Endpoint;
use millrace_metadata::topic_config::TopicConfig;

use super::authorization::Authorizer;
use super::{Broker, MetadataOwner, Outcome, Peer, Principal, Service, dispatch};
use crate::cluster::controller_channel::ControllerChannel;
use crate::cluster::forwarding::Controllers;
use crate::metrics::Counters;
use crate::protocol::frame::{SIZE_BYTES, request_frame};
use crate::protocol::header::get_response_header;
use crate::protocol::messages::streams_group_heartbeat::{
    StreamsSubtopology, StreamsTopicInfo, StreamsTopology,
};
use crate::protocol::messages::{CreateTopicsResponse, Request};
use crate::test_requests;

/// A client on the listener `PLAINTEXT`.
#[derive(Clone)]
pub struct Client {
    /// The broker.
    pub broker: Rc<Broker>,
    /// The client, as the broker sees it.
    pub peer: Rc<Peer>,
}

impl Client {
    /// A client of a broker with the same metadata, which forwards requests to controllers that never answer.
    pub(crate) fn forwarding(&self, authorizer: Option<Box<dyn Authorizer>>) -> Self {
        let (shard, config) = (self.broker.client.clone(), self.broker.config.clone());
        let channel = ControllerChannel::new(shard.env(), Vec::new(), "1".to_owned(), 100);
        let mut broker = Broker::new(shard, config, "cluster", Counters::new(0));
        broker.node.authorizer = authorizer;
        let mut client = Self::new(broker);
        client.forward_to(channel);
        client
    }

    /// Lets the broker forward requests as in a cluster.
    pub(crate) fn forward_to(&mut self, channel: ControllerChannel) {
        let owner = MetadataOwner::Remote(Box::new(Controllers::new(channel, 1)));
        Rc::get_mut(&mut self.broker).unwrap().node.metadata_owner = owner;
    }

    /// The broker, as its listeners see it.
    pub(crate) fn service(&self) -> Service {
        Service::Broker(Rc::clone(&self.broker))
    }

    /// An anonymous client of this broker.
    pub fn new(broker: Broker) -> Self {
        let peer = Rc::new(Peer::new(None, "PLAINTEXT".into(), Some(Principal::ANONYMOUS)));
        Self { broker: Rc::new(broker), peer }
    }

    /// Sends a request in its latest version.
    pub async fn send<R: Request>(&self, request: &R) -> R::Response {
        self.send_version(request, R::API.spec().max).await
    }

    /// Sends a request in this version.
    pub async fn send_version<R: Request>(&self, request: &R, version: i16) -> R::Response {
        let frame = request_frame(request, version, 7, Some("test")).unwrap().into_bytes();
        let frame = frame.slice(SIZE_BYTES..);
        let response = dispatch(&self.service(), &self.peer, frame, Nanos(0)).unwrap();
        let (Outcome::Response(frame)
        | Outcome::Produced(frame, _)
        | Outcome::Fetched(frame, ..)
        | Outcome::Acquired(frame, _)) = response.await
        else {
            panic!("there is no response to {request:?}")
        };
        let mut reader = Reader::trusted(frame.into_bytes().slice(SIZE_BYTES..));
        assert_eq!(get_response_header(R::API, version, &mut reader), Ok(7));
        R::Response::decode(version, &mut reader).unwrap()
    }

    /// Creates a topic with one partition.
    pub async fn create_topic(&self, name: &str) -> CreateTopicsResponse {
        self.send(&test_requests::create_topic(name, 1, 1)).await
    }

    /// Lets simulated time pass.
    pub async fn sleep_ms(&self, ms: u64) {
        let env = self.broker.client.env();
        env.sleep_until(env.now().plus_ms(ms)).await;
    }
}

/// Like [`run`], with default settings.
pub fn run_with_defaults<F>(
    authorizer: Option<Box<dyn Authorizer>>,
    test: impl FnOnce(Client) -> F + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    let settings = EngineSettings {
        memory_bytes: 32 << 20,
        wal_bytes: 16 << 20,
        endpoints: vec![Endpoint {
            name: "PLAINTEXT".into(),
            host: "localhost".into(),
            port: 9092,
            security_protocol: 0,
        }],
        ..EngineSettings::single_node(1, "/data".into(), TopicConfig::default())
    };
    let host = HostEnvironment { cores: 1, host_name: None };
    let config = Arc::new(load(&b"node.id=1"[..], &[], &host).expect("valid").config);
    run(&Sim::new(1), settings, config, authorizer, test);
}

/// Runs `test` on the first shard of a simulated broker.
pub fn run<F>(
    sim: &Sim,
    settings: EngineSettings,
    config: Arc<BrokerConfig>,
    authorizer: Option<Box<dyn Authorizer>>,
    test: impl FnOnce(Client) -> F + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    // The broker of an earlier call would otherwise keep using the same files.
    sim.kill();
    let envs = Vec::from_iter((0..settings.shards).map(|shard| sim.env(shard)));
    let wakes = Vec::from_iter(envs.iter().map(Env::waker));
    let signals = BrokerSignals::new(wakes.clone());
    let is_done = Rc::new(Cell::new(false));
    let done = Rc::clone(&is_done);
    let serve: ShardServer = Box::new(move |client, identity| {
        Box::pin(async move {
            let mut broker = Broker::new(client, config, &identity.cluster_id, Counters::new(0));
            broker.node.authorizer = authorizer.or(broker.node.authorizer.take());
            test(Client::new(broker)).await;
            done.set(true);
        })
    });
    let (report, _reports) = channel();
    let (settings, mut serve) = (Arc::new(settings), Some(serve));
    for (env, wiring) in envs.into_iter().zip(connect_shards(&wakes)) {
        let serve = serve.take().unwrap_or_else(|| Box::new(|_, _| Box::pin(async {})));
        let (settings, signals, report) = (Arc::clone(&settings), signals.clone(), report.clone());
        env.clone().spawn(async move {
            run_shard(env, wiring, settings, signals, None, serve, &report).await.unwrap();
        });
    }
    while !is_done.get() {
        assert!(sim.run_steps(100) > 0, "the test does not make progress");
    }
}

/// The topology of an application that reads `source` and has one state store, with the changelog `counts-changelog`.
pub(crate) fn counting_topology(source: &str) -> StreamsTopology {
    let changelog = StreamsTopicInfo { name: "counts-changelog".into(), ..Default::default() };
    let part = StreamsSubtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    StreamsTopology { epoch: 0, subtopologies: vec![part] }
}
