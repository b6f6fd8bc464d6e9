//! Incremental fetch sessions (KIP-227): the broker caches the partitions that a consumer fetches, so that
//! requests and responses contain only changes.
//!
//! All shards share the sessions, so a client can continue or close its session on any connection.
//!
//! Only the creator of a session can use or close it. Others could otherwise move the offsets of a follower.

mod cache;

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_base::Few;
use millrace_engine::shard::call::ReadPart;
use millrace_formats::codec::Str;
use millrace_formats::types::{LeaderEpoch, Nanos, Offset, ShardId, TopicPartition, Uuid};

use self::cache::{Cache, Slot};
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

/// The partitions that the sessions of consumers may cache, for each shard of the broker, and the same for followers. Beyond that, fetches
/// get no session, which the protocol always allows.
const PARTITIONS_MAX: usize = 200_000;
/// The memory of a cached partition, with the lists of the fetch that waits for it. Bytes.
pub(crate) const PARTITION_BYTES: usize = 400;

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
    /// How many offsets before `offset` a follower does not acknowledge yet.
    pub unflushed_offsets: u64,
    /// The high watermark and the log start offset that its session has last sent to the client, or -1.
    pub sent_offsets: [Offset; 2],
}

/// The response for a partition, with its topic.
pub type FetchedPartition = (TopicKey, FetchResponsePartition);

#[derive(Debug)]
struct CachedPartition {
    requested: FetchPartition,
    /// Partitions are served in the order of their keys. Those that returned records move to the end, so that
    /// none is starved by the size limit of responses.
    order_key: u64,
}

#[derive(Debug)]
struct Session {
    /// The expected epoch of the next request.
    epoch: i32,
    uses_topic_ids: bool,
    partitions: BTreeMap<(TopicKey, i32), CachedPartition>,
    next_order_key: u64,
}

/// The relation of a request to fetch sessions.
#[derive(Debug)]
enum SessionKind {
    Sessionless,
    /// The request creates a session for this user.
    Full(Str),
    /// The request continues a session.
    Incremental {
        slot: Arc<Slot<Session>>,
        next_epoch: i32,
    },
}

/// The complete list of partitions that a request fetches, including those cached in its session.
#[derive(Debug)]
pub struct FetchContext {
    kind: SessionKind,
    version: i16,
    is_follower: bool,
    /// The partitions, in the order in which to serve them.
    pub partitions: Vec<FetchPartition>,
}

impl FetchContext {
    /// The session that the request continues, or 0.
    #[must_use]
    pub fn session_id(&self) -> i32 {
        match &self.kind {
            SessionKind::Incremental { slot, .. } => slot.id,
            SessionKind::Sessionless | SessionKind::Full(_) => 0,
        }
    }

    /// The epoch of the next request, if there is a session.
    #[must_use]
    pub const fn next_epoch(&self) -> i32 {
        match self.kind {
            SessionKind::Incremental { next_epoch, .. } => next_epoch,
            SessionKind::Sessionless | SessionKind::Full(_) => next_epoch(INITIAL_EPOCH),
        }
    }

    /// Whether its session has been closed, or continued by a later request.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        let SessionKind::Incremental { slot, next_epoch } = &self.kind else { return false };
        slot.with(|session| session.epoch) != Some(*next_epoch)
    }

    /// Whether [`FetchSessions::finish`] would remove the response for this result, so that it need not be built.
    #[must_use]
    pub fn omits(&self, wanted: &FetchPartition, part: &ReadPart) -> bool {
        matches!(self.kind, SessionKind::Incremental { .. })
            && part.bytes == 0
            && wanted.sent_offsets == [part.high_watermark, part.log_start_offset]
            && part.diverging.is_none()
            && part.preferred_replica.is_none()
    }

    /// Looks up a partition of the session that the request continues.
    #[must_use]
    pub fn partition(&self, id: TopicPartition) -> Option<FetchPartition> {
        let SessionKind::Incremental { slot, .. } = &self.kind else { return None };
        slot.with(|session| Some(session.partitions.get(&key_of(&id))?.requested.clone()))?
    }
}

/// The fetch sessions of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    consumers: Cache<Session>,
    followers: Cache<Session>,
}

/// The session that a connection has last continued, and whether as a follower.
#[derive(Debug, Default)]
pub struct LastSession(RefCell<Option<(Arc<Slot<Session>>, bool)>>);

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub struct SessionClient<'a> {
    /// The name of its principal.
    pub user: &'a Str,
    /// The last session of its connection.
    pub last: &'a LastSession,
    /// If it is known which partitions have changed, only these and the ones that the request names are fetched.
    pub changed: Option<&'a BTreeSet<TopicPartition>>,
}

