//! The connected producers, consumers and group members of one thread.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::partition::partition_for_key;

use super::accumulator::{AccumulatorConfig, RecordAccumulator};
use super::connection::Connection;
use super::consumer::Consumer;
use super::consumer_plan::ConsumerPlan;
use super::group_member::GroupMember;
use super::producer::{IdempotenceState, Producer, ProducerConfig};
use super::run_error::RunError;
use super::setup::{REQUEST_TIMEOUT, Target, retry};
use super::transaction::Transactions;
use crate::batch::batch_cache::{BatchCache, BatchCursor};
use crate::batch::key::{self, Key, KeyDistribution};
use crate::batch::payload::Prng;
use crate::batch::record_spec::RecordSpec;
use crate::clock::Clock;
use crate::sys::Poll;
use crate::wire::{self, produce};
use crate::workload::{TransactionSpec, Workload};

/// Length of the precomputed sequence of keys, which repeats.
const KEY_SAMPLES: usize = 1 << 16;
/// Reconnecting blocks the event loop, so it must not take long.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// A broker that has just started needs longer for a handshake.
const SECURED_RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The epoll token of a client is its index: producers first, then consumers, then group members.
#[derive(Default)]
pub struct ClientPool {
    pub producers: Vec<Producer>,
    pub consumers: Vec<Consumer>,
    /// With consumer groups, each member and the indexes of its consumers, one for each broker. Otherwise empty.
    pub members: Vec<(GroupMember, Range<usize>)>,
    /// Broker address of each producer and consumer.
    pub addresses: Vec<String>,
    /// Whether consumers can compute latencies from stamps in the records.
    pub has_stamps: bool,
}

pub struct ClientFactory {
    pub workload: Workload,
    pub target: Target,
    pub clock: Clock,
    /// Part of the stamp in each batch.
    pub run_id: u32,
}

/// What the producers of one broker send. They share it.
struct ProducerPayload {
    partitions: Rc<[i32]>,
    /// One per partition.
    batch_caches: Vec<Rc<BatchCache>>,
    /// With keys, the partition index of each record in turn; the sequence repeats.
    key_partitions: Rc<[u32]>,
    has_stamps: bool,
}

fn connect(poll: &Poll, address: &str, token: usize) -> Result<Connection, RunError> {
    let client = BlockingClient::connect(address, &wire::settings(REQUEST_TIMEOUT))?;
    let what = "cannot register a connection with epoll";
    Connection::new(client, token as u64, poll).map_err(|source| RunError::Io { what, source })
}

/// Replaces a broken connection if the broker accepts one now.
pub fn reconnect(poll: &Poll, address: &str, token: usize) -> io::Result<Connection> {
    let timeout = if wire::is_secured() { SECURED_RECONNECT_TIMEOUT } else { RECONNECT_TIMEOUT };
    let client =
        BlockingClient::connect(address, &wire::settings(timeout)).map_err(io::Error::other)?;
    Connection::new(client, token as u64, poll)
}

impl ClientFactory {
    fn producer_payload(&self, partitions: &[i32]) -> ProducerPayload {
        let workload = &self.workload;
        // A transaction writes to all partitions, however large batches may be.
        let share = |spec: TransactionSpec| (spec.records as usize).div_ceil(partitions.len());
        let share = workload.transactions.map_or(usize::MAX, share);
        let spec = RecordSpec {
            sizes: workload.sizes.clone(),
            payload: workload.payload,
            batch_bytes: workload.batch_bytes,
            batch_records: workload.batch_records.min(share),
            compression: workload.compression,
            seed: workload.seed,
        };
        if workload.keys == KeyDistribution::None {
            return ProducerPayload {
                partitions: partitions.into(),
                batch_caches: vec![BatchCache::new(&spec); partitions.len()],
                key_partitions: Rc::from([]),
                has_stamps: spec.has_stamps(),
            };
        }
        let (key_partitions, keys) = self.sample_keys(partitions);
        ProducerPayload {
            partitions: partitions.into(),
            batch_caches: BatchCache::keyed(&spec, keys),
            key_partitions,
            has_stamps: false,
        }
    }

    /// Samples keys that belong to `partitions`. Returns the partition index of each, and the keys by partition index.
    fn sample_keys(&self, partitions: &[i32]) -> (Rc<[u32]>, Vec<Vec<Key>>) {
        let mut prng = Prng::new(self.workload.seed ^ 0x6b65_7973);
        let indexes: BTreeMap<i32, u32> =
            partitions.iter().enumerate().map(|(at, partition)| (*partition, at as u32)).collect();
        let partition_count = self.target.partitions();
        let mut key_partitions = Vec::with_capacity(KEY_SAMPLES);
        let mut keys = vec![Vec::new(); partitions.len()];
        for _ in 0..KEY_SAMPLES * partitions.len().max(1) {
            let key = key::key_bytes(self.workload.keys.sample(&mut prng));
            let partition = partition_for_key(&key, partition_count);
            let Some(index) = indexes.get(&partition) else { continue };
            key_partitions.push(*index);
            keys[*index as usize].push(key);
            if key_partitions.len() == KEY_SAMPLES {
                break;
            }
        }
        if key_partitions.is_empty() {
            // No sampled key belongs to these partitions; the producers still need one.
            key_partitions.push(0);
            keys[0].push(key::key_bytes(self.workload.keys.sample(&mut prng)));
        }
        (key_partitions.into(), keys)
    }

