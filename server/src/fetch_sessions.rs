//! Incremental fetch sessions (KIP-227): the broker caches the partitions that a consumer fetches, so that
//! requests and responses contain only changes.
//!
//! A session belongs to the shard of the connection that created it. If a client reconnects to another
//! shard, it receives `FETCH_SESSION_ID_NOT_FOUND` and creates a new session.
//!
//! Only the creator of a session can use or close it. Others could otherwise move the offsets of a follower.

use std::collections::{BTreeMap, BTreeSet};

use millrace_engine::codec::Str;
use millrace_engine::types::{LeaderEpoch, Nanos, Offset, ShardId, TopicPartition, Uuid};

use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch::{FetchRequest, FetchResponsePartition};

/// The first version of Fetch that identifies topics by id.
const TOPIC_ID_VERSION: i16 = 13;
// Session epochs with a special meaning.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// Whether a request names all of its partitions, instead of the changes to a session.
pub(crate) const fn is_full_fetch(request: &FetchRequest) -> bool {
    matches!(request.session_epoch, INITIAL_EPOCH | FINAL_EPOCH)
}
/// Kafka's `min.incremental.fetch.session.eviction.ms`: a new session can evict one that has been unused
/// for this long, or a smaller one of at least this age.
const EVICTION_MS: u64 = 120_000;
/// When partitions do not fit into the cache, sessions that have been unused for this long make room. Clients fetch more often.
const ABANDONED_MS: u64 = 10_000;
/// The most partitions that the sessions of a shard cache. Beyond that, fetches get no session, which the
/// protocol always allows.
const PARTITIONS_MAX: usize = 200_000;

/// A topic, identified as in the version of the request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKey {
    /// The topic name, up to version 12.
    Name(Str),
    /// The topic id, from version 13.
    Id(Uuid),
}

impl TopicKey {
    fn new(name: &Str, id: Uuid, version: i16) -> Self {
        if version >= TOPIC_ID_VERSION { Self::Id(id) } else { Self::Name(name.detached()) }
    }
}

/// A partition to fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPartition {
    /// The topic.
    pub topic: TopicKey,
    /// The partition index.
    pub partition: i32,
    /// The offset to fetch from.
    pub offset: Offset,
    /// The maximum size of the records, which the first batch may exceed. Bytes.
    pub bytes_max: i32,
    /// The current leader epoch known to the client, or -1.
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch of the last record that the client fetched, or -1.
    pub last_fetched_epoch: LeaderEpoch,
    /// The start of a follower's log, -1 for consumers.
    pub log_start_offset: Offset,
}

/// The response for a partition, with its topic.
pub type FetchedPartition = (TopicKey, FetchResponsePartition);

#[derive(Debug)]
struct CachedPartition {
    requested: FetchPartition,
    /// Partitions are served in the order of their keys. Those that returned records move to the end, so that
    /// none is starved by the size limit of responses.
    order_key: u64,
    /// The values that were last sent to the client.
    high_watermark: Offset,
    log_start_offset: Offset,
}

/// What the broker knows of the session of a follower. Its fetches read only partitions with news.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FollowerState {
    /// By shard, the changes that the follower has seen ([`ReplicaChanges::seen`]).
    pub changes_seen: BTreeMap<ShardId, u64>,
    /// Partitions whose last read returned records or an error, so that the next fetch reads them again.
    unsettled: BTreeSet<(TopicKey, i32)>,
}

#[derive(Debug)]
struct Session {
    user: Str,
    /// The expected epoch of the next request.
    epoch: i32,
    uses_topic_ids: bool,
    created: Nanos,
    last_used: Nanos,
    partitions: BTreeMap<(TopicKey, i32), CachedPartition>,
    next_order_key: u64,
    follower: FollowerState,
}

/// The relation of a request to fetch sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
enum SessionKind {
    Sessionless,
    /// The request creates a session for this user.
    Full(Str),
    /// The request continues a session.
    Incremental {
        id: i32,
        next_epoch: i32,
    },
}

/// The complete list of partitions that a request fetches, including those cached in its session.
#[derive(Debug)]
pub struct FetchContext {
    kind: SessionKind,
    version: i16,
    /// The partitions, in the order in which to serve them. Those of an incremental fetch of a follower are only the ones that it names
    /// and those that are unsettled.
    pub partitions: Vec<FetchPartition>,
    /// Set for an incremental fetch of a follower.
    pub follower: Option<FollowerState>,
}

impl FetchContext {
    /// The session that the request continues, or 0.
    #[must_use]
    pub const fn session_id(&self) -> i32 {
        match self.kind {
            SessionKind::Incremental { id, .. } => id,
            SessionKind::Sessionless | SessionKind::Full(_) => 0,
        }
    }
}

/// The fetch sessions of one shard.
#[derive(Debug)]
pub struct FetchSessions {
    sessions: BTreeMap<i32, Session>,
    sessions_max: usize,
    partition_count: usize,
}

/// Whether a request comes from a follower, and not from a consumer.
#[must_use]
pub fn is_follower(request: &FetchRequest) -> bool {
    // Version 15 has replaced the id by a structure.
    request.replica_id >= 0 || request.replica_state.replica_id >= 0
}

