//! The connected producers, consumers and group members of a run.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::partition::{NamedPartition, partition_for_key};
use millrace_client::share::ShareSession;

use super::accumulator::{AccumulatorConfig, RecordAccumulator};
use super::connection::Connection;
use super::consumer::{Consumer, Fetcher};
use super::fetch_sources::fetch_sources;
use super::group_join::JoinedMember;
use super::group_member::GroupMember;
use super::group_protocol::GroupProtocol;
use super::log_fetcher::LogFetcher;
use super::producer::{IdempotenceState, Producer, ProducerConfig};
use super::read_position::start_positions;
use super::run_error::RunError;
use super::setup::{REQUEST_TIMEOUT, Target, retry};
use super::share_fetcher::ShareFetcher;
use super::share_groups::ShareGroups;
use super::transaction::Transactions;
use super::{consumer_group_join, group_join};
use crate::batch::batch_cache::{BatchCache, BatchCursor};
use crate::batch::key::{self, Key, KeyDistribution};
use crate::batch::payload::Prng;
use crate::batch::record_spec::RecordSpec;
use crate::clock::Clock;
use crate::sys::Poll;
use crate::wire::{self, fetch, produce};
use crate::workload::{ShareSpec, TransactionSpec, Workload};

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
    /// The last field, so that the groups are deleted after the connections are closed.
    share_groups: Option<ShareGroups>,
}

/// Members with their group and the indexes of their consumers.
type JoinedMembers = Vec<(String, JoinedMember, Range<usize>)>;

pub struct ClientFactory<'f> {
    pub workload: &'f Workload,
    pub target: &'f Target,
    pub clock: Clock,
    /// Part of the stamp in each batch.
    pub run_id: u32,
    pub poll: &'f Poll,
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

