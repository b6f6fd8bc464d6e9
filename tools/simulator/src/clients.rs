//! The clients of a shard. After every start they compare the broker's state with the model, and
//! then begin to work.

use std::rc::Rc;

use millrace_engine::boot::BrokerIdentity;

use super::context::{DiskFault, Phase, SimClient, SimContext, sleep};
use super::shrink::Feature;
use super::transactions::{TransactionalProducer, deliver_markers};
use super::{admin, compaction, groups, moves, produce, read};

const PRODUCERS: usize = 4;
const GROUPS: usize = 4;
/// Further shards have no clients, so that the load does not grow with their number.
const CLIENT_SHARDS_MAX: u16 = 6;

/// Takes the place of the server on one shard.
pub async fn run_shard_clients(
    context: Rc<SimContext>,
    client: SimClient,
    identity: BrokerIdentity,
) {
    let has_transactions = context.has_transactions();
    if has_transactions {
        client.env().spawn(deliver_markers(client.clone()));
    }
    if client.shard() == context.lead_shard.get() {
        let known = context
            .model
            .borrow_mut()
            .cluster_id
            .get_or_insert(identity.cluster_id.clone())
            .clone();
        if known != identity.cluster_id {
            context.fail(format!("the cluster id changed from {known} to {}", identity.cluster_id));
        }
        context.phase.set(Phase::Verifying);
        moves::watch_unfinished(&context, &client);
        verify_recovered_state(&context, &client).await;
        admin::create_offsets_topic(&context, &client).await;
        if context.workload.has(Feature::Compaction) {
            compaction::create_topic(&context, &client).await;
        }
        if context.model.borrow().live_partitions().is_empty() {
            admin::create_topic(&context, &client).await;
        }
        while context.model.borrow().idempotent_producers.producers.len() < PRODUCERS {
            let Some(id) = admin::allocate_producer_id(&context, &client).await else { break };
            context.model.borrow_mut().idempotent_producers.add(id);
        }
        if has_transactions
            && let Some(producer) = TransactionalProducer::start(&context, &client).await
        {
            client.env().spawn(producer.run());
        }
        // A broker that flushes has shown these records to consumers.
        if context.fsync.get() && context.disk_fault.get() == DiskFault::None {
            context.model.borrow_mut().record_flush();
        }
        context.phase.set(Phase::Working);
        if context.workload.has(Feature::Administration) {
            client.env().spawn(admin::run_admin_client(Rc::clone(&context), client.clone()));
            if context.rng.chance_percent(50) {
                client.env().spawn(admin::run_retention(Rc::clone(&context), client.clone()));
            }
        }
        if context.workload.has(Feature::Compaction) {
            client.env().spawn(compaction::run_client(Rc::clone(&context), client.clone()));
        }
    }
    if client.shard() >= CLIENT_SHARDS_MAX {
        return;
    }
    while context.phase.get() < Phase::Working {
        sleep(&client, 100_000).await;
    }
    start_clients(&context, &client);
}

fn start_clients(context: &Rc<SimContext>, client: &SimClient) {
    let (env, shards) = (client.env(), usize::from(client.shards().min(CLIENT_SHARDS_MAX)));
    let is_mine = |index: &usize| index % shards == usize::from(client.shard());
    let producers = context.model.borrow().idempotent_producers.producers.len();
    let has = |part| context.workload.has(part);
    for producer in (0..producers).filter(is_mine).filter(|_| has(Feature::Idempotence)) {
        env.spawn(produce::run_idempotent_producer(Rc::clone(context), client.clone(), producer));
    }
    for group in (0..GROUPS).filter(is_mine).filter(|_| has(Feature::Groups)) {
        env.spawn(groups::run_consumer_group(
            Rc::clone(context),
            client.clone(),
            format!("g{group}"),
        ));
    }
    if has(Feature::Appends) {
        env.spawn(produce::run_plain_producer(Rc::clone(context), client.clone()));
    }
    if has(Feature::Reads) {
        env.spawn(read::run_consumer(Rc::clone(context), client.clone()));
    }
}

async fn verify_recovered_state(context: &Rc<SimContext>, client: &SimClient) {
    context.trace(|| "verifying".to_owned());
    admin::verify_topics(context, &client.image());
    let keys = context.model.borrow().live_partitions();
    for key in keys {
        read::verify_partition(context, client, key).await;
    }
    compaction::verify(context, client).await;
    let producers = context.model.borrow().idempotent_producers.producers.len();
    for producer in 0..producers {
        let settled = context.model.borrow().idempotent_producers.fully_acked_partitions(producer);
        for (key, id) in settled {
            produce::check_duplicate_is_detected(context, client, key, id).await;
        }
    }
    let commits = context.model.borrow().committed_offsets.keys();
    for (group, key) in commits {
        groups::check_committed_offset(context, client, &group, key, true).await;
    }
}