const fn next_epoch(epoch: i32) -> i32 {
    match epoch {
        ..0 => FINAL_EPOCH,
        i32::MAX => 1,
        _ => epoch + 1,
    }
}

fn requested_partitions(
    request: &FetchRequest,
    version: i16,
) -> impl Iterator<Item = FetchPartition> {
    request.topics.iter().flat_map(move |topic| {
        let key = TopicKey::new(&topic.topic, topic.topic_id, version);
        topic.partitions.iter().map(move |partition| FetchPartition {
            topic: key.clone(),
            partition: partition.partition,
            offset: partition.fetch_offset,
            bytes_max: partition.partition_max_bytes,
            leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
            log_start_offset: partition.log_start_offset,
        })
    })
}

fn in_order<'a>(entries: impl Iterator<Item = &'a CachedPartition>) -> Vec<FetchPartition> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_unstable_by_key(|entry| entry.order_key);
    entries.into_iter().map(|entry| entry.requested.clone()).collect()
}

impl Session {
    fn upsert(&mut self, requested: FetchPartition) {
        let key = (requested.topic.clone(), requested.partition);
        if let Some(entry) = self.partitions.get_mut(&key) {
            entry.requested = requested;
            return;
        }
        let order_key = self.next_order_key;
        self.next_order_key += 1;
        let entry =
            CachedPartition { requested, order_key, high_watermark: -1, log_start_offset: -1 };
        self.partitions.insert(key, entry);
    }

    fn forget(&mut self, key: &(TopicKey, i32)) {
        self.partitions.remove(key);
        self.follower.unsettled.remove(key);
    }

    /// Updates the values cached for a partition. Returns whether the response must include the partition.
    fn update_cached(&mut self, topic: &TopicKey, response: &FetchResponsePartition) -> bool {
        let key = (topic.clone(), response.partition_index);
        let Some(entry) = self.partitions.get_mut(&key) else { return true };
        let has_records = response.records.as_ref().is_some_and(|records| !records.is_empty());
        let is_failed = response.error_code != ErrorCode::None.code();
        let is_changed = entry.high_watermark != response.high_watermark
            || entry.log_start_offset != response.log_start_offset;
        // Errors are always included. Resetting the high watermark also includes the first response after
        // an error, even if nothing else has changed.
        entry.high_watermark = if is_failed { -1 } else { response.high_watermark };
        entry.log_start_offset = response.log_start_offset;
        if has_records {
            entry.order_key = self.next_order_key;
            self.next_order_key += 1;
        }
        has_records
            || is_failed
            || is_changed
            || response.diverging_epoch.epoch >= 0
            || response.preferred_read_replica >= 0
    }
}

impl FetchSessions {
    /// Creates an empty cache for up to `sessions_max` sessions.
    #[must_use]
    pub const fn new(sessions_max: usize) -> Self {
        Self { sessions: BTreeMap::new(), sessions_max, partition_count: 0 }
    }

