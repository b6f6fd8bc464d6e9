//! Brings partitions to rest, and hands them to another shard. A partition that does not come to rest in time stays.

use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::limits::{HANDOVER_PAUSE_MS_MAX, HANDOVER_WAIT_MS};
use millrace_base::typed_call::TypedCall;
use millrace_formats::types::{Clock, Nanos, TopicPartition};
use millrace_io::join_all::join_all;
use millrace_metadata::owners::LastMove;

use super::Driver;
use crate::shard::call::{Call, ReplyTo};
use crate::shard::handover::MovingPartition;
use crate::shard::handover::call::{
    Arrive, Depart, Departed, EndArrival, PrepareDeparture, Reroute,
};
use crate::storage::handover::MovingDir;

/// The most that an iteration adds to the time of a stage. Those of a saturated shard are long, and its partitions need to move most.
const ITERATION_MS_MAX: u64 = 2;
/// But a stage never gets more than this many times as long, because the metadata waits too.
const SLOWDOWN_MAX: u64 = 10;
/// A pause does not begin during a larger write.
const PAUSE_BYTES_MAX: u64 = 64 * 1024;

/// The partitions that are about to leave a shard.
pub(super) struct Departure {
    dirs: BTreeMap<TopicPartition, Arc<Path>>,
    stage: Stage,
    /// When the preparation has begun, and then the pause.
    since: Nanos,
    /// Of the event loop, in this stage.
    iterations: u64,
    /// While it exists, a task wakes the shard regularly, because not all that it waits for causes an event.
    _ticker: Rc<()>,
}

enum Stage {
    /// The partitions are in use.
    Preparing(ReplyTo<PrepareDeparture>),
    Prepared,
    /// Only the calls that help earlier ones to complete are processed.
    Draining(ReplyTo<Depart>, LastMove),
    /// All calls wait, and the partitions wait only for the disk.
    Resting(ReplyTo<Depart>, LastMove),
}

impl Departure {
    /// Whether a call to a partition has to wait.
    pub fn holds(&self, id: TopicPartition, helps_to_drain: bool) -> bool {
        let holds_kind = match self.stage {
            Stage::Preparing(_) | Stage::Prepared => false,
            Stage::Draining(..) => !helps_to_drain,
            Stage::Resting(..) => true,
        };
        holds_kind && self.dirs.contains_key(&id)
    }
}

/// What the server has attached to a partition.
type Attached = Option<Box<dyn Any + Send>>;

/// Partitions between two shards.
pub(super) struct Arrival {
    route: Reroute,
    partitions: Vec<(MovingPartition, MovingDir, Attached)>,
}

impl Driver {
    pub(super) fn prepare_departure(
        &mut self,
        now: Clock,
        reply: ReplyTo<PrepareDeparture>,
        partitions: Vec<TopicPartition>,
    ) {
        let dir_of = |id| Some((id, Arc::clone(&self.shard.may_leave(id)?.dir)));
        let dirs: BTreeMap<_, _> = partitions.into_iter().filter_map(dir_of).collect();
        for (id, dir) in &dirs {
            self.shard.set_leaving(*id, true);
            self.storage.set_leaving(dir, true);
            self.shard.flush_to_leave(*id, &mut self.effects);
        }
        let (env, ticker) = (self.env.clone(), Rc::new(()));
        let is_needed = Rc::downgrade(&ticker);
        self.env.spawn(async move {
            while is_needed.strong_count() > 0 {
                env.notify();
                env.sleep_until(env.now().plus_ms(1)).await;
            }
        });
        let stage = Stage::Preparing(reply);
        self.handover.departure =
            Some(Departure { dirs, stage, since: now.monotonic, iterations: 0, _ticker: ticker });
    }

    pub(super) fn begin_departure(&mut self, now: Clock, reply: ReplyTo<Depart>, step: LastMove) {
        let Some(departure) = &mut self.handover.departure else {
            return self.effects.push(reply.with(Departed::default()));
        };
        (departure.stage, departure.since) = (Stage::Draining(reply, step), now.monotonic);
        departure.iterations = 0;
        if let Some(state) = self.client.attached_state() {
            departure.dirs.keys().for_each(|id| state.hold(*id, true));
        }
    }

