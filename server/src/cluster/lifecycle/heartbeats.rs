//! The heartbeats of a registered broker.

use std::sync::Arc;

use millrace_config::dynamic::ServerProperties;
use millrace_formats::types::{Offset, Uuid};
use millrace_io::event::race;
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;

use super::{Member, Retry};
use crate::cluster::connection::NodeErrorCause;
use crate::cluster::full_disk::is_needed_for_uploads;
use crate::cluster::polling::next_poll;
use crate::limits::{
    HEARTBEAT_CHECK_INTERVAL_MS, REGISTRATION_RETRY_MS, STARTING_HEARTBEAT_INTERVAL_MS,
};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

/// The longest interval of heartbeats during a short session, and while a disk is slow. Milliseconds.
const SHORT_INTERVAL_MS: u64 = 500;

/// What a heartbeat reports. A change is reported at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    is_recovered: bool,
    is_suspended: bool,
    wants_shutdown: bool,
    offline_log_dirs: Vec<Uuid>,
    /// The dynamic values of `cordoned.log.dirs`, which are much cheaper to look up than the directories.
    cordons: [Option<String>; 2],
    is_disk_slow: bool,
    /// The offset of the metadata while a broker shuts down, which waits until the others have reported it.
    awaited_offset: Option<Offset>,
    logs_version: u64,
    has_recorded_epoch: bool,
}

impl Member {
    pub(super) fn status(&self) -> Status {
        let image = self.client.image();
        let mut brokers = image.cluster.brokers.values();
        let is_awaited = brokers.any(|broker| broker.in_controlled_shutdown && !broker.fenced);
        let BrokerOverrides { broker, default } =
            BrokerOverrides::of(&image.configs, self.settings.node_id);
        Status {
            cordons: [broker, default].map(|values| values.get("cordoned.log.dirs").cloned()),
            is_disk_slow: self.hanging_disks.borrow().is_slow(),
            awaited_offset: is_awaited.then_some(image.provenance.offset),
            is_recovered: self.is_recovered.get(),
            is_suspended: self.client.signals().suspension.is_active(),
            wants_shutdown: self.shutdown.is_requested(),
            offline_log_dirs: self.log_dirs(true),
            logs_version: self.logs.version(),
            has_recorded_epoch: self.client.signals().recorded_epoch.get() >= 0,
        }
    }

