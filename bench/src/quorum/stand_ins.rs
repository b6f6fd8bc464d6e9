//! Brokers that only register and send heartbeats, so that controllers can have more partitions than this machine can open.

use std::net::TcpListener;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::Uuid;
use millrace_protocol::messages::broker_registration::{
    BrokerRegistrationRequestFeature, BrokerRegistrationRequestListener,
};
use millrace_protocol::messages::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
};

use super::requests::{accept_existing, connect, leader, retry};
use crate::client::setup::require;
use crate::clock::{Clock, sleep};
use crate::target::quorum::{NODE_IDS, Quorum};
use crate::target::start_error::{StartError, io_error};
use crate::{sys, wire};

const BROKER_IDS: [i32; 3] = [11, 12, 13];
/// The default of `broker.heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

pub struct StandIns<'a> {
    quorum: &'a Quorum<'a>,
    /// A connection to the active controller.
    client: BlockingClient,
    epochs: Vec<i64>,
    /// Their advertised port. A controller may take a refused connection for the end of a broker.
    _listener: TcpListener,
}

impl<'a> StandIns<'a> {
    /// Waits until they are unfenced.
    pub fn register(quorum: &'a Quorum<'a>) -> Result<Self, StartError> {
        let listener = TcpListener::bind("127.0.0.1:0").map_err(io_error("cannot open a port"))?;
        let port = listener.local_addr().map_err(io_error("cannot open a port"))?.port();
        let mut client = connect_to_leader(quorum)?;
        let features = features(&mut client)?;
        let mut stand_ins = Self { quorum, client, epochs: Vec::new(), _listener: listener };
        for broker_id in BROKER_IDS {
            // Kafka reserves the lowest ids.
            let id = Uuid(u128::from(broker_id.unsigned_abs()) << 64);
            let request = BrokerRegistrationRequest {
                broker_id,
                cluster_id: quorum.layout.cluster_id.as_str().into(),
                incarnation_id: id,
                listeners: vec![BrokerRegistrationRequestListener {
                    name: "PLAINTEXT".into(),
                    host: "127.0.0.1".into(),
                    port,
                    security_protocol: 0,
                }],
                features: features.clone(),
                log_dirs: vec![id],
                ..Default::default()
            };
            let epoch = stand_ins.on_leader(|client| {
                let response = client.request(&request)?;
                check_error_code("registering a broker", response.error_code, None)?;
                Ok(response.broker_epoch)
            })?;
            stand_ins.epochs.push(epoch);
        }
        retry(|| stand_ins.send_heartbeats())?;
        Ok(stand_ins)
    }

    /// Repeats a request until it succeeds. A busy machine causes elections, after which another controller has to get it.
    fn on_leader<T>(
        &mut self,
        attempt: impl Fn(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        retry(|| {
            let result = attempt(&mut self.client);
            if result.is_err() {
                self.client = connect_to_leader(self.quorum)?;
            }
            result
        })
    }

    pub fn create_topic(&mut self, topic: &str, partitions: i32) -> Result<(), RequestError> {
        self.send_heartbeats()?;
        let replicas = NODE_IDS.len() as i16;
        self.on_leader(|client| {
            accept_existing(client.create_topic(topic, partitions, replicas, &[]))
        })
    }

    /// Fails if a broker is fenced.
    fn send_heartbeats(&mut self) -> Result<(), RequestError> {
        for (broker_id, broker_epoch) in BROKER_IDS.into_iter().zip(self.epochs.clone()) {
            let is_fenced = self.on_leader(|client| {
                let response = client.request(&BrokerHeartbeatRequest {
                    broker_id,
                    broker_epoch,
                    current_metadata_offset: broker_epoch,
                    ..Default::default()
                })?;
                check_error_code("sending a heartbeat", response.error_code, None)?;
                Ok(response.is_fenced)
            })?;
            require(!is_fenced, "for a broker to be unfenced")?;
        }
        Ok(())
    }

    /// Sends nothing but heartbeats for at least this time.
    pub fn idle(&mut self, time: Duration) -> Result<(), RequestError> {
        let clock = Clock::start();
        while u128::from(clock.now_ns()) < time.as_nanos() && !sys::is_interrupted() {
            self.send_heartbeats()?;
            sleep(HEARTBEAT_INTERVAL);
        }
        Ok(())
    }
}

fn connect_to_leader(quorum: &Quorum<'_>) -> Result<BlockingClient, RequestError> {
    connect(&quorum.layout.controller(leader(quorum)?.0))
}

/// All that the controller supports.
fn features(
    client: &mut BlockingClient,
) -> Result<Vec<BrokerRegistrationRequestFeature>, RequestError> {
    let supported = client.request(&ApiVersionsRequest {
        client_software_name: wire::CLIENT_ID.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    })?;
    let features = supported.supported_features.into_iter();
    let features = features.map(|feature| BrokerRegistrationRequestFeature {
        name: feature.name,
        min_supported_version: feature.min_version,
        max_supported_version: feature.max_version,
    });
    Ok(features.collect())
}