    /// Applies a request of `user` to its session and returns the partitions to fetch.
    ///
    /// # Errors
    /// The top-level error code of the response, if the session does not exist or does not match the request.
    pub fn open(
        &mut self,
        now: Nanos,
        user: &Str,
        version: i16,
        request: &FetchRequest,
    ) -> Result<FetchContext, ErrorCode> {
        let (id, epoch) = (request.session_id, request.session_epoch);
        if is_full_fetch(request) {
            if self.sessions.get(&id).is_some_and(|session| session.user == *user) {
                self.remove(id);
            }
            let kind = if epoch == INITIAL_EPOCH {
                SessionKind::Full(user.clone())
            } else {
                SessionKind::Sessionless
            };
            return Ok(FetchContext {
                kind,
                version,
                partitions: requested_partitions(request, version).collect(),
                follower: None,
            });
        }
        let session = self.sessions.get_mut(&id).filter(|session| session.user == *user);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != (version >= TOPIC_ID_VERSION) {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let previous_count = session.partitions.len();
        requested_partitions(request, version).for_each(|partition| session.upsert(partition));
        for topic in &request.forgotten_topics_data {
            let key = TopicKey::new(&topic.topic, topic.topic_id, version);
            topic.partitions.iter().for_each(|p| session.forget(&(key.clone(), *p)));
        }
        let count = session.partitions.len();
        session.last_used = now;
        session.epoch = next_epoch(epoch);
        self.partition_count = self.partition_count + count - previous_count;
        if count == 0 || self.partition_count > PARTITIONS_MAX {
            let partitions = in_order(session.partitions.values());
            self.remove(id);
            let kind = SessionKind::Sessionless;
            return Ok(FetchContext { kind, version, partitions, follower: None });
        }
        let kind = SessionKind::Incremental { id, next_epoch: next_epoch(epoch) };
        if version < TOPIC_ID_VERSION || !is_follower(request) {
            let partitions = in_order(session.partitions.values());
            return Ok(FetchContext { kind, version, partitions, follower: None });
        }
        let mut keys = session.follower.unsettled.clone();
        for named in requested_partitions(request, version) {
            let key = (named.topic, named.partition);
            if let Some(entry) = session.partitions.get_mut(&key) {
                // The follower may have had to change its log first, and then it has ignored the offsets in the last response.
                entry.high_watermark = -1;
            }
            keys.insert(key);
        }
        let partitions = in_order(keys.iter().filter_map(|key| session.partitions.get(key)));
        Ok(FetchContext { kind, version, partitions, follower: Some(session.follower.clone()) })
    }

    /// Looks up a partition of the session that a request continues.
    #[must_use]
    pub fn partition(&self, context: &FetchContext, id: TopicPartition) -> Option<FetchPartition> {
        let SessionKind::Incremental { id: session, .. } = context.kind else { return None };
        let entry =
            self.sessions.get(&session)?.partitions.get(&(TopicKey::Id(id.topic_id), id.partition));
        Some(entry?.requested.clone())
    }

    /// Notes what a follower has seen. `read` has the partitions that were read, and whether each is settled: the follower has all of its
    /// records.
    pub fn record_follower(
        &mut self,
        session_id: i32,
        changes_seen: BTreeMap<ShardId, u64>,
        read: impl IntoIterator<Item = ((TopicKey, i32), bool)>,
    ) {
        let Some(session) = self.sessions.get_mut(&session_id) else { return };
        session.follower.changes_seen = changes_seen;
        for (key, is_settled) in read {
            if is_settled {
                session.follower.unsettled.remove(&key);
            } else {
                session.follower.unsettled.insert(key);
            }
        }
    }

    /// Removes unchanged partitions from the response of an incremental fetch. Returns the session id, or 0
    /// if there is no session. `random` provides the id of a new session.
    ///
    /// # Errors
    /// The top-level error code of the response, if the session has been removed or used by another request.
    pub fn finish(
        &mut self,
        now: Nanos,
        context: &FetchContext,
        partitions: &mut Vec<FetchedPartition>,
        mut random: impl FnMut() -> u64,
    ) -> Result<i32, ErrorCode> {
        match context.kind {
            SessionKind::Sessionless => Ok(0),
            SessionKind::Full(ref user) => {
                if !self.try_evict(now, context.partitions.len()) {
                    return Ok(0);
                }
                let id = loop {
                    let id = i32::try_from(random() >> 33).unwrap_or_default();
                    if id != 0 && !self.sessions.contains_key(&id) {
                        break id;
                    }
                };
                let mut session = Session {
                    user: user.clone(),
                    epoch: next_epoch(INITIAL_EPOCH),
                    uses_topic_ids: context.version >= TOPIC_ID_VERSION,
                    created: now,
                    last_used: now,
                    partitions: BTreeMap::new(),
                    next_order_key: 0,
                    follower: FollowerState::default(),
                };
                for partition in &context.partitions {
                    session.upsert(partition.clone());
                }
                for (topic, response) in partitions.iter() {
                    session.update_cached(topic, response);
                }
                self.partition_count += session.partitions.len();
                self.sessions.insert(id, session);
                Ok(id)
            }
            SessionKind::Incremental { id, next_epoch } => {
                let session =
                    self.sessions.get_mut(&id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
                if session.epoch != next_epoch {
                    return Err(ErrorCode::InvalidFetchSessionEpoch);
                }
                partitions.retain(|(topic, response)| session.update_cached(topic, response));
                Ok(id)
            }
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.sessions.remove(&id) {
            self.partition_count -= session.partitions.len();
        }
    }

    /// Checks that a new session fits, evicting another one if necessary. Like Kafka, it evicts the least
    /// recently used session if that is stale, otherwise the smallest old one that is not larger than the
    /// new session.
    fn try_evict(&mut self, now: Nanos, partitions: usize) -> bool {
        if self.sessions_max == 0 {
            return false;
        }
        let oldest = |sessions: &BTreeMap<i32, Session>| {
            let oldest = sessions.iter().min_by_key(|(_, session)| session.last_used);
            oldest.map(|(id, session)| (*id, session.last_used))
        };
        while self.partition_count + partitions > PARTITIONS_MAX {
            // A broker that reconnects leaves the session of its earlier connection behind, with thousands of partitions.
            match oldest(&self.sessions) {
                Some((id, last_used)) if now.ms_since(last_used) > ABANDONED_MS => self.remove(id),
                _ => return false,
            }
        }
        if self.sessions.len() < self.sessions_max {
            return true;
        }
        let stale = oldest(&self.sessions)
            .filter(|(_, last_used)| now.ms_since(*last_used) > EVICTION_MS)
            .map(|(id, _)| id);
        let smallest = || {
            let old = self.sessions.iter().filter(|(_, s)| now.ms_since(s.created) > EVICTION_MS);
            let smallest = old.min_by_key(|(_, session)| session.partitions.len());
            smallest.filter(|(_, s)| s.partitions.len() <= partitions).map(|(id, _)| *id)
        };
        let victim = stale.or_else(smallest);
        victim.is_some_and(|id| {
            self.remove(id);
            true
        })
    }
}

#[cfg(test)]
#[path = "fetch_sessions_tests.rs"]
mod tests;
