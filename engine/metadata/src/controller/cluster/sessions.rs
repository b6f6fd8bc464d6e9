//! The sessions of brokers, which heartbeats keep alive.
//!
//! Unless `broker.session.timeout.ms` is set, a broker that sends frequent heartbeats gets a short session. It ends early only while most
//! other brokers are heard. If they are late too, the cause is more likely near the controller, or a machine that they all share.

use std::collections::BTreeMap;

use millrace_formats::types::{Nanos, NodeId, Offset};

use super::ClusterSettings;
use crate::cluster::Cluster;

/// The longest time between two ticks that counts against sessions. If a tick comes later, the controller itself was paused or busy, and
/// heartbeats may be waiting in its queue.
const TICK_GAP_MS_MAX: u64 = 250;
/// Outlasts a pause of 2 s between heartbeats that are 500 ms apart, and leaves clients a second to fail over within 5 s.
const SHORT_SESSION_MS: u64 = 4_000;
/// What a short session gets in addition under a new active controller. A broker may wait for the previous one twice on its way there.
const SEARCH_MS: u64 = 2_000;
/// A broker counts as heard for this long. Kafka's send a heartbeat every 2 s.
const HEARD_MS: u64 = 2_500;
/// For how long a broker's report of its disks counts.
const STALL_REPORT_MS: u64 = 1_000;

/// The session of the process that a broker's registration belongs to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Session {
    deadline: Nanos,
    /// Whether this controller has had a heartbeat.
    is_confirmed: bool,
    is_short: bool,
    disk_stall_ms: Option<u64>,
    /// The last offset that the broker has reported as applied, or -1.
    pub(super) metadata_offset: Offset,
    /// In a controlled shutdown, the offset of the last record that has moved a partition away from the broker.
    pub(super) shutdown_offset: Option<Offset>,
    /// Why the broker is being fenced. The session lasts until that is done, or until the next heartbeat.
    pub(super) end_reason: Option<&'static str>,
}

/// Every unfenced broker has a session. A fenced one has a session while it sends heartbeats.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    timeout_ms: u64,
    has_short_sessions: bool,
    last_tick: Nanos,
    by_broker: BTreeMap<NodeId, Session>,
}

impl Sessions {
    pub(super) fn new(settings: &ClusterSettings, cluster: &Cluster, now: Nanos) -> Self {
        let ClusterSettings { session_timeout_ms: timeout_ms, has_short_sessions, .. } = *settings;
        let mut sessions =
            Self { timeout_ms, has_short_sessions, last_tick: now, by_broker: BTreeMap::new() };
        for broker in cluster.brokers.values().filter(|broker| !broker.fenced) {
            sessions.renew(broker.id, now, -1, None);
            if broker.accepts_short_session && broker.is_active() {
                sessions.shorten(broker.id);
            }
        }
        sessions.by_broker.values_mut().for_each(|session| session.is_confirmed = false);
        sessions
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&Session> {
        self.by_broker.get(&id)
    }

    pub(super) fn renew(
        &mut self,
        id: NodeId,
        now: Nanos,
        metadata_offset: Offset,
        shutdown_offset: Option<Offset>,
    ) {
        let session = Session {
            deadline: now.plus_ms(self.timeout_ms),
            is_confirmed: true,
            is_short: false,
            disk_stall_ms: None,
            metadata_offset,
            shutdown_offset,
            end_reason: None,
        };
        self.by_broker.insert(id, session);
    }

    /// Makes a session short until it is renewed, if the settings allow that. Returns its length.
    pub(super) fn shorten(&mut self, id: NodeId) -> Option<u64> {
        self.by_broker.get_mut(&id)?.is_short = self.has_short_sessions;
        self.has_short_sessions.then_some(SHORT_SESSION_MS)
    }

    /// Notes how long the writes of a broker stall, and returns the same for the other brokers: the upper median.
    pub(super) fn compare_stall(&mut self, id: NodeId, stall_ms: Option<u64>) -> Option<u64> {
        self.by_broker.get_mut(&id)?.disk_stall_ms = Some(stall_ms?);
        let others = self.by_broker.iter().filter(|(other, _)| **other != id);
        let recent = others.filter(|(_, session)| self.silent_ms(session) <= STALL_REPORT_MS);
        let mut stalls: Vec<u64> = recent.filter_map(|(_, it)| it.disk_stall_ms).collect();
        stalls.sort_unstable();
        stalls.get(stalls.len() / 2).copied()
    }

    /// The previous active controller has been silent for `silent_ms`. A broker in its process gets no more time than a short session,
    /// unless it has sent a heartbeat to this one.
    pub(super) fn on_silent_predecessor(&mut self, id: NodeId, silent_ms: u64) {
        let is_unconfirmed = self.get(id).is_some_and(|session| !session.is_confirmed);
        if self.has_short_sessions && is_unconfirmed && silent_ms > SHORT_SESSION_MS {
            self.begin_to_end(id, "its node was the active controller, and is silent");
        }
    }

    /// The time from the last heartbeat to the last tick, without the stalls of this controller.
    fn silent_ms(&self, session: &Session) -> u64 {
        self.timeout_ms.saturating_sub(session.deadline.ms_since(self.last_tick))
    }

    pub(super) fn end(&mut self, id: NodeId) {
        self.by_broker.remove(&id);
    }

    pub(super) fn begin_to_end(&mut self, id: NodeId, reason: &'static str) {
        if let Some(session) = self.by_broker.get_mut(&id) {
            session.end_reason = Some(reason);
        }
    }

    /// Marks the sessions that have expired.
    pub(super) fn tick(&mut self, now: Nanos) {
        let stalled_ms = now.ms_since(self.last_tick).saturating_sub(TICK_GAP_MS_MAX);
        self.last_tick = now;
        let latest = now.plus_ms(self.timeout_ms);
        for session in self.by_broker.values_mut().filter(|it| it.end_reason.is_none()) {
            session.deadline = session.deadline.plus_ms(stalled_ms).min(latest);
            session.end_reason = (session.deadline < now).then_some("its session has expired");
        }
        let is_heard = |session: &&Session| self.silent_ms(session) <= HEARD_MS;
        if 2 * self.by_broker.values().filter(is_heard).count() < self.by_broker.len() {
            return;
        }
        let is_over = |it: &Session| {
            let limit_ms = SHORT_SESSION_MS + if it.is_confirmed { 0 } else { SEARCH_MS };
            it.is_short && self.silent_ms(it) > limit_ms
        };
        let over = self.by_broker.iter().filter(|(_, it)| it.end_reason.is_none() && is_over(it));
        for id in over.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.begin_to_end(id, "its short session has expired");
        }
    }

    /// The broker that has been silent for longest among those that have to be fenced, and the reason.
    pub(super) fn next_to_end(&self) -> Option<(NodeId, &'static str)> {
        let sessions = self.by_broker.iter();
        let ending = sessions.filter_map(|(id, it)| Some((it.deadline, *id, it.end_reason?)));
        ending.min().map(|(_, id, reason)| (id, reason))
    }
}
