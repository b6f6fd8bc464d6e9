//! Measures the load of a shard, and answers the calls with which the balancer moves partitions.

use std::collections::BTreeSet;

use millrace_base::limits::LOAD_SAMPLE_MS;
use millrace_coordinators::coordinator::{SendError, SendId};
use millrace_formats::types::{Clock, Nanos, ShardId, TopicPartition};

use super::Driver;
use super::departure::{Arrival, Departure};
use super::router::Route;
use crate::balancer::policy::is_worth_a_look;
use crate::rpc::CONTROLLER_SHARD;
use crate::shard::call::{Call, Caller, ReplyTo};
use crate::shard::event::Event;
use crate::shard::handover::call::{
    AwaitLoad, HandoverCall, HoldMetadata, MarkersSent, ReportLoad, Reroute, SaveOffsets,
};
use crate::storage::handover::CheckpointWrites;

/// The part of a shard in moves. A broker makes one at a time.
#[derive(Default)]
pub(super) struct Handover {
    pub departure: Option<Departure>,
    /// Partitions for which their previous shard may still forward calls.
    pub arriving: BTreeSet<TopicPartition>,
    /// The shards whose earlier calls to these partitions may not have arrived yet.
    pub awaited: BTreeSet<ShardId>,
    /// Calls that wait for the end of a move, in order of arrival.
    pub held: Vec<(Caller, Call, Route)>,
    /// Only the writes that an iteration has issued are known.
    saves: Vec<(ReplyTo<SaveOffsets>, Option<CheckpointWrites>)>,
    metadata_waiter: Option<ReplyTo<HoldMetadata>>,
    load_waiter: Option<ReplyTo<AwaitLoad>>,
    /// The time of the last sample of the load, and the busy times by then.
    sample: (Nanos, [Nanos; 2]),
}

impl Driver {
    #[cold]
    pub(super) fn on_handover_call(&mut self, now: Clock, caller: Caller, call: HandoverCall) {
        let reply = match call {
            HandoverCall::AwaitLoad(call) => {
                return self.handover.load_waiter = Some(caller.of(&call));
            }
            HandoverCall::ReportLoad(call) => {
                self.effects.extend(self.handover.load_waiter.take().map(|it| it.with(())));
                caller.of(&call).with(())
            }
            HandoverCall::CountReplicas(call) => {
                caller.of(&call).with(self.shard.replicas_by_shard())
            }
            HandoverCall::MeasureWork(call) => {
                caller.of(&call).with(self.shard.measure_work(now.monotonic))
            }
            HandoverCall::PrepareDeparture(call) => {
                return self.prepare_departure(now, caller.of(&call), call.0);
            }
            HandoverCall::HoldMetadata(call) => {
                self.shard.hold_metadata(call.0, &mut self.effects);
                if call.0 {
                    return self.handover.metadata_waiter = Some(caller.of(&call));
                }
                caller.of(&call).with(())
            }
            HandoverCall::Depart(call) => {
                return self.begin_departure(now, caller.of(&call), call.0);
            }
            HandoverCall::Arrive(call) => {
                let reply = caller.of(&call).with(());
                self.adopt(now, *call.0.downcast::<Arrival>().expect("a driver has sent it"));
                reply
            }
            HandoverCall::Reroute(call) => {
                self.reroute(&call);
                caller.of(&call).with(())
            }
            HandoverCall::EndArrival(call) => {
                self.handover.awaited.remove(&call.0);
                if self.handover.awaited.is_empty() {
                    self.handover.arriving.clear();
                }
                self.release_calls(now);
                caller.of(&call).with(())
            }
            HandoverCall::SaveOffsets(call) => {
                if self.shard.save_offsets(now, &mut self.effects) {
                    return self.handover.saves.push((caller.of(&call), None));
                }
                caller.of(&call).with(false)
            }
            HandoverCall::ForgetOffsets(call) => {
                self.shard.forget_offsets(&call.0);
                caller.of(&call).with(())
            }
            HandoverCall::MarkersSent(call) => {
                let reply = caller.of(&call).with(());
                self.on_markers_sent(now, call.0, call.1);
                reply
            }
        };
        self.effects.push(reply);
    }

    pub(super) fn on_markers_sent(
        &mut self,
        now: Clock,
        id: SendId,
        result: Result<(), SendError>,
    ) {
        match self.client.moved_to(id.sender()) {
            Some(shard) => drop(self.client.call(shard, MarkersSent(id, result))),
            None => self.shard.on_event(now, Event::Sent { id, result }, &mut self.effects),
        }
    }

    pub(super) fn reroute(&mut self, call: &Reroute) {
        self.client.set_owners(self.shard.reroute(call));
    }

    /// Follows an iteration whose effects have been executed. Returns whether the next one has something to do.
    #[inline]
    pub(super) fn continue_handover(&mut self, now: Clock) -> bool {
        let loads = &self.client.signals().loads;
        loads.set_active(self.client.shard(), self.shard.has_partitions());
        self.shard.set_active_shards(loads.active_shards());
        if now.monotonic.ms_since(self.handover.sample.0) >= LOAD_SAMPLE_MS {
            self.sample_load(now.monotonic);
        }
        let Handover { departure, saves, metadata_waiter, .. } = &self.handover;
        (departure.is_some() || !saves.is_empty() || metadata_waiter.is_some())
            && self.continue_move(now)
    }

    #[cold]
    fn continue_move(&mut self, now: Clock) -> bool {
        let Handover { saves, metadata_waiter, .. } = &mut self.handover;
        let applied = metadata_waiter.take_if(|_| self.shard.is_metadata_applied());
        self.effects.extend(applied.map(|reply| reply.with(())));
        let written = saves.extract_if(.., |(_, writes)| {
            let writes = *writes.get_or_insert_with(|| self.storage.checkpoint_writes());
            self.storage.has_written(writes) && self.shard.has_saved_log_starts()
        });
        self.effects.extend(written.map(|(reply, _)| reply.with(true)));
        self.continue_departure(now) || !self.effects.is_empty()
    }

    #[cold]
    fn sample_load(&mut self, now: Nanos) {
        let busy = self.env.busy_times();
        let (since, before) = std::mem::replace(&mut self.handover.sample, (now, busy));
        let [own, helper] = [0, 1].map(|thread| busy[thread].0.saturating_sub(before[thread].0));
        let (shard, load) =
            (self.client.shard(), own.max(helper) as f64 / (now.0 - since.0) as f64);
        self.client.signals().loads.set(shard, since..now, load);
        let is_first = self.client.log_dirs().first_shard_beside(shard) == shard;
        let may_move = self.client.signals().loads.is_followed();
        if may_move && self.shard.has_partitions() && is_worth_a_look(load, is_first) {
            drop(self.client.call(CONTROLLER_SHARD, ReportLoad));
        }
    }

    /// Lets the calls that wait for a move get their refusal, because the shard has closed.
    pub(super) fn end_handover(&mut self, now: Clock) {
        self.handover.arriving.clear();
        self.continue_departure(now);
        self.release_calls(now);
    }
}
