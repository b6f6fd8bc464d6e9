//! The sessions of brokers, which heartbeats keep alive.

use std::collections::BTreeMap;

use crate::metadata::cluster::Cluster;
use crate::types::{Nanos, NodeId, Offset};

/// The longest time between two ticks that counts against sessions. If a tick comes later, the controller itself was paused or busy, and
/// heartbeats may be waiting in its queue.
const TICK_GAP_MS_MAX: u64 = 250;

/// The session of the process that a broker's registration belongs to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Session {
    deadline: Nanos,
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
    last_tick: Nanos,
    by_broker: BTreeMap<NodeId, Session>,
}

impl Sessions {
    pub(super) fn new(timeout_ms: u64, cluster: &Cluster, now: Nanos) -> Self {
        let mut sessions = Self { timeout_ms, last_tick: now, by_broker: BTreeMap::new() };
        for broker in cluster.brokers.values().filter(|broker| !broker.fenced) {
            sessions.renew(broker.id, now, -1, None);
        }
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
        let deadline = now.plus_ms(self.timeout_ms);
        self.by_broker
            .insert(id, Session { deadline, metadata_offset, shutdown_offset, end_reason: None });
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
    }

    /// The broker that has been silent for longest among those that have to be fenced, and the reason.
    pub(super) fn next_to_end(&self) -> Option<(NodeId, &'static str)> {
        let sessions = self.by_broker.iter();
        let ending = sessions.filter_map(|(id, it)| Some((it.deadline, *id, it.end_reason?)));
        ending.min().map(|(_, id, reason)| (id, reason))
    }
}