impl ClientFactory<'_> {
    pub fn connect_all(&self) -> Result<ClientPool, RunError> {
        let mut pool = ClientPool::default();
        self.connect_producers(&mut pool)?;
        if self.workload.groups > 0 {
            let joined = match &self.workload.share {
                Some(spec) => self.connect_share_groups(&mut pool, spec)?,
                None => self.connect_groups(&mut pool)?,
            };
            self.register_members(&mut pool, joined)?;
        } else {
            self.connect_consumers(&mut pool)?;
        }
        Ok(pool)
    }

    fn producer_payload(&self, partitions: &[i32]) -> ProducerPayload {
        let workload = self.workload;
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

    /// The partitions of producer or group `index`. Successive clients get successive ranges.
    fn client_share(&self, partitions: &[i32], index: usize) -> Vec<i32> {
        let count = self.workload.client_partitions.unwrap_or(usize::MAX).min(partitions.len());
        let first = index * count % partitions.len().max(1);
        partitions.iter().cycle().skip(first).take(count).copied().collect()
    }

    fn connect_producers(&self, pool: &mut ClientPool) -> Result<(), RunError> {
        let workload = self.workload;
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
        for index in 0..workload.producers {
            let (address, partitions) = assigned_broker(self.target, index)?;
            let payload =
                payloads.entry(address).or_insert_with(|| self.producer_payload(partitions));
            pool.has_stamps = payload.has_stamps;
            let partitions = match workload.client_partitions {
                Some(_) => self.client_share(partitions, index / brokers).into(),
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
            let connect_coordinator = |spec| {
                let (context, id) = ((workload, self.target, self.poll), (self.run_id, index));
                Transactions::connect(context, spec, id, Rc::clone(&partitions))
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
            let connection = connect(self.poll, address, index)?;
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

    fn fetch_codec(&self) -> Rc<fetch::FetchCodec> {
        let workload = self.workload;
        Rc::new(fetch::FetchCodec {
            version: self.target.fetch_version,
            max_wait_ms: workload.fetch_wait_ms,
            min_bytes: workload.fetch_min_bytes,
            max_bytes: workload.fetch_bytes,
            partition_max_bytes: workload.fetch_bytes,
            is_read_committed: workload.transactions.is_some(),
            topic: workload.topic.clone(),
        })
    }

    fn connect_consumer(
        &self,
        pool: &mut ClientPool,
        address: &str,
        fetcher: impl Fetcher + 'static,
    ) -> Result<(), RunError> {
        let token = self.workload.producers + pool.consumers.len();
        let connection = connect(self.poll, address, token)?;
        let rate = self.workload.consume_rate;
        let consumer = Consumer::new(self.clock, Box::new(fetcher), connection, self.run_id, rate);
        pool.consumers.push(consumer);
        pool.addresses.push(address.to_owned());
        Ok(())
    }

    fn connect_consumers(&self, pool: &mut ClientPool) -> Result<(), RunError> {
        let workload = self.workload;
        if workload.consumers == 0 {
            return Ok(());
        }
        let positions = start_positions(workload, self.target)?;
        let codec = self.fetch_codec();
        let sources = fetch_sources(workload, self.target)?;
        // The consumers of a broker divide its partitions among themselves, and each broker needs one.
        let consumers = workload.consumers.div_ceil(sources.len().max(1));
        for rank in 0..consumers {
            for (address, partitions) in &sources {
                let assigned = partitions.iter().skip(rank).step_by(consumers);
                let assigned = assigned.filter_map(|id| Some((*id, *positions.get(id)?))).collect();
                self.connect_consumer(pool, address, LogFetcher::new(&codec, assigned))?;
            }
        }
        Ok(())
    }

    fn group_name(&self, index: usize) -> String {
        format!("{}-{:08x}-{index}", self.workload.topic, self.run_id)
    }

    fn connect_groups(&self, pool: &mut ClientPool) -> Result<JoinedMembers, RunError> {
        let (workload, target) = (self.workload, self.target);
        let sources = fetch_sources(workload, target)?;
        let partitions: Vec<i32> = sources.values().flatten().copied().collect();
        let positions = start_positions(workload, target)?;
        let codec = self.fetch_codec();
        let mut joined = Vec::new();
        for index in 0..workload.groups {
            let group = self.group_name(index);
            let (bootstrap, topic) = (&target.bootstrap, &workload.topic);
            let count = workload.consumers;
            let members = if workload.group_protocol == GroupProtocol::Classic {
                let partitions = self.client_share(&partitions, index);
                group_join::join_members(bootstrap, &group, topic, &partitions, count)?
            } else {
                consumer_group_join::join_members(bootstrap, &group, topic, count)?
            };
            for (member, assignment) in members {
                let first = pool.consumers.len();
                for (address, served) in &sources {
                    let assigned = assignment.iter().filter(|id| served.binary_search(id).is_ok());
                    let assigned =
                        assigned.filter_map(|id| Some((*id, *positions.get(id)?))).collect();
                    self.connect_consumer(pool, address, LogFetcher::new(&codec, assigned))?;
                }
                joined.push((group.clone(), member, first..pool.consumers.len()));
            }
        }
        Ok(joined)
    }

    fn connect_share_groups(
        &self,
        pool: &mut ClientPool,
        spec: &ShareSpec,
    ) -> Result<JoinedMembers, RunError> {
        let (workload, target) = (self.workload, self.target);
        let limits =
            spec.limits(workload.fetch_wait_ms, workload.fetch_min_bytes, workload.fetch_bytes);
        let version = limits.version(&mut target.connect()?)?;
        let starts = start_positions(workload, target)?.into_iter();
        let starts =
            starts.map(|(index, it)| (NamedPartition::new(&workload.topic, index), it.offset));
        let cluster =
            wire::cluster_settings(&target.bootstrap, Duration::from_nanos(workload.timeout_ns))?;
        let names = (0..workload.groups).map(|index| self.group_name(index));
        let mut all = ShareGroups::create(cluster, names, &spec.group_configs, &starts.collect())?;
        all.join(&workload.topic, target.partitions(), workload.consumers)?;
        let mut joined = Vec::new();
        for group in &all.groups {
            let connected =
                group_join::connect_members(&target.bootstrap, &group.name, workload.consumers)?;
            for (member, mut connected) in group.members.iter().zip(connected) {
                let first = pool.consumers.len();
                for (address, led) in &target.partitions_by_leader {
                    let assigned =
                        member.partitions().iter().filter(|id| led.binary_search(id).is_ok());
                    let session = ShareSession::new(member, assigned.copied().collect(), limits);
                    self.connect_consumer(
                        pool,
                        address,
                        ShareFetcher::new(session, version, spec.work_ns),
                    )?;
                }
                (connected.member_id, connected.generation) = (member.id().into(), member.epoch());
                connected.heartbeat_interval_ms = Some(group.heartbeat_interval.as_millis() as i32);
                joined.push((group.name.clone(), connected, first..pool.consumers.len()));
            }
        }
        pool.share_groups = Some(all);
        Ok(joined)
    }

    fn register_members(
        &self,
        pool: &mut ClientPool,
        joined: JoinedMembers,
    ) -> Result<(), RunError> {
        let first_token = self.workload.producers + pool.consumers.len();
        for (index, (group, member, consumers)) in joined.into_iter().enumerate() {
            let token = (first_token + index) as u64;
            let what = "cannot register a group member with epoll";
            let member = GroupMember::new(member, &group, self.workload, token, self.poll)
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
