//! The active controller: a leader that has applied all earlier epochs, and decides changes of the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_base::typed_call::TypedCall;
use millrace_formats::record::control::ControlRecord;
use millrace_formats::types::{LeaderEpoch, Nanos, NodeId, Offset, Uuid};
use millrace_metadata::controller::cluster_calls::{Activate, EndSession, Tick, WriteNoOp};
use millrace_metadata::controller::{Controller, ControllerCall, ControllerReply};

use super::Node;
use super::serving::Reader;
use crate::batch::Batch;
use crate::consensus::Consensus;

pub struct Active {
    pub epoch: LeaderEpoch,
    pub since: Nanos,
    /// Its metadata include records that are not committed yet, so it ends with the epoch.
    pub controller: Controller,
    /// Whether the record that hands the log to Kafka is in the log. Nothing may follow it.
    pub is_retiring: bool,
    last_write: Nanos,
    /// The node that led the quorum before.
    predecessor: Option<NodeId>,
    /// The nodes that fetch the log.
    pub readers: BTreeMap<(NodeId, Uuid), Reader>,
}

/// The end of the records on which a reply depends.
#[derive(Debug, Clone, Copy)]
pub struct Written {
    epoch: LeaderEpoch,
    offset: Offset,
}

impl Node {
    pub(super) fn update_activation(&mut self) {
        let leading = self.consensus.as_ref().filter(|it| it.is_leader()).map(Consensus::epoch);
        if let Some(ended) = self.active.take_if(|active| Some(active.epoch) != leading) {
            tracing::info!(epoch = ended.epoch, "this node is no longer the active controller");
        }
        let applied = self.applied.position;
        if self.active.is_some() || leading != Some(applied.epoch) {
            return;
        }
        if let Some(problem) = self.format.problem.clone().filter(|_| !self.applied.is_loaded()) {
            return self.fail(problem);
        }
        self.current_at = 0;
        tracing::info!("becoming the active controller at epoch {}", applied.epoch);
        let (settings, now) = (&self.settings, self.now());
        let mut controller = Controller::of_cluster(
            settings.controller.clone(),
            settings.cluster,
            Arc::clone(&settings.broker_config),
            Arc::clone(&self.applied.image),
            applied.offset,
            applied.epoch,
            now,
        );
        controller.set_voters(self.applied.voters.iter().map(|voter| voter.key.id).collect());
        let (epoch, readers) = (applied.epoch, BTreeMap::new());
        self.active = Some(Active {
            epoch,
            since: now,
            controller,
            is_retiring: false,
            last_write: now,
            predecessor: self.last_leader.map(|(_, id)| id),
            readers,
        });
        self.submit(Activate { bootstrap: self.format.records.clone() });
        if let Some((broker_id, broker_epoch)) = self.search.ended_broker.take() {
            self.submit(EndSession { broker_id, broker_epoch });
        }
        self.register_controllers();
        self.poll_all();
    }

    /// Whether the node accepts changes.
    pub(super) fn is_active(&self) -> bool {
        self.active.as_ref().is_some_and(|active| !active.is_retiring)
            && self.consensus.as_ref().is_some_and(Consensus::accepts_proposals)
    }

    pub(super) fn tick_active(&mut self) {
        let Some(active) = &self.active else { return };
        let idle_ms = self.settings.idle_interval_ms;
        if idle_ms > 0 && self.now().ms_since(active.last_write) >= idle_ms {
            self.submit(WriteNoOp);
        }
        self.watch_predecessor();
        self.submit(Tick);
        self.register_controllers();
        self.maintain_voters();
        self.forget_silent_readers();
    }

    /// Sessions begin anew with each active controller. A node that hangs would otherwise cost an election and then a whole session.
    fn watch_predecessor(&mut self) {
        let Some(active) = &mut self.active else { return };
        let Some(id) = active.predecessor else { return };
        let processes = self.peers.values().filter(|peer| peer.status.key().id == id);
        if let Some(heard) = processes.map(|peer| peer.heard).max() {
            active.controller.on_silent_predecessor(id, self.clock.monotonic.ms_since(heard));
        }
    }

    /// Makes a call whose reply no caller needs.
    pub(super) fn submit(&mut self, call: impl TypedCall<ControllerCall>) {
        self.call(call.into_call());
    }

    /// Decides a call and proposes its records. `None` if this is not the active controller, or the call has to be repeated later.
    pub fn call(&mut self, call: ControllerCall) -> Option<(ControllerReply, Written)> {
        let is_active = self.is_active();
        match &call {
            ControllerCall::JoinBroker(_) if self.holds_registrations() => {
                self.complain(
                    "new brokers wait until those from before the recovery or the move of this controller have sent a heartbeat, or \
                     their sessions have expired"
                        .to_owned(),
                );
                return None;
            }
            ControllerCall::BrokerHeartbeat(heartbeat) => {
                let registered = self.applied.image.cluster.broker(heartbeat.broker_id);
                let own = registered.filter(|it| is_active && it.epoch == heartbeat.broker_epoch);
                self.heard_brokers.extend(own.map(|broker| broker.id));
            }
            _ => {}
        }
        let active = self.active.as_mut().filter(|_| is_active)?;
        active.controller.set_time(self.clock.monotonic);
        active.controller.share_image(&self.applied.image);
        let result =
            active.controller.call(self.clock.wall_ms, call, &mut || self.random.next_u128());
        let written = Written { epoch: active.epoch, offset: active.controller.next_offset() };
        if !result.records.is_empty() {
            active.last_write = self.clock.monotonic;
            let batches = Batch::split(result.base_offset, written.epoch, &result.records);
            self.with_consensus(|consensus| {
                batches.iter().for_each(|batch| consensus.propose(batch))
            });
        }
        Some((result.reply, written))
    }

    /// Proposes a change of the voters. The caller has checked that the consensus protocol accepts one.
    pub(super) fn propose_control(&mut self, records: &[ControlRecord]) -> Option<Written> {
        let active = self.active.as_mut()?;
        let batch = Batch::control(
            active.controller.next_offset(),
            active.epoch,
            self.clock.wall_ms,
            records,
        );
        active.controller.skip_offsets(batch.next_offset - batch.offset);
        let written = Written { epoch: batch.epoch, offset: batch.next_offset };
        self.with_consensus(|consensus| consensus.propose(&batch));
        Some(written)
    }

    /// Whether the records are committed. `None` while that is open; false if this node will not find out.
    pub fn outcome(&self, written: Written) -> Option<bool> {
        let applied = self.applied.position;
        if applied.epoch == written.epoch
            && (applied.offset >= written.offset || inject_fault!(ReplyBeforeCommit))
        {
            return Some(true);
        }
        self.active.as_ref().is_none_or(|active| active.epoch != written.epoch).then_some(false)
    }

    /// Records the listeners and features of the controllers, which tools and the checks of features need.
    fn register_controllers(&mut self) {
        let Some(active) = &self.active else { return };
        let known = &active.controller.image().cluster.controllers;
        let is_sole_user = |id: NodeId| {
            id != self.key.id
                && self.live_peers().filter(|it| it.status.key().id == id).count() == 1
        };
        let peers = self
            .live_peers()
            .filter(|it| self.is_fellow(&it.status) && is_sole_user(it.status.key().id));
        let all = peers.map(|peer| &peer.status.registration).chain([&self.registration]);
        let new = all.filter(|it| {
            known.get(&it.controller_id).is_none_or(|old| old.incarnation_id != it.incarnation_id)
        });
        for registration in new.cloned().collect::<Vec<_>>() {
            self.submit(Box::new(registration));
        }
    }
}
