//! Counters of one shard's server, and the log line that shows them.
//!
//! Only the shard's thread writes the counters. They are atomic so that other threads can read them, also after the shard has stopped.

pub mod sockets;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_engine::rpc::ClientStats;
use millrace_formats::types::{ShardId, TopicId};
use millrace_io::event::Event;
use millrace_metadata::quota_kind::QuotaKind;

use self::sockets::Sockets;
use crate::protocol::{ApiKey, ErrorCode};

/// Kafka's API keys and versions are below these.
const API_KEYS: usize = 112;
const VERSIONS: usize = 24;
/// The index in [`ApiKey::ALL`] of each of Kafka's API keys.
static POSITIONS: [usize; API_KEYS] = {
    let (mut positions, mut at) = ([0; API_KEYS], 0);
    while at < ApiKey::ALL.len() && (ApiKey::ALL[at] as usize) < API_KEYS {
        assert!((ApiKey::ALL[at].spec().max as usize) < VERSIONS);
        positions[ApiKey::ALL[at] as usize] = at;
        at += 1;
    }
    positions
};

/// A number that one thread writes and any thread may read.
#[derive(Debug, Default)]
struct Counter(AtomicU64);

impl Counter {
    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    fn add(&self, count: u64) {
        self.set(self.get().wrapping_add(count));
    }
}

/// The values of all counters except those of requests, at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Connections that are open now.
    pub connections_open: u64,
    /// Connections accepted.
    pub connections_accepted: u64,
    /// Connections rejected because of a connection limit.
    pub connections_refused: u64,
    /// Connections closed after a protocol error or a timeout.
    pub connections_failed: u64,
    /// Calls from the shard to itself.
    pub local_calls: u64,
    /// Calls sent to other shards.
    pub cross_shard_calls_sent: u64,
    /// Calls received from other shards.
    pub cross_shard_calls_received: u64,
    /// Total time that received calls spent in cross-shard queues. Nanoseconds.
    pub cross_shard_queue_ns: u64,
}

/// The counters of one shard since the start.
#[derive(Debug)]
pub struct Counters {
    shard: ShardId,
    /// In the order of [`ApiKey::ALL`].
    requests: Vec<Counter>,
    /// By API key and version.
    versions: Box<[[Counter; VERSIONS]]>,
    /// Of consumers and of followers, by version.
    fetches: [[Counter; VERSIONS]; 2],
    bytes_in: Counter,
    bytes_out: Counter,
    connections_open: Counter,
    connections_accepted: Counter,
    connections_refused: Counter,
    connections_failed: Counter,
    local_calls: Counter,
    cross_shard_calls_sent: Counter,
    cross_shard_calls_received: Counter,
    cross_shard_queue_ns: Counter,
    denials: Counter,
    verifications: Counter,
    verification_failures: Counter,
    verification_ns: Counter,
    throttles: [Counter; QuotaKind::ALL.len()],
    throttle_ms: [Counter; QuotaKind::ALL.len()],
    /// By [`AuthenticationResult`].
    authentications: [Counter; 4],
    refused_logins: Counter,
    unreadable_logins: Counter,
    locked_out: Counter,
}

/// How an authentication with SASL, or its session, has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthenticationResult {
    /// The first authentication of a connection has succeeded.
    Authenticated,
    /// A later one has succeeded.
    Reauthenticated,
    /// The broker has closed a connection during an authentication.
    Failed,
    /// The broker has closed a connection whose session had expired.
    Expired,
}

impl Counters {
    /// Counters at zero.
    #[must_use]
    pub fn new(shard: ShardId) -> Arc<Self> {
        Arc::new(Self {
            shard,
            requests: ApiKey::ALL.iter().map(|_| Counter::default()).collect(),
            versions: (0..API_KEYS).map(|_| Default::default()).collect(),
            fetches: Default::default(),
            bytes_in: Counter::default(),
            bytes_out: Counter::default(),
            connections_open: Counter::default(),
            connections_accepted: Counter::default(),
            connections_refused: Counter::default(),
            connections_failed: Counter::default(),
            local_calls: Counter::default(),
            cross_shard_calls_sent: Counter::default(),
            cross_shard_calls_received: Counter::default(),
            cross_shard_queue_ns: Counter::default(),
            denials: Counter::default(),
            verifications: Counter::default(),
            verification_failures: Counter::default(),
            verification_ns: Counter::default(),
            throttles: Default::default(),
            throttle_ms: Default::default(),
            authentications: Default::default(),
            refused_logins: Counter::default(),
            unreadable_logins: Counter::default(),
            locked_out: Counter::default(),
        })
    }

