//! Makes a broker use as many shards as its load needs (`docs/internals/decisions/0050-elastic-shards.md`). It runs on shard 0, and moves
//! one group of partitions at a time.

pub(crate) mod policy;
mod selection;

use std::collections::BTreeMap;

use millrace_base::limits::{LOAD_SAMPLE_MS, PACKED_REPLICAS_MAX};
use millrace_formats::types::{Nanos, Offset, ShardId, TopicPartition};
use millrace_metadata::owners::LastMove;
use millrace_metadata::shard_assignments::{active_shards, shards_for};
use policy::{Bounds, Plan, Policy};
use selection::{Costed, exchange, in_groups, select};

use crate::rpc::{CONTROLLER_SHARD, ShardClient};
use crate::shard::handover::call::{
    AwaitLoad, CountReplicas, Depart, Departed, ForgetOffsets, HoldMetadata, MeasureWork,
    MeasuredWork, PrepareDeparture, SaveOffsets,
};
use crate::shard::stats::{MoveReason, ShardMove};

/// After a pause that has moved nothing, a shard gives no partitions away for so many times as long.
const FAILURE_REST_FACTOR: u64 = 20;
/// A saturated shard delays all its partitions anyway, so it tries again sooner.
const SATURATED_REST_FACTOR: u64 = 3;
/// For so long, other partitions leave a busy shard instead of those that have not come to rest.
const AVOIDED_MS: u64 = 30_000;
/// How long a move waits for inventories, which would count its partitions twice or miss them.
const INVENTORY_WAIT_MS: u64 = 1_000;

/// Which shards have partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActiveShards {
    /// As few as the load needs, and at most this many, which is the number of cores.
    ByLoad(usize),
    /// This many, or all if there are fewer. No partition moves.
    Fixed(ShardId),
    /// This many, or all if there are fewer. Random partitions move between them.
    Shuffled {
        /// How many.
        count: ShardId,
        /// Between two moves.
        interval_ms: u64,
    },
}

struct Balancer {
    client: ShardClient,
    /// The shards of each log directory.
    log_dirs: Vec<Vec<ShardId>>,
    moves: u64,
    resting_until: BTreeMap<ShardId, Nanos>,
    avoided_until: BTreeMap<TopicPartition, Nanos>,
    /// The replicas on each shard, and the state of the metadata in which they were counted.
    counted: (Vec<usize>, Option<(Offset, LastMove)>),
}

/// Returns when the broker stops, or at once if no partition can ever move.
pub(crate) async fn run(client: ShardClient, active: ActiveShards) {
    let count = client.log_dir_count();
    let shards = match active {
        ActiveShards::Shuffled { count, .. } => count.min(client.shards()),
        ActiveShards::ByLoad(_) | ActiveShards::Fixed(_) => client.shards(),
    };
    let of_dir = |dir| Vec::from_iter((0..shards).skip(dir).step_by(count));
    let log_dirs = Vec::from_iter((0..count).map(of_dir).filter(|shards| shards.len() > 1));
    let usable = match active {
        ActiveShards::ByLoad(cores) => ShardId::try_from(cores).unwrap_or(ShardId::MAX),
        ActiveShards::Fixed(count) => count,
        ActiveShards::Shuffled { .. } => 0,
    };
    client.signals().loads.set_usable_shards(usable.min(client.shards()));
    let (resting_until, avoided_until, counted) = Default::default();
    let mut balancer =
        Balancer { client, log_dirs, moves: 0, resting_until, avoided_until, counted };
    match active {
        _ if balancer.log_dirs.is_empty() => {}
        ActiveShards::ByLoad(cores) => balancer.follow_load(cores).await,
        ActiveShards::Fixed(_) => {}
        ActiveShards::Shuffled { interval_ms, .. } => balancer.shuffle(interval_ms).await,
    }
}

