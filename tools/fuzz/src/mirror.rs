//! A target for the responses that a mirror gets from its source.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, LazyLock, mpsc};

use bytes::{Bytes, BytesMut};
use millrace::cluster::connection::{HostPort, NodeConnection};
use millrace::config::BrokerConfig;
use millrace::launch::ServerTemplate;
use millrace_engine::boot::{BrokerSignals, EngineSettings, connect_shards, run_shard};
use millrace_formats::record::builder::BatchOptions;
use millrace_formats::types::Nanos;
use millrace_io::event::race;
use millrace_io::network::StreamSocket;
use millrace_io::sim::{Sim, Wire};
use millrace_io::{Env, EnvStream};
use millrace_protocol::ApiKey;
use millrace_protocol::frame::split_frame;
use millrace_protocol::messages::create_topics::{
    CreateTopicsRequestConfig, CreateTopicsRequestTopic,
};
use millrace_protocol::messages::millrace_mirror::MirrorSetting;
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::produce::{ProduceRequestPartition, ProduceRequestTopic};
use millrace_protocol::messages::{
    CreateTopicsRequest, FindCoordinatorRequest, MillraceMirrorRequest as MirrorRequest,
    MillraceMirrorResponse, OffsetCommitRequest, ProduceRequest, Request,
};

use crate::Target;
use crate::damage::Damage;
use crate::records::plain_batch;
use crate::texts::load_settings;

/// A broker mirrors another one, pauses, resumes, and fails over. The other one then reverses the direction. Both have to answer
/// all requests, and the first has to accept records for its own topic.
pub const MIRROR: Target = Target {
    name: "mirror",
    seeds: Damage::seeds,
    run: fuzz_mirror,
    memory_bytes_max: |_| 512 << 20,
};

const SOURCE: u8 = 1;
const DESTINATION: u8 = 2;
const PORT: u16 = 9092;
/// The brokers advertise this port, which leads to the damage.
const RELAY_PORT: u16 = 9093;
/// The topics of the source are named after their `cleanup.policy`.
const TOPICS: [&str; 2] = ["compact", "delete"];
const TIMEOUT_MS: u64 = 60_000;
/// Later than the start of any machine.
const START: Nanos = Nanos(1 << 40);

static CONFIGS: LazyLock<[Arc<BrokerConfig>; 2]> = LazyLock::new(|| {
    [SOURCE, DESTINATION].map(|host| {
        let (bound, advertised) = (address(host, PORT), address(host, RELAY_PORT));
        let text = format!(
            "log.dirs=/data
             listeners=PLAINTEXT://{bound}
             advertised.listeners=PLAINTEXT://{advertised}
             log.retention.ms=-1
             log.message.timestamp.after.max.ms={}
             offsets.topic.num.partitions=1",
            i64::MAX
        );
        load_settings(text).expect("valid")
    })
});

fn address(host: u8, port: u16) -> SocketAddr {
    ([10, 0, 0, host], port).into()
}

fn start_broker(wire: &Rc<Wire>, host: u8) -> Sim {
    let (sim, bound) = (Sim::new(host.into()), address(host, PORT));
    sim.suspend_until(START);
    sim.attach(wire, bound.ip());
    let config = Arc::clone(&CONFIGS[usize::from(host - SOURCE)]);
    let (server, _) = ServerTemplate::new(config, vec![("PLAINTEXT".to_owned(), bound)], u32::MAX);
    let settings =
        EngineSettings { memory_bytes: 16 << 20, read_cache_bytes: 0, ..server.engine_settings() };
    let env = sim.env(0);
    sim.env(0).spawn(async move {
        let (wiring, signals) =
            (connect_shards(&[env.waker()]).remove(0), BrokerSignals::new(vec![env.waker()]));
        let (report, _reports) = mpsc::channel();
        let end =
            run_shard(env, wiring, settings.into(), signals, None, server.server_hook(), &report)
                .await;
        panic!("broker {host} has stopped: {:?}", end.err());
    });
    sim
}

async fn relay(env: Env, host: u8, damage: Rc<Damage>) {
    let listener = env.listen(address(host, RELAY_PORT), 0).await.expect("the port is free");
    while let Ok(mirror) = listener.accept().await {
        let source = env.connect(address(host, PORT)).await.expect("the source runs");
        let damage = Rc::clone(&damage);
        env.spawn(async move {
            race(forward(&mirror, &source, &Damage::new(&[])), forward(&source, &mirror, &damage))
                .await;
        });
    }
}

/// Returns when the connection has ended.
async fn forward(from: &EnvStream, to: &EnvStream, damage: &Damage) -> Option<()> {
    let mut received = BytesMut::new();
    loop {
        received
            .extend_from_slice(&from.recv_up_to(u32::MAX).await.ok().filter(|it| !it.is_empty())?);
        while let Some(frame) = split_frame(&mut received, usize::MAX).ok()? {
            let size = Bytes::copy_from_slice(&u32::try_from(frame.len()).ok()?.to_be_bytes());
            to.send(vec![size, damage.apply(&frame)]).await.ok()?;
        }
    }
}

struct Client(Env, NodeConnection);

impl Client {
    async fn connect(env: &Env, host: u8) -> Self {
        let address = HostPort { host: address(host, PORT).ip().to_string(), port: PORT };
        let mut connection =
            NodeConnection::connect(env, &address, "", TIMEOUT_MS).await.expect("it runs");
        // Later versions need the ids of topics.
        connection.limit_version(ApiKey::Produce, 12);
        connection.limit_version(ApiKey::OffsetCommit, 9);
        Self(env.clone(), connection)
    }