    /// How many brokers and controllers have refused the last trial of this node's credentials.
    pub(crate) fn refused_logins(&self) -> u64 {
        self.refused_logins.get()
    }

    pub(crate) fn set_refused_logins(&self, count: u64) {
        self.refused_logins.set(count);
    }

    /// For how many listeners of other nodes the files of this node lack a login.
    pub(crate) fn unreadable_logins(&self) -> u64 {
        self.unreadable_logins.get()
    }

    pub(crate) fn set_unreadable_logins(&self, count: u64) {
        self.unreadable_logins.set(count);
    }

    /// Whether the broker has had no valid password for the other brokers since its start.
    pub(crate) fn is_locked_out(&self) -> bool {
        self.locked_out.get() != 0
    }

    pub(crate) fn set_locked_out(&self, is_locked_out: bool) {
        self.locked_out.set(is_locked_out.into());
    }

    /// The number of requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.requests.iter().map(Counter::get).sum()
    }

    /// The shard whose counters these are.
    #[must_use]
    pub const fn shard(&self) -> ShardId {
        self.shard
    }

    /// The number of requests by API, in the order of [`ApiKey::ALL`].
    pub fn by_api(&self) -> impl Iterator<Item = u64> {
        self.requests.iter().map(Counter::get)
    }

    /// The number of requests with one version of one of Kafka's APIs.
    pub(crate) fn by_version(&self, api: ApiKey, version: i16) -> u64 {
        self.versions.get(api as usize).map_or(0, |row| row[version as usize].get())
    }

    pub(crate) fn fetches(&self, is_follower: bool, version: i16) -> u64 {
        self.fetches[usize::from(is_follower)][version as usize].get()
    }

    /// The current values of all counters except those of requests.
    #[must_use]
    pub fn totals(&self) -> Totals {
        Totals {
            bytes_in: self.bytes_in.get(),
            bytes_out: self.bytes_out.get(),
            connections_open: self.connections_open.get(),
            connections_accepted: self.connections_accepted.get(),
            connections_refused: self.connections_refused.get(),
            connections_failed: self.connections_failed.get(),
            local_calls: self.local_calls.get(),
            cross_shard_calls_sent: self.cross_shard_calls_sent.get(),
            cross_shard_calls_received: self.cross_shard_calls_received.get(),
            cross_shard_queue_ns: self.cross_shard_queue_ns.get(),
        }
    }

    /// The number of times that the authorizer has denied what a request asked for.
    #[must_use]
    pub fn denials(&self) -> u64 {
        self.denials.get()
    }

    /// The verifications of transactional writes so far.
    #[must_use]
    pub fn verifications(&self) -> VerificationTotals {
        VerificationTotals {
            count: self.verifications.get(),
            failures: self.verification_failures.get(),
            elapsed_ns: self.verification_ns.get(),
        }
    }

    /// The number of authentications with this result.
    #[must_use]
    pub fn authentications(&self, result: AuthenticationResult) -> u64 {
        self.authentications[result as usize].get()
    }

    /// How many requests or connections have exceeded a quota of this kind.
    #[must_use]
    pub fn throttles(&self, kind: QuotaKind) -> u64 {
        self.throttles[kind as usize].get()
    }

    /// The sum of their throttle times.
    #[must_use]
    pub fn throttle_ms(&self, kind: QuotaKind) -> u64 {
        self.throttle_ms[kind as usize].get()
    }

    /// Logs the counters in one line, unless there has been no request.
    pub fn log(&self) {
        if self.requests() > 0 {
            tracing::debug!("{self}");
        }
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard={} requests={}", self.shard, self.requests())?;
        for (api, count) in ApiKey::ALL.iter().zip(&self.requests) {
            if count.get() > 0 {
                write!(f, " {api}={}", count.get())?;
            }
        }
        write!(
            f,
            " bytes_in={} bytes_out={} connections={} accepted={} refused={} failed={}",
            self.bytes_in.get(),
            self.bytes_out.get(),
            self.connections_open.get(),
            self.connections_accepted.get(),
            self.connections_refused.get(),
            self.connections_failed.get(),
        )?;
        let (local, sent) = (self.local_calls.get(), self.cross_shard_calls_sent.get());
        let per_mille = (sent * 1000).checked_div(local + sent).unwrap_or(0);
        let mean_ns = self
            .cross_shard_queue_ns
            .get()
            .checked_div(self.cross_shard_calls_received.get())
            .unwrap_or(0);
        write!(
            f,
            " local_calls={local} cross_shard_calls_sent={sent} cross_shard_share={}.{}% \
             cross_shard_calls_received={} cross_shard_queue_mean_ns={mean_ns}",
            per_mille / 10,
            per_mille % 10,
            self.cross_shard_calls_received.get(),
        )
    }
}