    /// Takes the next step. The effects of the shard must have been executed. Returns whether it has changed anything.
    pub(super) fn continue_departure(&mut self, now: Clock) -> bool {
        let Some(mut departure) = self.handover.departure.take() else { return false };
        departure.iterations += 1;
        let real_ms = now.monotonic.ms_since(departure.since);
        let waited_ms =
            (ITERATION_MS_MAX * departure.iterations).clamp(real_ms / SLOWDOWN_MAX, real_ms);
        let count = departure.dirs.len();
        let state = self.client.attached_state();
        let awaits_others = |own: &Self, id| {
            own.shard.awaits_followers(id) || state.as_ref().is_some_and(|it| !it.is_at_rest(id))
        };
        let is_late = waited_ms >= HANDOVER_WAIT_MS;
        let stage = std::mem::replace(&mut departure.stage, Stage::Prepared);
        let is_resting = matches!(stage, Stage::Resting(..));
        self.keep_where(&mut departure, |own, id, dir| match stage {
            _ if own.shard.may_leave(id).is_none() => true,
            Stage::Preparing(_) => is_late && own.storage.has_slow_jobs(dir),
            Stage::Prepared => false,
            Stage::Draining(..) => is_late && awaits_others(own, id),
            Stage::Resting(..) => {
                awaits_others(own, id)
                    || (waited_ms >= HANDOVER_PAUSE_MS_MAX && !own.is_at_rest(id, dir))
            }
        });
        let ids = Vec::from_iter(departure.dirs.keys().copied());
        if matches!(stage, Stage::Draining(..) | Stage::Resting(..)) {
            ids.iter().for_each(|id| self.shard.flush_to_leave(*id, &mut self.effects));
        }
        let is_prepared =
            |(id, dir)| !self.storage.has_slow_jobs(dir) && !self.has_much_to_write(id);
        let mut dirs = departure.dirs.iter().map(|(id, dir)| (*id, dir));
        departure.stage = match stage {
            Stage::Preparing(reply) if is_late || dirs.clone().all(is_prepared) => {
                self.effects.push(reply.with(!ids.is_empty()));
                Stage::Prepared
            }
            Stage::Draining(reply, step) if !ids.iter().any(|id| awaits_others(self, *id)) => {
                departure.iterations = 0;
                Stage::Resting(reply, step)
            }
            Stage::Resting(reply, step)
                if (ids.is_empty() || !self.client.has_job_results())
                    && dirs.all(|(id, dir)| self.is_at_rest(id, dir)) =>
            {
                self.hand_over(now, departure, reply, step);
                self.release_calls(now);
                return true;
            }
            stage => stage,
        };
        let has_changed =
            ids.len() < count || matches!(departure.stage, Stage::Resting(..)) != is_resting;
        if !(ids.is_empty() && matches!(departure.stage, Stage::Prepared)) {
            self.handover.departure = Some(departure);
        }
        if ids.len() < count {
            self.release_calls(now);
        }
        has_changed
    }

    fn has_much_to_write(&self, id: TopicPartition) -> bool {
        self.shard
            .may_leave(id)
            .is_some_and(|log| !log.can_write() && log.unwritten_bytes() > PAUSE_BYTES_MAX)
    }

    fn is_at_rest(&self, id: TopicPartition, dir: &Arc<Path>) -> bool {
        self.shard.is_at_rest(id) && self.storage.is_at_rest(dir)
    }

    /// Lets the partitions that match stay on this shard.
    fn keep_where(
        &mut self,
        departure: &mut Departure,
        must_stay: impl Fn(&Self, TopicPartition, &Arc<Path>) -> bool,
    ) {
        let staying = departure.dirs.extract_if(.., |id, dir| must_stay(self, *id, dir));
        for (id, dir) in Vec::from_iter(staying) {
            self.shard.set_leaving(id, false);
            self.storage.set_leaving(&dir, false);
            if let Some(state) = self.client.attached_state() {
                state.hold(id, false);
            }
        }
    }

    fn hand_over(
        &mut self,
        now: Clock,
        mut departure: Departure,
        reply: ReplyTo<Depart>,
        step: LastMove,
    ) {
        let (client, since) = (self.client.clone(), departure.since);
        // In this order, because the other shard looks at the flag after it has noticed the shutdown.
        client.signals().loads.set_expects_partitions(step.to, true);
        if departure.dirs.is_empty() || client.is_stopping() {
            client.signals().loads.set_expects_partitions(step.to, false);
            self.keep_where(&mut departure, |_, _, _| true);
            let pause_ns = now.monotonic.0.saturating_sub(since.0);
            return self.effects.push(reply.with(Departed { partitions: 0, pause_ns }));
        }
        let route = Reroute { partitions: departure.dirs.keys().copied().collect(), step };
        self.reroute(&route);
        let state = client.attached_state();
        let take = |(id, dir): (TopicPartition, Arc<Path>)| {
            let partition = self.shard.take_partition(now, (id, step.number), &mut self.effects);
            (partition, self.storage.take_dir(&dir), state.as_ref().map(|it| it.take(id)))
        };
        let arrival = Arrival {
            route: route.clone(),
            partitions: departure.dirs.into_iter().map(take).collect(),
        };
        // Once the new shard has appended, no reader may rely on a view of this one.
        self.publish();
        let arrived = client.call(step.to, Arrive(Box::new(arrival)));
        let rerouted = client.call(client.shard(), route.clone());
        self.env.spawn(async move {
            rerouted.await;
            drop(client.call(step.to, EndArrival(client.shard())));
            arrived.await;
            client.call(step.to, EndArrival(step.to)).await;
            let pause_ns = client.env().now().0.saturating_sub(since.0);
            // Only now, because most of them sleep, and would take the cores of the two. Until then, their calls are forwarded.
            let others = (0..client.shards()).filter(|it| ![client.shard(), step.to].contains(it));
            let reroute = async |shard| {
                client.call(shard, route.clone()).await;
                client.call(step.to, EndArrival(shard)).await;
            };
            join_all(others.map(reroute)).await;
            let departed = Departed { partitions: route.partitions.len(), pause_ns };
            client.reply(reply.caller, <Depart as TypedCall<Call>>::wrap_reply(departed));
            client.env().notify();
        });
    }

    pub(super) fn adopt(&mut self, now: Clock, Arrival { route, partitions }: Arrival) {
        self.reroute(&route);
        self.handover.arriving.extend(route.partitions.iter().copied());
        self.handover.awaited.extend(0..self.client.shards());
        for (partition, dir, attached) in partitions {
            let client = self.client.clone();
            self.storage.adopt_dir(&partition.log.dir, dir, move |event| client.push(event));
            self.shard.adopt_partition(now, partition);
            if let Some((state, attached)) = self.client.attached_state().zip(attached) {
                state.adopt(attached);
            }
        }
        self.client.signals().loads.set_expects_partitions(self.client.shard(), false);
    }
}