    /// Leaves time for the effects of the request.
    async fn call<R: Request>(&self, request: R) -> R::Response {
        let response = self.1.call(&request, TIMEOUT_MS).await.expect("the broker answers");
        self.0.sleep_until(self.0.now().plus_ms(400)).await;
        response
    }

    async fn create(&self, name: &str, policy: &str) {
        let configs = vec![CreateTopicsRequestConfig {
            name: "cleanup.policy".into(),
            value: Some(policy.into()),
        }];
        let topics = vec![CreateTopicsRequestTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            configs,
            ..Default::default()
        }];
        assert_eq!(
            self.call(CreateTopicsRequest { topics, ..Default::default() }).await.topics[0]
                .error_code,
            0
        );
    }

    async fn produce(&self, name: &str, producer_id: i64) {
        let batch = plain_batch(BatchOptions {
            producer_id,
            producer_epoch: 0,
            base_sequence: 0,
            ..BatchOptions::default()
        });
        let partition_data =
            vec![ProduceRequestPartition { index: 0, records: Some(batch.into()) }];
        let topic_data =
            vec![ProduceRequestTopic { name: name.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { transactional_id: None, acks: 1, timeout_ms: 30_000, topic_data };
        assert_eq!(self.call(request).await.responses[0].partition_responses[0].error_code, 0);
    }

    async fn commit(&self) {
        self.call(FindCoordinatorRequest {
            coordinator_keys: vec!["g".into()],
            ..Default::default()
        })
        .await;
        let partitions =
            vec![OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() }];
        let topics = vec![OffsetCommitRequestTopic {
            name: TOPICS[0].into(),
            partitions,
            ..Default::default()
        }];
        let request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
        assert_eq!(self.call(request).await.topics[0].partitions[0].error_code, 0);
    }

    async fn mirror(&self, source: u8, action: i8) -> MillraceMirrorResponse {
        let settings = [
            ("bootstrap.servers", &*address(source, RELAY_PORT).to_string()),
            ("request.timeout.ms", "1000"),
            ("mirror.refresh.interval.ms", "1000"),
            ("mirror.fetchers", "1"),
        ]
        .map(|(name, value)| MirrorSetting { name: name.into(), value: Some(value.into()) });
        let starts = matches!(action, MirrorRequest::START | MirrorRequest::REVERSE);
        let pattern = starts.then(|| ".*".into());
        self.call(MirrorRequest {
            settings: settings.into(),
            pattern,
            accepts_loss: true,
            ..MirrorRequest::new(action, "m")
        })
        .await
    }
}

async fn operate(env: &Env, damage: &Damage) {
    env.sleep_until(env.now().plus_ms(1_000)).await;
    let (source, destination) =
        (Client::connect(env, SOURCE).await, Client::connect(env, DESTINATION).await);
    destination.create("local", "delete").await;
    for topic in TOPICS {
        source.create(topic, topic).await;
    }
    source.commit().await;
    for action in
        [MirrorRequest::CREATE, MirrorRequest::START, MirrorRequest::PAUSE, MirrorRequest::RESUME]
    {
        if destination.mirror(SOURCE, action).await.error_code != 0 {
            destination.mirror(SOURCE, action).await;
        }
        for topic in TOPICS {
            source.produce(topic, action.into()).await;
        }
    }
    destination.mirror(SOURCE, MirrorRequest::RECOVER).await;
    destination.mirror(SOURCE, MirrorRequest::SURVEY).await;
    destination.mirror(SOURCE, MirrorRequest::STOP).await;
    let report = destination.mirror(SOURCE, MirrorRequest::DESCRIBE).await;
    let partitions = report.mirrors.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    let copied =
        partitions.filter(|it| it.copied_offset > 0 && it.copied_offset == it.source_offset);
    assert!(!damage.is_none() || copied.count() == TOPICS.len(), "{report:?}");
    source.mirror(DESTINATION, MirrorRequest::CREATE).await;
    let reversal = source.mirror(DESTINATION, MirrorRequest::REVERSE).await;
    assert!(!damage.is_none() || reversal.error_code == 0, "{reversal:?}");
    destination.produce("local", 0).await;
}

fn fuzz_mirror(input: &[u8]) {
    let (wire, damage, is_done) =
        (Wire::new(1), Rc::new(Damage::new(input)), Rc::new(Cell::new(false)));
    let machines = [SOURCE, DESTINATION].map(|host| start_broker(&wire, host));
    let (env, done) = (machines[0].env(0), Rc::clone(&is_done));
    for (machine, host) in machines.iter().zip([SOURCE, DESTINATION]) {
        machine.env(0).spawn(relay(machine.env(0), host, Rc::clone(&damage)));
    }
    env.clone().spawn(async move {
        operate(&env, &damage).await;
        done.set(true);
    });
    while !is_done.get() {
        let next = machines.iter().filter_map(Sim::next_event).chain(wire.next_arrival()).min();
        let now = next.expect("brokers have timers").plus_ms(1);
        wire.run_until(now);
        machines.iter().for_each(|it| it.run_until(now));
    }
    machines.iter().for_each(Sim::kill);
    wire.clear();
}