/// Records that were sent to consumers, or by producers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SentRecords {
    /// Their number.
    pub records: u64,
    /// The size of their batches.
    pub bytes: u64,
}

impl SentRecords {
    /// Adds further records.
    pub const fn add(&mut self, more: Self) {
        self.records = self.records.saturating_add(more.records);
        self.bytes += more.bytes;
    }
}

/// What the connections of a shard have done with a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicCounters {
    /// To consumers.
    pub sent: SentRecords,
    /// Bytes that were read for followers.
    pub replicated_bytes: u64,
    /// Reads of a partition.
    pub reads: u64,
    /// Those that found corrupt records.
    pub failed_reads: u64,
    /// Batches that a leader has not appended.
    pub refused_appends: u64,
    /// Those that Kafka counts as failed.
    pub failed_appends: u64,
}

impl TopicCounters {
    /// Counts a read of a partition.
    pub const fn count_read(&mut self, has_failed: bool) {
        self.reads += 1;
        self.failed_reads += has_failed as u64;
    }
}

/// Counters with a key. Only the shard's thread can read them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyedCounters {
    /// Errors in responses, by API and error code.
    pub errors: BTreeMap<(ApiKey, i16), u64>,
    /// By topic.
    pub topics: BTreeMap<TopicId, TopicCounters>,
}

/// How often the coordinators of transactions were asked about partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VerificationTotals {
    /// Questions, each about one transaction.
    pub count: u64,
    /// Partitions that were not verified.
    pub failures: u64,
    /// Total time until the answers. Nanoseconds.
    pub elapsed_ns: u64,
}

/// The writing side of the counters, on the shard's thread.
#[derive(Debug)]
pub struct Metrics {
    counters: Arc<Counters>,
    keyed: RefCell<KeyedCounters>,
    pub(crate) sockets: Sockets,
    /// Notified by the first request since the counters were logged.
    traffic: Event,
    has_traffic: Cell<bool>,
}

impl Metrics {
    /// Writes to `counters`.
    #[must_use]
    pub fn new(counters: Arc<Counters>) -> Self {
        Self {
            counters,
            keyed: RefCell::default(),
            sockets: Sockets::default(),
            traffic: Event::default(),
            has_traffic: Cell::new(false),
        }
    }

    /// Counts a request, and updates the counters of calls from `stats`.
    pub fn count_request(&self, api: ApiKey, stats: ClientStats) {
        if !self.has_traffic.replace(true) {
            self.traffic.raise();
        }
        let counters = &self.counters;
        let at = if (api as usize) < API_KEYS {
            Some(POSITIONS[api as usize])
        } else {
            ApiKey::ALL.binary_search(&api).ok()
        };
        if let Some(counter) = at.and_then(|at| counters.requests.get(at)) {
            counter.add(1);
        }
        self.publish_calls(stats);
    }

    /// Copies the counts of the engine, which also change without requests.
    pub(crate) fn publish_calls(&self, stats: ClientStats) {
        let counters = &self.counters;
        counters.local_calls.set(stats.local_calls);
        counters.cross_shard_calls_sent.set(stats.cross_shard_calls_sent);
        counters.cross_shard_calls_received.set(stats.cross_shard_calls_received);
        counters.cross_shard_queue_ns.set(stats.cross_shard_queue_ns);
    }

    /// Counts the version of a request, which must be supported.
    pub fn count_version(&self, api: ApiKey, version: i16) {
        if (api as usize) < API_KEYS {
            self.counters.versions[api as usize][version as usize].add(1);
        }
    }

    /// Counts the sender of a Fetch request with a supported version.
    pub fn count_fetch(&self, is_follower: bool, version: i16) {
        self.counters.fetches[usize::from(is_follower)][version as usize].add(1);
    }

