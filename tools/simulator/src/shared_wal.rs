//! Disturbs the shards that share a write-ahead log: they stall, their messages cross, the log fills up, and its host refuses records.

use millrace_base::limits::FULL_DISK_RETRY_MS;
use millrace_formats::types::ShardId;
use millrace_io::sim::{Fault, FaultRule, OpKind, Sim};

use super::broker::deadline_after;
use super::context::{DiskFault, SimContext};
use super::incarnation::run_steps;
use super::rng::Rng;

/// Maximum number of steps between two disturbances.
const ROUND_STEPS_MAX: u64 = 512;
/// About the longest stall of a shard, a message or an entry, in nanoseconds. That is the time of many commits.
const STALL_NS_MAX: u64 = 16_000_000;
/// After an entry found the disk full, a host refuses everything for less than this time.
const SUSPENDED_NS: u64 = (FULL_DISK_RETRY_MS + 100) * 1_000_000;
/// A part of the paths of segment files.
const SEGMENTS: &str = ".log";

/// Lets clients work for about this many steps. Returns whether the disturbances have ended, so that every call has to get its reply.
pub fn disturb(sim: &Sim, context: &SimContext, shards: ShardId, mut steps: u64) -> bool {
    let rng = &context.rng;
    let host = shard_below(rng, context.log_dir_count.get() as u64);
    while steps > 0 && context.failure().is_none() {
        let nanos = rng.log_uniform(STALL_NS_MAX);
        match rng.below(7) {
            0..2 => stall_any_shard(sim, context, shards),
            2..5 => sim.delay_messages(shard_below(rng, shards.into()), nanos),
            5 => sim.add_fault(next_entry(host, Fault::Stall(nanos))),
            // The partition that is hit keeps files of the log in use.
            _ => {
                let stall = Fault::Stall(16 * nanos);
                sim.add_fault(FaultRule::Next(OpKind::Write, SEGMENTS.to_owned(), stall));
            }
        }
        let round = rng.log_uniform(ROUND_STEPS_MAX);
        run_steps(sim, context, round);
        steps = steps.saturating_sub(round);
    }
    // A real host that sees that a guest has stopped also sees its last messages, so no delay may last until the shutdown.
    (0..shards).for_each(|shard| sim.delay_messages(shard, 0));
    sim.clear_faults();
    if rng.chance_percent(70) {
        fail_entry(sim, context, host);
        if rng.chance_percent(60) {
            return false;
        }
    }
    // Ends all stalls. Waiting for that would take the clients many steps.
    sim.suspend_until(deadline_after(sim, 2 * SUSPENDED_NS));
    true
}

/// Lets one of the shards stand still for a moment.
pub fn stall_any_shard(sim: &Sim, context: &SimContext, shards: ShardId) {
    let rng = &context.rng;
    sim.stall_shard(shard_below(rng, shards.into()), rng.log_uniform(STALL_NS_MAX));
}

fn shard_below(rng: &Rng, bound: u64) -> ShardId {
    ShardId::try_from(rng.below(bound)).unwrap_or_default()
}

/// Lets an entry find the disk full. The parts that were sent after it arrive when the host takes parts again, but before the refused
/// records are in their segments.
fn fail_entry(sim: &Sim, context: &SimContext, host: ShardId) {
    context.trace(|| format!("the next entry of shard {host} finds the disk full"));
    context.disk_fault.set(DiskFault::FullDisk);
    let triggered = sim.triggered_faults().len();
    sim.add_fault(next_entry(host, Fault::NoSpace));
    for _ in 0..ROUND_STEPS_MAX {
        if sim.triggered_faults().len() > triggered || context.run_steps(sim, 1) == 0 {
            break;
        }
    }
    sim.delay_messages(host, SUSPENDED_NS);
    sim.add_fault(FaultRule::Every(SEGMENTS.to_owned(), Fault::Stall(2 * SUSPENDED_NS)));
    run_steps(sim, context, ROUND_STEPS_MAX);
    sim.suspend_until(deadline_after(sim, SUSPENDED_NS));
    run_steps(sim, context, 2 * ROUND_STEPS_MAX);
    sim.clear_faults();
}

fn next_entry(host: ShardId, fault: Fault) -> FaultRule {
    FaultRule::Next(OpKind::Write, wal_file_prefix(host), fault)
}

/// How the names of the WAL files of a shard begin.
pub fn wal_file_prefix(shard: ShardId) -> String {
    format!("millrace-wal-{shard}-")
}