    /// Sends the first heartbeat of a registration. Until then the broker has no session, so a delayed request of its previous process can
    /// replace the registration. The broker must not use or record `broker_epoch` before this has succeeded.
    pub(super) async fn begin_session(&self, broker_epoch: i64) -> Result<(), Retry> {
        let request = BrokerHeartbeatRequest { broker_epoch, ..self.heartbeat(&self.status()) };
        let response = self.controllers.call(&request).await;
        let response = response.map_err(|error| Retry::Other(error.to_string()))?;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => Ok(()),
            Some(ErrorCode::StaleBrokerEpoch) => Err(Retry::Duplicate),
            _ => Err(Retry::from_code(response.error_code)),
        }
    }

    /// Sends heartbeats until the broker shuts down.
    pub(super) async fn send_heartbeats(&self) {
        let env = self.client.env();
        let session_ms = self.settings.cluster.session_timeout_ms;
        let mut last_response = env.now();
        let mut is_expired = false;
        while !self.client.is_stopping() {
            let status = self.status();
            let request = self.heartbeat(&status);
            // There must be time for a second attempt before the session ends.
            let attempt_ms = self.short_session_ms.get().map_or(u64::MAX, |ms| ms / 2);
            let interval_ms = match self.controllers.call_with_limit(&request, attempt_ms).await {
                Ok(response) => {
                    self.logs.on_response(request.logs, &response);
                    last_response = env.now();
                    is_expired = false;
                    self.evaluate(&status, &response)
                }
                Err(error) => {
                    tracing::debug!(%error, "heartbeat failed");
                    if env.now().ms_since(last_response) >= session_ms && !is_expired {
                        is_expired = true;
                        tracing::warn!(%error,
                            "no controller has answered heartbeats for broker.session.timeout.ms ({session_ms} ms): if \
                             the quorum is available to others, they lead this broker's partitions now");
                    }
                    // The whole cluster may be stopping, and a container has only 10 s for that.
                    let is_gone = matches!(
                        error.cause,
                        NodeErrorCause::Connect(_) | NodeErrorCause::Resolve(_)
                    );
                    if status.wants_shutdown && (is_expired || is_gone) {
                        self.shutdown.finish();
                    }
                    Some(self.settings.cluster.heartbeat_interval_ms.min(REGISTRATION_RETRY_MS))
                }
            };
            let Some(interval_ms) = interval_ms else { break };
            self.refresh_registration().await;
            self.await_next_heartbeat(&status, interval_ms).await;
        }
        self.shutdown.finish();
        self.unfenced.raise();
    }

    fn heartbeat(&self, status: &Status) -> BrokerHeartbeatRequest {
        let image = self.client.image();
        let cordoned = status.is_recovered.then(|| self.cordoned_log_dirs(&image));
        let stall_ms = self.hanging_disks.borrow().reported_stall_ms();
        BrokerHeartbeatRequest {
            accepts_short_session: self.settings.cluster.accepts_short_session,
            disk_stall_ms: stall_ms.map_or(-1, |ms| i32::try_from(ms).unwrap_or(i32::MAX)),
            broker_id: self.settings.node_id,
            broker_epoch: self.client.broker_epoch(),
            current_metadata_offset: image.provenance.offset,
            // Without a log directory, with a full disk, or while it serves no client, others have to lead the partitions.
            want_fence: !status.is_recovered
                || (self.is_disk_full() || self.has_lost_log_dirs() || status.is_suspended)
                    && !status.wants_shutdown,
            want_shut_down: status.wants_shutdown && !self.is_fenced.get(),
            offline_log_dirs: status.offline_log_dirs.clone(),
            cordoned_log_dirs: cordoned,
            reports_logs: true,
            logs: self.logs.next(),
            has_recorded_epoch: status.has_recorded_epoch,
        }
    }

    /// The ids of the log directories that get no new partitions.
    fn cordoned_log_dirs(&self, image: &MetadataImage) -> Vec<Uuid> {
        let properties = ServerProperties(Arc::clone(&self.settings.config));
        let log_dirs = self.client.log_dirs();
        properties.cordoned(image).iter().filter_map(|index| log_dirs.id(*index)).collect()
    }

    /// Whether all log directories have failed.
    fn has_lost_log_dirs(&self) -> bool {
        let disks = &self.client.signals().disks;
        (0..self.client.log_dirs().count()).all(|index| disks.has_failed(index))
    }

    /// Whether others should lead the partitions of this broker because its disk is full.
    fn is_disk_full(&self) -> bool {
        let (image, now) = (self.client.image(), self.client.env().now());
        let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
        let (failed, id) = (self.client.signals().disks.full_count(), self.settings.node_id);
        let mut disk = self.full_disk.borrow_mut();
        let wants_fence = disk.wants_fence(now, failed, id, partitions.map(|it| &**it));
        if disk.stays_for_uploads(now, || is_needed_for_uploads(&image, id)) {
            return false;
        }
        if wants_fence && !self.is_fenced.get() {
            tracing::warn!(
                "the disk is full: asking the controllers to let other replicas lead this broker's partitions"
            );
        }
        wants_fence
    }

    /// Reacts to the response to a heartbeat. Returns the time until the next one, or `None` if the broker may shut down.
    fn evaluate(&self, sent: &Status, response: &BrokerHeartbeatResponse) -> Option<u64> {
        let interval_ms = self.settings.cluster.heartbeat_interval_ms;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered) => {
                tracing::error!(
                    "the controllers do not know this broker any more: it was unregistered, or another process has \
                     registered with node.id={}; stop that process and restart this broker",
                    self.settings.node_id
                );
                return if sent.wants_shutdown { None } else { Some(interval_ms) };
            }
            code => {
                let error = code.map_or("an unknown error", ErrorCode::name);
                tracing::warn!(error, "the controller has rejected a heartbeat");
                return Some(interval_ms);
            }
        }
        if sent.wants_shutdown && (self.is_fenced.get() || response.should_shut_down) {
            return None;
        }
        if self.is_fenced.replace(response.is_fenced) != response.is_fenced {
            if response.is_fenced {
                tracing::warn!(
                    "the controller has fenced this broker: other replicas lead its partitions now"
                );
            } else {
                self.unfenced.raise();
                tracing::info!("the controller lets this broker lead partitions");
            }
        }
        let short_session_ms = u64::try_from(response.short_session_ms).ok().filter(|ms| *ms > 0);
        self.short_session_ms.set(short_session_ms);
        let others_ms = u64::try_from(response.others_stall_ms).ok();
        self.withdraw_hanging_disks(others_ms, response.controller_epoch < 0);
        let is_urgent = !response.is_caught_up && response.is_fenced || sent.wants_shutdown;
        Some(if is_urgent {
            interval_ms.min(STARTING_HEARTBEAT_INTERVAL_MS)
        } else if short_session_ms.is_some() || sent.is_disk_slow {
            interval_ms.min(SHORT_INTERVAL_MS)
        } else {
            interval_ms
        })
    }

    /// Waits until the next heartbeat is due or there is something new to report. A new active controller learns at once which connection
    /// carries the heartbeats, so that it notices when this process ends.
    pub(super) async fn await_next_heartbeat(&self, sent: &Status, interval_ms: u64) {
        let env = self.client.env();
        let due = env.now().plus_ms(interval_ms);
        while env.now() < due && !self.client.is_stopping() && self.status() == *sent {
            let was_connected = self.controllers.is_connected();
            let check_at = due.min(next_poll(env.now(), HEARTBEAT_CHECK_INTERVAL_MS));
            race(env.sleep_until(check_at), self.recovered.wait()).await;
            self.observe_disks();
            if was_connected && !self.controllers.is_connected() {
                return;
            }
        }
    }
}
