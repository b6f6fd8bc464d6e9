//! Moves a broker between its states: fenced, unfenced, and in controlled shutdown (KIP-631).

use millrace_formats::types::Offset;

use super::leadership::change_of;
use super::{current_broker, log_dirs};
use crate::MetadataImage;
use crate::cluster::BrokerImage;
use crate::controller::cluster_calls::{BrokerHeartbeat, EndSession, HeartbeatReply};
use crate::controller::write_batch::WriteBatch;
use crate::controller::{Controller, ControllerError};
use crate::record::BrokerRegistrationChange;

/// The number of partitions that one call takes from brokers that are gone. The next tick continues, so that the host can commit the
/// records, and keeps leading the quorum.
const FENCED_PARTITIONS_MAX: usize = 10_000;

/// The state of a broker after a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    /// The broker has handed its partitions over, and waits until the others have applied that.
    ShuttingDown,
    Stopped,
}

impl Controller {
    pub(in crate::controller) fn heartbeat(
        &mut self,
        batch: &mut WriteBatch,
        mut call: BrokerHeartbeat,
    ) -> Result<HeartbeatReply, ControllerError> {
        let broker = current_broker(batch.image(), call.broker_id, call.broker_epoch)?;
        // Failed directories come first, so that this heartbeat cannot make a replica in one of them a leader.
        let has_log_dir = self.remove_failed_dirs(batch, &broker, &call.offline_log_dirs);
        call.want_fence |= !has_log_dir;
        if let Some(cordoned) = &call.cordoned_log_dirs {
            log_dirs::cordon(batch, &broker, cordoned);
        }
        if call.has_recorded_epoch && broker.recorded_epoch != broker.epoch {
            let change =
                BrokerRegistrationChange { has_recorded_epoch: true, ..change_of(&broker) };
            batch.push_unbounded(vec![change.into()]);
        }
        self.cluster.logs.on_heartbeat(batch.image(), &broker, call.logs.take(), self.cluster.now);
        self.cluster.departures.on_heartbeat(batch.image(), broker.id);
        let session = self.cluster.sessions.get(broker.id);
        let waits_for = session.and_then(|session| session.shutdown_offset);
        let was_ending = session.is_some_and(|session| session.end_reason.is_some());
        // The broker epoch is the offset of the registration.
        let is_caught_up = call.metadata_offset >= broker.epoch;
        let state = match waits_for {
            Some(offset) if self.all_have_applied(batch.image(), offset) => State::Stopped,
            Some(_) => State::ShuttingDown,
            None => requested_state(batch.image(), &broker, &call, is_caught_up),
        };
        match state {
            State::Fenced => self.fence(batch, &broker, "it is not ready to serve partitions"),
            State::Unfenced if broker.fenced => {
                self.unfence(batch, &broker, call.accepts_short_session)
            }
            State::Unfenced if was_ending => {
                // The broker is back before it was fenced, but may have left partitions that no other replica can lead.
                self.elect_missing_leaders(batch);
            }
            State::ShuttingDown if waits_for.is_none() => self.begin_shutdown(batch, &broker),
            State::Stopped => self.fence(batch, &broker, "it shuts down"),
            State::Unfenced | State::ShuttingDown => {}
        }
        let sessions = &mut self.cluster.sessions;
        if state == State::Stopped {
            // The next process of this broker can register at once.
            sessions.end(broker.id);
        } else {
            let begins = (state == State::ShuttingDown).then(|| batch.next_offset() - 1);
            sessions.renew(broker.id, self.cluster.now, call.metadata_offset, waits_for.or(begins));
        }
        let is_short = call.accepts_short_session && state == State::Unfenced;
        let others_stall_ms = sessions.compare_stall(broker.id, call.disk_stall_ms);
        Ok(HeartbeatReply {
            short_session_ms: is_short.then(|| sessions.shorten(broker.id)).flatten(),
            others_stall_ms,
            is_caught_up,
            is_fenced: matches!(state, State::Fenced | State::Stopped),
            should_shut_down: state == State::Stopped,
            controller_epoch: self.epoch,
        })
    }

    pub(in crate::controller) fn end_session(&mut self, batch: &mut WriteBatch, call: EndSession) {
        if current_broker(batch.image(), call.broker_id, call.broker_epoch).is_ok() {
            self.cluster.sessions.begin_to_end(call.broker_id, "its process is gone");
            self.end_sessions(batch);
        }
    }

    /// Fences the brokers whose sessions are ending, as far as [`FENCED_PARTITIONS_MAX`] allows.
    pub(super) fn end_sessions(&mut self, batch: &mut WriteBatch) {
        let mut limit = FENCED_PARTITIONS_MAX;
        while let Some((id, reason)) = self.cluster.sessions.next_to_end() {
            if let Some(broker) = batch.image().cluster.brokers.get(&id).cloned() {
                limit -= self.fence_within(batch, &broker, reason, limit);
            }
            if limit == 0 {
                return;
            }
            self.cluster.sessions.end(id);
        }
    }

    /// Whether all active brokers have applied the record at `offset`.
    fn all_have_applied(&self, image: &MetadataImage, offset: Offset) -> bool {
        let active = image.cluster.active_brokers();
        let mut sessions = active.filter_map(|broker| self.cluster.sessions.get(broker.id));
        sessions.all(|session| session.metadata_offset >= offset)
    }
}

fn requested_state(
    image: &MetadataImage,
    broker: &BrokerImage,
    call: &BrokerHeartbeat,
    is_caught_up: bool,
) -> State {
    let leads = || {
        let mut partitions = image.topics.iter_by_id().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| partition.leader == broker.id)
    };
    if call.want_shut_down {
        let hands_over = !broker.fenced && !call.want_fence && leads();
        return if hands_over { State::ShuttingDown } else { State::Stopped };
    }
    if call.want_fence || (broker.fenced && !is_caught_up) {
        return State::Fenced;
    }
    State::Unfenced
}
