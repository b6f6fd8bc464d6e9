//! What the active controller of a quorum does for the brokers of a cluster.
//!
//! All decisions follow from the image, except for those that need time: the [`sessions`] of the brokers and the schedule of the
//! [`periodic`] elections. Neither is in the log, so a new active controller begins both anew.
//!
//! The host splits a long result into several batches, and a failover can lose the later ones. Records are therefore ordered so that every
//! prefix is safe: a broker leaves its partitions before it is fenced, and is unfenced before it leads any.

mod activation;
mod alter_partitions;
pub(super) mod configs;
mod departures;
mod heartbeat;
mod leadership;
mod log_comparison;
mod log_dirs;
pub(super) mod partition_change;
mod periodic;
pub(super) mod reassignment;
pub(super) mod registration;
mod reported_logs;
mod sessions;
pub(super) mod topic_rules;

use std::sync::Arc;

use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, Offset};

use self::departures::Departures;
use self::periodic::Schedule;
use self::reported_logs::ReportedLogs;
use self::sessions::Sessions;
use super::error::ControllerError;
use super::{Controller, ControllerSettings};
use crate::MetadataImage;
use crate::broker_config::DynamicBrokerConfig;
use crate::cluster::BrokerImage;

/// The static configuration of the controller of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterSettings {
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: u64,
    /// Whether brokers that send frequent heartbeats are fenced sooner, because that setting is not explicit.
    pub has_short_sessions: bool,
    /// `leader.imbalance.check.interval.seconds` in milliseconds; `None` if `auto.leader.rebalance.enable` is off.
    pub leader_imbalance_check_ms: Option<u64>,
    /// `unclean.leader.election.interval.ms`.
    pub unclean_election_check_ms: u64,
}

/// The state of the controller that is not in the log.
#[derive(Debug, Default)]
pub(super) struct ClusterState {
    now: Nanos,
    pub(super) voters: Vec<NodeId>,
    sessions: Sessions,
    pub(super) schedule: Schedule,
    pub(super) logs: ReportedLogs,
    pub(super) departures: Departures,
}

impl Controller {
    /// Creates the active controller of a quorum, which leads `epoch`. Each unfenced broker gets a session that begins at `now`.
    #[must_use]
    pub fn of_cluster(
        settings: ControllerSettings,
        cluster: ClusterSettings,
        broker_config: Arc<dyn DynamicBrokerConfig>,
        image: Arc<MetadataImage>,
        next_offset: Offset,
        epoch: LeaderEpoch,
        now: Nanos,
    ) -> Self {
        let cluster = ClusterState {
            now,
            voters: Vec::new(),
            sessions: Sessions::new(&cluster, &image.cluster, now),
            schedule: Schedule::new(&cluster, now),
            logs: ReportedLogs::new(now),
            departures: Departures::default(),
        };
        let embedded = Self::new(settings, broker_config, image, next_offset, epoch);
        Self { is_embedded: false, cluster, ..embedded }
    }

    /// Sets the time of the next calls.
    pub const fn set_time(&mut self, now: Nanos) {
        self.cluster.now = now;
    }

    /// Notes for how long the previous active controller has been silent. The next tick may fence a broker in its process.
    pub fn on_silent_predecessor(&mut self, id: NodeId, silent_ms: u64) {
        self.cluster.sessions.on_silent_predecessor(id, silent_ms);
    }

    /// Sets the node ids of the voters of the quorum.
    pub fn set_voters(&mut self, voters: Vec<NodeId>) {
        self.cluster.voters = voters;
    }

    /// Continues with the host's image if that has all records so far, so that the metadata are in memory only once.
    pub fn share_image(&mut self, image: &Arc<MetadataImage>) {
        if image.provenance.offset + 1 == self.next_offset {
            self.image = Arc::clone(image);
        }
    }

    /// Accounts for records that the host has appended itself, and that do not change the metadata.
    pub const fn skip_offsets(&mut self, count: i64) {
        self.next_offset = self.next_offset.saturating_add(count);
    }
}

/// Looks up the sender of a call, whose broker epoch must be current.
pub(super) fn current_broker(
    image: &MetadataImage,
    id: NodeId,
    epoch: i64,
) -> Result<Arc<BrokerImage>, ControllerError> {
    let message = match image.cluster.brokers.get(&id) {
        Some(broker) if broker.epoch == epoch => return Ok(Arc::clone(broker)),
        Some(broker) => format!("Expected broker epoch {} but got {epoch}", broker.epoch),
        None => format!("No broker registration found for broker id {id}"),
    };
    Err(ControllerError::StaleBrokerEpoch(message))
}