const fn key_of(id: &TopicPartition) -> (TopicKey, i32) {
    (TopicKey::Id(id.topic_id), id.partition)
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

fn for_each_requested(request: &FetchRequest, version: i16, mut visit: impl FnMut(FetchPartition)) {
    for topic in &request.topics {
        let key = TopicKey::new(&topic.topic, topic.topic_id, version);
        for partition in &topic.partitions {
            visit(FetchPartition {
                topic: key.clone(),
                partition: partition.partition,
                offset: partition.fetch_offset,
                bytes_max: partition.partition_max_bytes,
                leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start_offset: partition.log_start_offset,
                unflushed_offsets: partition.unflushed_offsets.cast_unsigned(),
                sent_offsets: [-1; 2],
            });
        }
    }
}

fn add_in_order<'a>(
    entries: impl Iterator<Item = &'a CachedPartition>,
    list: &mut Vec<FetchPartition>,
) {
    let mut entries: Few<_> = entries.collect();
    entries.sort_unstable_by_key(|entry| entry.order_key);
    list.extend(entries.iter().map(|entry| entry.requested.clone()));
}

impl Session {
    fn upsert(&mut self, requested: FetchPartition) -> &mut CachedPartition {
        match self.partitions.entry((requested.topic.clone(), requested.partition)) {
            Entry::Occupied(mut known) => {
                let sent_offsets = known.get().requested.sent_offsets;
                known.get_mut().requested = FetchPartition { sent_offsets, ..requested };
                known.into_mut()
            }
            Entry::Vacant(new) => {
                let order_key = self.next_order_key;
                self.next_order_key += 1;
                new.insert(CachedPartition { requested, order_key })
            }
        }
    }

