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

use super::requests::{connect, leader, retry};
use crate::client::setup::require;
use crate::clock::{Clock, sleep};
use crate::target::quorum::Quorum;
use crate::target::start_error::{StartError, io_error};
use crate::{sys, wire};

const BROKER_IDS: [i32; 3] = [11, 12, 13];
/// The default of `broker.heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

pub struct StandIns {
    /// A connection to the active controller.
    pub client: BlockingClient,
    epochs: Vec<i64>,
    /// Their advertised port. A controller may take a refused connection for the end of a broker.
    _listener: TcpListener,
}

impl StandIns {
    /// Waits until they are unfenced.
    pub fn register(quorum: &Quorum<'_>) -> Result<Self, StartError> {
        let listener = TcpListener::bind("127.0.0.1:0").map_err(io_error("cannot open a port"))?;
        let port = listener.local_addr().map_err(io_error("cannot open a port"))?.port();
        let mut client = connect(&quorum.layout.controller(leader(quorum)?.0))?;
        let features = features(&mut client)?;
        let mut epochs = Vec::new();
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
            epochs.push(retry(|| {
                let response = client.request(&request)?;
                check_error_code("registering a broker", response.error_code, None)?;
                Ok(response.broker_epoch)
            })?);
        }
        let mut stand_ins = Self { client, epochs, _listener: listener };
        retry(|| stand_ins.send_heartbeats())?;
        Ok(stand_ins)
    }

    /// Fails if a broker is fenced.
    pub fn send_heartbeats(&mut self) -> Result<(), RequestError> {
        for (broker_id, &broker_epoch) in BROKER_IDS.into_iter().zip(&self.epochs) {
            let response = self.client.request(&BrokerHeartbeatRequest {
                broker_id,
                broker_epoch,
                current_metadata_offset: broker_epoch,
                ..Default::default()
            })?;
            check_error_code("sending a heartbeat", response.error_code, None)?;
            require(!response.is_fenced, "for a broker to be unfenced")?;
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
