//! Registrations and sessions of brokers (`ClusterControlManager`, `BrokerHeartbeatManager`).

use millrace::protocol::ErrorCode;
use millrace::protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse,
};
use millrace_engine::metadata::cluster::BrokerImage;
use millrace_engine::metadata::record::{self, BrokerRegistrationChange};
use millrace_engine::metadata::topics::NO_LEADER;
use millrace_engine::types::{Nanos, NodeId, Offset, Uuid};

use super::election::{Election, Target};
use super::{CLUSTER_ID, Controller, SESSION_MS};

/// What the controller knows from the heartbeats of a registration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Session {
    last_heartbeat: Nanos,
    /// The last record that the broker has applied.
    metadata_offset: Offset,
    /// The last record that moved partitions away from the broker for its controlled shutdown.
    shutdown_offset: Option<Offset>,
}

impl Controller {
    /// The registration of a broker, if it has this epoch.
    pub(super) fn registration(&self, id: NodeId, epoch: i64) -> Result<BrokerImage, ErrorCode> {
        let known = self.image().cluster.broker(id).filter(|known| known.epoch == epoch);
        known.cloned().ok_or(ErrorCode::StaleBrokerEpoch)
    }

    pub(super) fn register(
        &mut self,
        request: BrokerRegistrationRequest,
    ) -> BrokerRegistrationResponse {
        let refuse = |error: ErrorCode| BrokerRegistrationResponse {
            error_code: error.code(),
            ..Default::default()
        };
        let id = request.broker_id;
        let known = self.image().cluster.broker(id);
        let same = known.filter(|known| known.incarnation_id == request.incarnation_id).cloned();
        if request.cluster_id != *CLUSTER_ID {
            return refuse(ErrorCode::InconsistentClusterId);
        } else if same.is_none() && self.sessions.contains_key(&id) {
            return refuse(ErrorCode::DuplicateBrokerRegistration);
        } else if request.log_dirs.is_empty() {
            return refuse(ErrorCode::InvalidRegistration);
        }
        let was_clean = known.is_some_and(|known| known.epoch == request.previous_broker_epoch);
        let mut records = match same {
            Some(_) => Vec::new(),
            None if was_clean => self.remove_from_in_sync(id, |_| true),
            None => self.remove_unclean(id),
        };
        let end_points = request.listeners.into_iter().map(|listener| record::Endpoint {
            name: listener.name,
            host: listener.host,
            port: listener.port,
            security_protocol: listener.security_protocol,
        });
        let features = request.features.into_iter().map(|feature| record::FeatureRange {
            name: feature.name,
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
        });
        let broker_epoch = same.as_ref().map_or(self.next_offset, |same| same.epoch);
        let registration = record::RegisterBroker {
            broker_id: id,
            incarnation_id: request.incarnation_id,
            broker_epoch,
            end_points: end_points.collect(),
            features: features.collect(),
            fenced: same.as_ref().is_none_or(|same| same.fenced),
            in_controlled_shutdown: same.is_some_and(|same| same.in_controlled_shutdown),
            log_dirs: request.log_dirs,
            ..Default::default()
        };
        records.push(registration.into());
        self.commit(records);
        self.registration_offsets.insert(id, self.next_offset - 1);
        BrokerRegistrationResponse { broker_epoch, ..Default::default() }
    }

    pub(super) fn heartbeat(
        &mut self,
        request: &BrokerHeartbeatRequest,
    ) -> BrokerHeartbeatResponse {
        let id = request.broker_id;
        let broker = match self.registration(id, request.broker_epoch) {
            Ok(broker) => broker,
            Err(error) => {
                return BrokerHeartbeatResponse { error_code: error.code(), ..Default::default() };
            }
        };
        let metadata_offset = request.current_metadata_offset;
        let is_caught_up = metadata_offset >= self.registration_offsets[&id];
        let session = self.sessions.get(&id).filter(|_| !broker.fenced);
        let mut shutdown_offset = session.and_then(|session| session.shutdown_offset);
        let leads = self.partitions().iter().any(|(_, partition)| partition.leader == id);
        let mut should_shut_down = false;
        if broker.fenced {
            should_shut_down = request.want_shut_down;
            if is_caught_up && !request.want_fence && !request.want_shut_down {
                self.unfence(&broker);
            }
        } else if let Some(offset) = shutdown_offset {
            // The other brokers have to know that they lead its partitions.
            let mut active = self.sessions.iter().filter(|(other, _)| self.is_active(**other));
            should_shut_down = !leads && active.all(|(_, other)| other.metadata_offset >= offset);
        } else if request.want_shut_down && leads && !request.want_fence {
            let change = BrokerRegistrationChange { in_controlled_shutdown: 1, ..change(&broker) };
            let mut records = vec![change.into()];
            records.extend(self.remove_from_in_sync(id, |_| true));
            self.commit(records);
            shutdown_offset = Some(self.next_offset - 1);
        } else if request.want_shut_down {
            should_shut_down = true;
        } else if request.want_fence {
            self.fence(id);
        }
        if should_shut_down {
            self.fence(id);
        }
        let last_heartbeat = self.now;
        self.sessions.insert(id, Session { last_heartbeat, metadata_offset, shutdown_offset });
        self.take_offline(&broker, &request.offline_log_dirs);
        let is_fenced = self.image().cluster.broker(id).is_none_or(|broker| broker.fenced);
        BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() }
    }

    fn unfence(&mut self, broker: &BrokerImage) {
        self.commit(vec![BrokerRegistrationChange { fenced: -1, ..change(broker) }.into()]);
        let partitions = self.partitions().into_iter();
        let leaderless = partitions.filter(|(_, partition)| partition.leader == NO_LEADER);
        let records = leaderless.filter_map(|(id, partition)| {
            self.change(id, &partition, Target::unchanged(&partition), Election::Any, None)
        });
        let records = records.collect();
        self.commit(records);
    }

    fn fence(&mut self, id: NodeId) {
        let Some(broker) = self.image().cluster.broker(id).filter(|broker| !broker.fenced) else {
            return;
        };
        let mut records = self.remove_from_in_sync(id, |_| true);
        records.push(BrokerRegistrationChange { fenced: 1, ..change(broker) }.into());
        self.commit(records);
    }

    /// Removes log directories from a registration, and their replicas from the in-sync replicas.
    fn take_offline(&mut self, broker: &BrokerImage, failed: &[Uuid]) {
        let (offline, log_dirs): (Vec<Uuid>, _) =
            broker.log_dirs.iter().partition(|log_dir| failed.contains(log_dir));
        if offline.is_empty() {
            return;
        }
        let mut records = self.remove_from_in_sync(broker.id, |partition| {
            partition.directory_on(broker.id).is_some_and(|log_dir| offline.contains(&log_dir))
        });
        records.push(BrokerRegistrationChange { log_dirs, ..change(broker) }.into());
        self.commit(records);
    }

    /// Fences the brokers whose session has ended.
    pub fn run_until(&mut self, now: Nanos) {
        self.now = now;
        let is_over =
            |_: &NodeId, session: &mut Session| now.ms_since(session.last_heartbeat) > SESSION_MS;
        let expired: Vec<_> = self.sessions.extract_if(.., is_over).collect();
        expired.into_iter().for_each(|(id, _)| self.fence(id));
    }
}

/// A change of a registration that changes nothing.
fn change(broker: &BrokerImage) -> BrokerRegistrationChange {
    let (broker_id, broker_epoch) = (broker.id, broker.epoch);
    BrokerRegistrationChange { broker_id, broker_epoch, ..Default::default() }
}