    /// Changes the counters of a topic.
    pub fn update_topic(&self, topic: TopicId, change: impl FnOnce(&mut TopicCounters)) {
        change(self.keyed.borrow_mut().topics.entry(topic).or_default());
    }

    /// Counts the error of a batch that has reached its partition.
    pub fn count_append_error(&self, topic: TopicId, error: ErrorCode) {
        let is_failure = match error {
            // The partition may have appended and counted the batch.
            ErrorCode::RequestTimedOut
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::KafkaStorageError => return,
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::CorruptMessage => false,
            _ => true,
        };
        self.update_topic(topic, |it| {
            it.refused_appends += 1;
            it.failed_appends += u64::from(is_failure);
        });
    }

    /// Counts an error code in a response. 0 is not an error.
    pub fn count_error(&self, api: ApiKey, code: i16) {
        if code != 0 {
            *self.keyed.borrow_mut().errors.entry((api, code)).or_default() += 1;
        }
    }

    /// Counts a question to the coordinator of a transaction, and the partitions that it has not verified.
    pub fn count_verification(&self, failures: usize, elapsed_ns: u64) {
        self.counters.verifications.add(1);
        self.counters.verification_failures.add(failures as u64);
        self.counters.verification_ns.add(elapsed_ns);
    }

    /// Counts records of a topic that are sent to a consumer.
    pub fn count_sent_records(&self, topic: TopicId, sent: SentRecords) {
        self.update_topic(topic, |it| it.sent.add(sent));
    }

    /// The counters with a key. Forgets those of topics that do not exist any more.
    pub fn keyed(&self, exists: impl Fn(TopicId) -> bool) -> KeyedCounters {
        let mut keyed = self.keyed.borrow_mut();
        keyed.topics.retain(|topic, _| exists(*topic));
        keyed.clone()
    }

    /// The counters that this writes.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Counts a denial of the authorizer.
    pub fn count_denial(&self) {
        self.counters.denials.add(1);
    }

    /// Counts an authentication.
    pub fn count_authentication(&self, result: AuthenticationResult) {
        self.counters.authentications[result as usize].add(1);
    }

    /// Counts a request or a connection that has exceeded a quota.
    pub fn count_throttle(&self, kind: QuotaKind, ms: u64) {
        self.counters.throttles[kind as usize].add(1);
        self.counters.throttle_ms[kind as usize].add(ms);
    }

    /// Counts received bytes.
    pub fn count_received(&self, bytes: usize) {
        self.counters.bytes_in.add(bytes as u64);
    }

    /// Counts sent bytes.
    pub fn count_sent(&self, bytes: usize) {
        self.counters.bytes_out.add(bytes as u64);
    }

    /// Counts an accepted connection.
    pub fn connection_opened(&self, listener: &str) {
        self.sockets.update(listener, |it| it.created += 1);
        self.counters.connections_accepted.add(1);
        self.connection_arrived(listener);
    }

    /// Counts a connection that this shard serves from now on.
    pub fn connection_arrived(&self, listener: &str) {
        self.sockets.update(listener, |it| it.open += 1);
        self.counters.connections_open.add(1);
    }

    /// Counts the end of an accepted connection.
    pub fn connection_closed(&self, listener: &str) {
        self.sockets.update(listener, |it| it.closed += 1);
        self.connection_left(listener);
    }

    /// Counts a connection that this shard no longer serves.
    pub fn connection_left(&self, listener: &str) {
        self.sockets.update(listener, |it| it.open = it.open.saturating_sub(1));
        self.counters.connections_open.set(self.counters.connections_open.get().saturating_sub(1));
    }

    /// Counts a connection that was rejected because of a connection limit.
    pub fn connection_refused(&self) {
        self.counters.connections_refused.add(1);
    }

    /// Counts a connection that was closed after a protocol error or a timeout.
    pub fn connection_failed(&self) {
        self.counters.connections_failed.add(1);
    }

    /// Waits until there has been a request since the last [`Metrics::log`].
    pub async fn wait_for_traffic(&self) {
        while !self.has_traffic.get() {
            self.traffic.wait().await;
        }
    }

    /// Logs the counters.
    pub fn log(&self) {
        self.has_traffic.set(false);
        self.counters.log();
    }
}

#[cfg(test)]
mod tests;
