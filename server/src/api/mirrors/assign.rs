//! Tells each shard which partitions to fetch from which brokers of the source.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use millrace_base::inject_fault;
use millrace_formats::types::{Nanos, ShardId};
use millrace_metadata::mirrors::{Mark, Mirror, producer_id_mask, tombstone_ms};

use super::led;
use super::state::{Runner, is_raised_within, sleep};
use crate::api::{Broker, tell_shard};
use crate::mirror::plan::{Assignment, Assignments, Plan};
use crate::mirror::settings::MirrorSettings;

/// Changes of the metadata within this time are applied together.
const INTERVAL_MS: u64 = 50;
/// Fetchers follow their partitions to other shards at most this often, because that ends their connections and discards the responses
/// on their way. Meanwhile, the earlier shards forward their calls.
const FOLLOW_INTERVAL_MS: u64 = 5_000;
/// The responses of all mirrors take this part of `millrace.memory.bytes`, in addition to it.
const MEMORY_DIVISOR: u64 = 8;
const RESPONSE_BYTES_MIN: u64 = 16 << 10;
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

pub(super) async fn run(broker: &Rc<Broker>, runner: &Runner, settings: &Arc<MirrorSettings>) {
    let (env, mut sent, mut may_follow) = (broker.client.env(), (BTreeMap::new(), 0), Nanos(0));
    let has_moved =
        || runner.shards.borrow().iter().any(|(id, it)| broker.client.owner(*id) != *it);
    loop {
        if has_moved() {
            is_raised_within(env, &runner.reassign, may_follow.ms_since(env.now()) + 1).await;
        } else {
            runner.reassign.wait().await;
        }
        // Calls are not forwarded to another log directory.
        let dirs = broker.client.log_dirs();
        runner.shards.borrow_mut().retain(|id, shard| {
            dirs.first_shard_beside(*shard) == dirs.first_shard_beside(broker.client.owner(*id))
        });
        if env.now() >= may_follow && has_moved() {
            runner.shards.take();
            may_follow = env.now().plus_ms(FOLLOW_INTERVAL_MS);
        }
        let wanted = assignments(broker, runner, settings);
        let response_bytes =
            response_bytes(broker, settings, wanted.values().map(BTreeMap::len).sum());
        for shard in BTreeSet::from_iter(wanted.keys().chain(sent.0.keys())) {
            if (wanted.get(shard), response_bytes) == (sent.0.get(shard), sent.1) {
                continue;
            }
            let assignments = wanted.get(shard).cloned().unwrap_or_default();
            let (name, source_id) = (runner.name.clone(), runner.source_id.clone());
            let plan =
                Plan { settings: Arc::clone(settings), source_id, response_bytes, assignments };
            tell_shard(broker, *shard, move |broker| {
                let notify = notifier(Rc::clone(broker), name.clone());
                broker.mirrors.fetchers.apply(&broker.client, name, plan, &notify);
            });
        }
        sent = (wanted, response_bytes);
        sleep(env, INTERVAL_MS).await;
    }
}

fn notifier(broker: Rc<Broker>, mirror: String) -> Rc<dyn Fn()> {
    Rc::new(move || {
        let mirror = mirror.clone();
        tell_shard(&broker, 0, move |broker| {
            if let Some(runner) = broker.mirrors.runner(&mirror) {
                runner.inspect.raise();
                runner.find_leaders.raise();
            }
        });
    })
}

/// A power of two, because a new value replaces all fetchers. With a throttle, all of them together ask for a second of records.
fn response_bytes(broker: &Broker, settings: &MirrorSettings, fetchers: usize) -> i32 {
    let mirrors = Mirror::all(&broker.image().configs).count().max(1) as u64;
    let memory = broker.config.millrace.memory_bytes / MEMORY_DIVISOR / mirrors;
    let share = memory.min(settings.bytes_per_second.unwrap_or(u64::MAX)) / fetchers.max(1) as u64;
    1 << share.clamp(RESPONSE_BYTES_MIN, RESPONSE_BYTES_MAX).ilog2()
}

fn assignments(
    broker: &Broker,
    runner: &Runner,
    settings: &MirrorSettings,
) -> BTreeMap<ShardId, Assignments> {
    let (image, view) = (broker.image(), runner.view.borrow());
    let producer_mask = match inject_fault!(KeepSourceProducerIds) {
        true => 0,
        false => producer_id_mask(&runner.source_id, &broker.cluster_id),
    };
    let mut wanted = BTreeMap::<ShardId, Assignments>::new();
    let led = led::partitions(broker, &image, &runner.name);
    // The moves of partitions without a fetcher would otherwise change the fetchers of the others.
    runner.shards.replace(led.iter().map(|it| (it.id, runner.shard_of(broker, it.id))).collect());
    let shards = BTreeSet::from_iter(runner.shards.borrow().values().copied()).len().max(1) as u64;
    let connections = settings.fetchers.div_ceil(shards);
    for partitions in led.chunk_by(|a, b| a.id.topic_id == b.id.topic_id) {
        let link = partitions[0].link;
        if !view.topics.contains_key(link.name) {
            runner.find_leaders.raise();
        }
        if view.break_of(link.name, link.source_id()).is_some() {
            continue;
        }
        let tombstone_ms = image.configs.get_topic(link.name).and_then(|it| tombstone_ms(it));
        for partition in partitions.iter().filter(|it| link.is_copying(it.id.partition)) {
            let (id, index) = (partition.id, partition.id.partition);
            let Some((address, source_epoch)) = view.leader(link.name, index) else {
                runner.find_leaders.raise();
                continue;
            };
            let task = Assignment {
                topic: link.name.into(),
                leader_epoch: partition.leader_epoch,
                source_id: link.source_id(),
                source_epoch,
                producer_mask,
                skips_until: link.skips_until(index),
                began_ms: link.mark(Mark::Began, index).unwrap_or(link.since_ms()),
                tombstone_ms,
                cleaned_ms: link.cleaned_ms(),
            };
            // A shard has about every nth partition of a topic.
            let turn = u64::from(index.unsigned_abs()) / shards;
            let fetcher = (
                address.host.clone(),
                address.port,
                turn.wrapping_add(id.topic_id.0 as u64) % connections,
            );
            wanted
                .entry(runner.shard_of(broker, id))
                .or_default()
                .entry(fetcher)
                .or_default()
                .insert(id, task);
        }
    }
    wanted
}
