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
        self.by_broker.insert(id, Session { deadline, metadata_offset, shutdown_offset });
    }

    pub(super) fn end(&mut self, id: NodeId) {
        self.by_broker.remove(&id);
    }

    /// Returns the brokers whose sessions have expired, starting with the one that has been silent for longest.
    pub(super) fn tick(&mut self, now: Nanos) -> Vec<NodeId> {
        let stalled_ms = now.ms_since(self.last_tick).saturating_sub(TICK_GAP_MS_MAX);
        self.last_tick = now;
        let latest = now.plus_ms(self.timeout_ms);
        let mut expired = Vec::new();
        for (id, session) in &mut self.by_broker {
            session.deadline = session.deadline.plus_ms(stalled_ms).min(latest);
            if session.deadline < now {
                expired.push((session.deadline, *id));
            }
        }
        expired.sort_unstable();
        expired.into_iter().map(|(_, id)| id).collect()
    }
}