    /// Applies an incremental request.
    fn advance(&mut self, request: &FetchRequest, version: i16) -> Result<(), ErrorCode> {
        if self.epoch != request.session_epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if self.uses_topic_ids != (version >= TOPIC_ID_VERSION) {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        self.epoch = next_epoch(self.epoch);
        for_each_requested(request, version, |named| {
            let entry = self.upsert(named);
            if is_follower(request) {
                // The follower may have had to change its log first, and then it has ignored the offsets in the last response.
                entry.requested.sent_offsets[0] = -1;
            }
        });
        for topic in &request.forgotten_topics_data {
            let key = TopicKey::new(&topic.topic, topic.topic_id, version);
            for partition in &topic.partitions {
                self.partitions.remove(&(key.clone(), *partition));
            }
        }
        Ok(())
    }

    /// Updates the values cached for a partition. Returns whether the response must include the partition.
    fn update_cached(&mut self, topic: &TopicKey, response: &FetchResponsePartition) -> bool {
        let key = (topic.clone(), response.partition_index);
        let Some(entry) = self.partitions.get_mut(&key) else { return true };
        let has_records = response.records.as_ref().is_some_and(|records| !records.is_empty());
        let is_failed = response.error_code != ErrorCode::None.code();
        let is_changed =
            entry.requested.sent_offsets != [response.high_watermark, response.log_start_offset];
        // Errors are always included. Resetting the high watermark also includes the first response after
        // an error, even if nothing else has changed.
        let high_watermark = if is_failed { -1 } else { response.high_watermark };
        entry.requested.sent_offsets = [high_watermark, response.log_start_offset];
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
    /// The number of sessions, of their partitions, and of evictions since the start.
    pub(crate) fn counts(&self) -> [usize; 3] {
        let (consumers, followers) = (self.consumers.counts(), self.followers.counts());
        std::array::from_fn(|index| consumers[index] + followers[index])
    }

    /// Creates an empty cache for up to `sessions_max` sessions of consumers. Followers have slots of their own, and as many for each
    /// shard, because each shard of another broker needs a session. Consumers get at most half of `millrace.list.memory.bytes`.
    #[must_use]
    pub fn new(sessions_max: u32, shards: ShardId, list_bytes: usize) -> Arc<Self> {
        let (sessions_max, shards) = (sessions_max as usize, usize::from(shards.max(1)));
        let partitions_max = (PARTITIONS_MAX * shards).min(list_bytes / 2 / PARTITION_BYTES);
        Arc::new(Self {
            consumers: Cache::new(sessions_max, partitions_max),
            followers: Cache::new(sessions_max * shards, PARTITIONS_MAX * shards),
        })
    }

    const fn cache(&self, is_follower: bool) -> &Cache<Session> {
        if is_follower { &self.followers } else { &self.consumers }
    }

    /// Finds a session of the client.
    fn find(
        &self,
        client: SessionClient<'_>,
        id: i32,
        is_follower: bool,
    ) -> Option<Arc<Slot<Session>>> {
        let mut last = client.last.0.borrow_mut();
        if last
            .as_ref()
            .is_none_or(|(slot, of_follower)| (slot.id, *of_follower) != (id, is_follower))
        {
            *last = Some((self.cache(is_follower).find(id)?, is_follower));
        }
        last.as_ref().map(|(slot, _)| Arc::clone(slot)).filter(|slot| slot.user == *client.user)
    }

    /// Applies a request to its session and returns the partitions to fetch, in the empty list `partitions`.
    ///
    /// # Errors
    /// The top-level error code of the response, if the session does not exist or does not match the request.
    pub fn open(
        &self,
        now: Nanos,
        client: SessionClient<'_>,
        version: i16,
        request: &FetchRequest,
        mut partitions: Vec<FetchPartition>,
    ) -> Result<FetchContext, ErrorCode> {
        let (id, epoch, is_follower) =
            (request.session_id, request.session_epoch, is_follower(request));
        let cache = self.cache(is_follower);
        let slot = if id == 0 { None } else { self.find(client, id, is_follower) };
        if is_full_fetch(request) {
            if slot.is_some() {
                cache.remove(id);
            }
            let kind = match epoch {
                INITIAL_EPOCH => SessionKind::Full(client.user.clone()),
                _ => SessionKind::Sessionless,
            };
            for_each_requested(request, version, |it| partitions.push(it));
            return Ok(FetchContext { kind, version, is_follower, partitions });
        }
        let slot = slot.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let advanced = slot.with(|session| {
            session.advance(request, version)?;
            let all = &session.partitions;
            let is_kept = cache.record_use(&slot, now, all.len()) && !all.is_empty();
            let Some(changed) = client.changed.filter(|_| is_kept) else {
                add_in_order(all.values(), &mut partitions);
                return Ok(is_kept);
            };
            let mut keys = BTreeSet::from_iter(changed.iter().map(key_of));
            for_each_requested(request, version, |it| _ = keys.insert((it.topic, it.partition)));
            add_in_order(keys.iter().filter_map(|key| all.get(key)), &mut partitions);
            Ok(is_kept)
        });
        let is_kept = advanced.unwrap_or(Err(ErrorCode::FetchSessionIdNotFound))?;
        let kind = if is_kept {
            SessionKind::Incremental { slot, next_epoch: next_epoch(epoch) }
        } else {
            cache.remove(id);
            SessionKind::Sessionless
        };
        Ok(FetchContext { kind, version, is_follower, partitions })
    }

    /// Removes unchanged partitions from the response of an incremental fetch. Returns the session id, or 0
    /// if there is no session. `random` provides the id of a new session.
    ///
    /// # Errors
    /// The top-level error code of the response, if the session has been removed or used by another request.
    pub fn finish(
        &self,
        now: Nanos,
        context: &FetchContext,
        partitions: &mut Vec<FetchedPartition>,
        mut random: impl FnMut() -> u64,
    ) -> Result<i32, ErrorCode> {
        match &context.kind {
            SessionKind::Sessionless => Ok(0),
            SessionKind::Full(user) => {
                let empty = Session {
                    epoch: context.next_epoch(),
                    uses_topic_ids: context.version >= TOPIC_ID_VERSION,
                    partitions: BTreeMap::new(),
                    next_order_key: 0,
                };
                let cache = self.cache(context.is_follower);
                let Some(slot) =
                    cache.add(now, user.clone(), (empty, context.partitions.len()), &mut random)
                else {
                    return Ok(0);
                };
                slot.with(|session| {
                    for partition in &context.partitions {
                        session.upsert(partition.clone());
                    }
                    for (topic, response) in partitions.iter() {
                        session.update_cached(topic, response);
                    }
                    // A request may name a partition twice.
                    cache.record_use(&slot, now, session.partitions.len());
                });
                Ok(slot.id)
            }
            SessionKind::Incremental { slot, next_epoch } => {
                let finished = slot.with(|session| {
                    if session.epoch != *next_epoch {
                        return Err(ErrorCode::InvalidFetchSessionEpoch);
                    }
                    partitions.retain(|(topic, response)| session.update_cached(topic, response));
                    Ok(slot.id)
                });
                finished.unwrap_or(Err(ErrorCode::FetchSessionIdNotFound))
            }
        }
    }
}

#[cfg(test)]
#[path = "fetch_sessions_tests.rs"]
mod tests;