    pub fn connect_producers(
        &self,
        pool: &mut ClientPool,
        poll: &Poll,
        indexes: Vec<usize>,
    ) -> Result<(), RunError> {
        let workload = &self.workload;
        let codec = produce::ProduceCodec {
            version: workload.produce_version(self.target.produce_version),
            acks: workload.acks,
            timeout_ms: (workload.timeout_ns / 1_000_000) as i32,
            topic: workload.topic.clone(),
        };
        let config = ProducerConfig {
            clock: self.clock,
            codec: Rc::new(codec),
            run_id: self.run_id,
            in_flight_max: workload.in_flight,
            retry: workload.reconnect,
        };
        let mut admin_client = self.target.connect()?;
        let mut payloads: BTreeMap<&str, ProducerPayload> = BTreeMap::new();
        let brokers = self.target.partitions_by_leader.len();
        for index in indexes {
            let (address, partitions) = assigned_broker(&self.target, index)?;
            let payload =
                payloads.entry(address).or_insert_with(|| self.producer_payload(partitions));
            pool.has_stamps = payload.has_stamps;
            let partitions = match workload.client_partitions {
                Some(_) => workload.client_share(partitions, index / brokers).into(),
                None => Rc::clone(&payload.partitions),
            };
            let partition_count = partitions.len();
            // Without keys, all partitions have the same cache.
            let batch_caches = &payload.batch_caches[..partition_count];
            let mut prng = Prng::new(workload.seed ^ index as u64);
            let cursor = |cache| BatchCursor::new(cache, Prng::new(prng.next_u64()));
            let accumulator_config = AccumulatorConfig {
                batch_cursors: batch_caches.iter().map(cursor).collect(),
                batches_max: workload.request_partitions.clamp(1, partition_count),
                linger_ns: workload.linger_ns,
            };
            let accumulator = if workload.keys == KeyDistribution::None {
                let first_partition = index * partition_count / workload.producers;
                RecordAccumulator::round_robin(accumulator_config, first_partition)
            } else {
                let key_partitions = Rc::clone(&payload.key_partitions);
                RecordAccumulator::keyed(accumulator_config, key_partitions, &mut prng)
            };
            let token = pool.producers.len();
            let connect_coordinator = |spec| {
                let (context, id) = ((workload, &self.target, poll), (self.run_id, index));
                Transactions::connect(context, spec, id, token, Rc::clone(&partitions))
            };
            let transactions = workload.transactions.map(connect_coordinator).transpose()?;
            let id = match &transactions {
                Some(transactions) => Some((transactions.id.producer_id, transactions.id.epoch)),
                None if workload.idempotent => Some(retry(|| admin_client.init_producer_id())?),
                None => None,
            };
            let idempotence = id.map(|(id, epoch)| IdempotenceState {
                id,
                epoch,
                sequences: vec![0; partition_count],
            });
            let connection = connect(poll, address, token)?;
            pool.producers.push(Producer::new(
                config.clone(),
                index as u32,
                connection,
                partitions,
                accumulator,
                idempotence,
                transactions,
            ));
            pool.addresses.push(address.to_owned());
        }
        Ok(())
    }

    pub fn connect_consumers(
        &self,
        pool: &mut ClientPool,
        poll: &Poll,
        plans: Vec<ConsumerPlan>,
    ) -> Result<(), RunError> {
        let mut joined = Vec::new();
        for ConsumerPlan { fetchers, member } in plans {
            let first = pool.consumers.len();
            for (address, fetcher) in fetchers {
                let connection = connect(poll, &address, pool.addresses.len())?;
                let rate = self.workload.consume_rate;
                pool.consumers.push(Consumer::new(
                    self.clock,
                    fetcher,
                    connection,
                    self.run_id,
                    rate,
                ));
                pool.addresses.push(address);
            }
            joined.extend(member.map(|member| (member, first..pool.consumers.len())));
        }
        for (token, ((group, member), consumers)) in (pool.addresses.len() as u64..).zip(joined) {
            let what = "cannot register a group member with epoll";
            let member = GroupMember::new(member, &group, &self.workload, token, poll)
                .map_err(|source| RunError::Io { what, source })?;
            pool.members.push((member, consumers));
        }
        Ok(())
    }
}

/// The broker that client `index` connects to, and the partitions it leads.
fn assigned_broker(target: &Target, index: usize) -> Result<(&str, &[i32]), RunError> {
    target
        .partitions_by_leader
        .iter()
        .nth(index % target.partitions_by_leader.len().max(1))
        .map(|(address, partitions)| (address.as_str(), partitions.as_slice()))
        .ok_or_else(|| RunError::Incompatible("no partition has a leader".into()))
}