impl Balancer {
    async fn follow_load(&mut self, cores: usize) {
        let (client, log_dirs) = (self.client.clone(), self.log_dirs.clone());
        let mut policies = Vec::from_iter(log_dirs.iter().map(|shards| Policy::new(shards.len())));
        client.signals().loads.follow();
        while !client.is_stopping() {
            let mut is_settled = true;
            for (shards, policy) in log_dirs.iter().zip(&mut policies) {
                let (all, now) = (self.count_replicas().await, client.env().now());
                let replicas = Vec::from_iter(shards.iter().map(|it| all[usize::from(*it)]));
                let loads =
                    Vec::from_iter(shards.iter().map(|it| client.signals().loads.get(*it, now)));
                let fewest = shards_for(&replicas, 0);
                let most = cores.min(shards.len());
                let bounds = Bounds { active: active_shards(&replicas), fewest, most };
                for plan in policy.observe(now, &loads, bounds) {
                    match plan {
                        Plan::Shift { from, to, share, reason } => {
                            if !self.shift((shards[from], shards[to]), share, reason).await
                                && reason == MoveReason::Saturated
                            {
                                self.wake_next(shards[from], &shards[..most]).await;
                            }
                        }
                        Plan::Pack(kept) => self.pack(shards, kept, &loads, &replicas).await,
                    }
                }
                is_settled &= policy.is_settled(bounds);
            }
            if is_settled {
                client.call(CONTROLLER_SHARD, AwaitLoad).await;
            } else {
                client.env().sleep_until(client.env().now().plus_ms(LOAD_SAMPLE_MS)).await;
            }
        }
    }

    async fn measure(&mut self, shard: ShardId) -> MeasuredWork {
        let mut measured = self.client.call(shard, MeasureWork).await;
        let now = self.client.env().now();
        self.avoided_until.retain(|_, until| now < *until);
        measured.movable.retain(|(id, _)| !self.avoided_until.contains_key(id));
        measured
    }

    /// Moves this share of the work of a shard. Returns false if no partitions have a suitable size.
    async fn shift(
        &mut self,
        (from, to): (ShardId, ShardId),
        share: f64,
        reason: MoveReason,
    ) -> bool {
        let measured = self.measure(from).await;
        let chosen = select(&measured, share);
        if !chosen.is_empty() {
            self.move_all((from, to), &chosen, reason).await;
            return true;
        }
        let Some((large, small)) = exchange(&measured, share, &self.measure(to).await) else {
            return false;
        };
        if self.move_all((from, to), &[large], reason).await {
            self.move_all((to, from), &small, reason).await;
        }
        true
    }

    /// Gives half the work of a saturated shard to the first of `shards` without partitions.
    async fn wake_next(&mut self, from: ShardId, shards: &[ShardId]) {
        let replicas = self.count_replicas().await;
        if let Some(to) = shards.iter().find(|it| replicas[usize::from(**it)] == 0) {
            let chosen = select(&self.measure(from).await, 0.5);
            self.move_all((from, *to), &chosen, MoveReason::Saturated).await;
        }
    }

    /// Empties all `shards` of a log directory but the first ones. Each of these is filled by its load and by its number of replicas.
    async fn pack(&mut self, shards: &[ShardId], kept: usize, loads: &[f64], replicas: &[usize]) {
        let fill = |load: f64, replicas: usize| load + replicas as f64 / PACKED_REPLICAS_MAX as f64;
        let mut fills = Vec::from_iter((0..kept).map(|at| fill(loads[at], replicas[at])));
        for from in (kept..shards.len()).rev().filter(|at| replicas[*at] > 0) {
            let measured = self.client.call(shards[from], MeasureWork).await;
            let mut by_target = vec![Vec::new(); kept];
            for group in in_groups(&measured.movable, false) {
                let work: u64 = group.iter().map(|(_, work)| work).sum();
                let to = (0..kept).min_by(|a, b| fills[*a].total_cmp(&fills[*b])).unwrap_or(0);
                fills[to] +=
                    fill(loads[from] * work as f64 / measured.total.max(1) as f64, group.len());
                by_target[to].extend_from_slice(group);
            }
            for (to, partitions) in shards.iter().zip(by_target) {
                self.move_all((shards[from], *to), &partitions, MoveReason::Packed).await;
            }
        }
    }

    async fn shuffle(&mut self, interval_ms: u64) {
        let client = self.client.clone();
        let below = |bound: usize| client.env().random() as usize % bound;
        while !client.is_stopping() {
            client.env().sleep_until(client.env().now().plus_ms(interval_ms)).await;
            let shards = &self.log_dirs[below(self.log_dirs.len())];
            let from = below(shards.len());
            let pair = (shards[from], shards[(from + 1 + below(shards.len() - 1)) % shards.len()]);
            let mut partitions = client.call(pair.0, MeasureWork).await.movable;
            partitions.retain(|_| below(2) == 0);
            self.move_all(pair, &partitions, MoveReason::Shuffled).await;
        }
    }

    /// A call has to wait for the queue of shard 0, which may be saturated.
    async fn count_replicas(&mut self) -> &[usize] {
        let state =
            self.client.with_image(|it| Some((it.provenance.offset, it.owners.last_move())));
        if self.counted.1 != state {
            self.counted = (self.client.call(CONTROLLER_SHARD, CountReplicas).await, state);
        }
        &self.counted.0
    }

    async fn move_group(&mut self, (from, to): (ShardId, ShardId), group: &[Costed]) -> Departed {
        let (client, env) = (&self.client, self.client.env());
        if !client.call(from, PrepareDeparture(group.iter().map(|(id, _)| *id).collect())).await {
            return Departed::default();
        }
        let (loads, deadline) = (&client.signals().loads, env.now().plus_ms(INVENTORY_WAIT_MS));
        while loads.set_moving(true) && env.now() < deadline {
            loads.set_moving(false);
            env.sleep_until(env.now().plus_ms(1)).await;
        }
        self.moves += 1;
        client.call(CONTROLLER_SHARD, HoldMetadata(true)).await;
        let departed = client.call(from, Depart(LastMove { number: self.moves, to })).await;
        loads.set_moving(false);
        drop(client.call(CONTROLLER_SHARD, HoldMetadata(false)));
        departed
    }

    /// Moves those of the partitions that come to rest. Returns whether any did.
    async fn move_all(
        &mut self,
        (from, to): (ShardId, ShardId),
        partitions: &[Costed],
        reason: MoveReason,
    ) -> bool {
        let (client, mut numbers) = (self.client.clone(), Vec::new());
        let load = client.signals().loads.get(from, client.env().now());
        let (mut moved, mut pause_ns) = (0, 0);
        let is_urgent = reason == MoveReason::Saturated;
        for group in in_groups(partitions, is_urgent) {
            if self.resting_until.get(&from).is_some_and(|until| client.env().now() < *until) {
                break;
            }
            let departed = self.move_group((from, to), group).await;
            if departed.pause_ns > 0 || departed.partitions > 0 {
                client.signals().loads.count_move(
                    from,
                    reason,
                    departed.partitions,
                    departed.pause_ns,
                );
                numbers.push(self.moves);
            }
            (moved, pause_ns) = (moved + departed.partitions, departed.pause_ns.max(pause_ns));
            if departed.partitions == 0 && reason != MoveReason::Shuffled {
                let now = client.env().now();
                let factor = if is_urgent { SATURATED_REST_FACTOR } else { FAILURE_REST_FACTOR };
                self.resting_until.insert(from, Nanos(now.0 + factor * departed.pause_ns));
                self.avoided_until
                    .extend(group.iter().map(|(id, _)| (*id, now.plus_ms(AVOIDED_MS))));
            }
        }
        if moved == 0 {
            return false;
        }
        let time_ms = client.env().wall_ms();
        client.remember_move(ShardMove {
            time_ms,
            from,
            to,
            partitions: moved,
            reason,
            load,
            pause_ns,
        });
        if reason != MoveReason::Shuffled {
            let (reason, load_percent) = (reason.name(), (100.0 * load) as u64);
            tracing::info!(
                from,
                to,
                partitions = moved,
                reason,
                load_percent,
                "moved partitions to another shard"
            );
        }
        self.client.env().spawn(async move {
            if client.call(to, SaveOffsets).await {
                client.call(from, ForgetOffsets(numbers)).await;
            }
        });
        true
    }
}
