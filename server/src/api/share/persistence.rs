//! Keeps a share partition and its stored state in step, with one request to the coordinator at a time, and writes its dead letters.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use millrace_coordinators::share::config::{DeliveryRules, OffsetReset};
use millrace_coordinators::share::partition::{Revision, SharePartition};
use millrace_coordinators::share::state::{ShareKey, StateUpdate, StoredState};
use millrace_engine::shard::call::{EpochQuery, FindEpochEnds, OffsetQuery, OffsetSpec, ReadError};
use millrace_formats::types::{LeaderEpoch, Nanos, Offset};
use millrace_io::event::Slot;

use super::hosted::{Hosted, RETRY_MS, check_current, rules_of, settle, unload};
use super::waiting::{self, isolation};
use super::{dead_letters, state_store};
use crate::api::Broker;
use crate::api::other_shards::{Started, on_shard};
use crate::protocol::ErrorCode;
use crate::remote_reads;

/// The longest pause between two attempts to write dead letters.
const DEAD_LETTER_RETRY_MS_MAX: u64 = 5_000;
/// How many share partitions of a shard read their state at a time. That bounds the memory when many groups start together.
const READS_MAX: usize = 1_000;
const WARNING_INTERVAL_MS: u64 = 10_000;
/// For how long after its last request to the coordinator a leader assumes that it has missed no notice of a deletion.
pub(super) const TRUST_MS: u64 = 3_000;
const DISCARD_POLL_MS: u64 = 5;

/// Gets the result of the write that an acknowledgement waits for.
pub(super) type Stored = Rc<Slot<Result<(), ErrorCode>>>;

#[derive(Default)]
pub(super) struct Persistence {
    is_running: Cell<bool>,
    is_writing_dead_letters: Cell<bool>,
    /// Whether the stored state is known to be the one in memory. Nothing is delivered otherwise.
    is_confirmed: Cell<bool>,
    /// Whether the state may have changed since the last read began.
    is_doubted: Cell<bool>,
    has_failed: Cell<bool>,
    /// The leader epoch in which the state was last compared with the log.
    epoch: Cell<LeaderEpoch>,
    trusted_until: Cell<Nanos>,
    /// The end of the log, if the state describes later offsets.
    lost_from: Cell<Option<Offset>>,
    waiters: RefCell<Vec<(Revision, Stored)>>,
}

/// The fields of a [`Persistence`] at rest.
#[derive(Default)]
pub(super) struct Confirmation {
    is_confirmed: bool,
    has_failed: bool,
    epoch: LeaderEpoch,
    trusted_until: Nanos,
    lost_from: Option<Offset>,
}

/// The reads of stored states on one shard.
#[derive(Default)]
pub(super) struct StateReads {
    running: Cell<usize>,
    queued: RefCell<VecDeque<Rc<Hosted>>>,
    /// Failures are not logged until then.
    quiet_until: Cell<Nanos>,
}

impl Persistence {
    pub fn new(known: Confirmation) -> Self {
        Self {
            is_confirmed: known.is_confirmed.into(),
            has_failed: known.has_failed.into(),
            epoch: known.epoch.into(),
            trusted_until: known.trusted_until.into(),
            lost_from: known.lost_from.into(),
            ..Self::default()
        }
    }

    pub fn confirmation(&self) -> Confirmation {
        Confirmation {
            is_confirmed: self.is_confirmed.get(),
            has_failed: self.has_failed.get(),
            epoch: self.epoch.get(),
            trusted_until: self.trusted_until.get(),
            lost_from: self.lost_from.get(),
        }
    }

    pub fn is_at_rest(&self) -> bool {
        !self.is_running.get()
            && !self.is_writing_dead_letters.get()
            && self.waiters.borrow().is_empty()
    }

    pub fn allows_delivery(&self) -> bool {
        self.is_confirmed.get()
    }

    /// Reads the state again before the next delivery or write.
    pub fn confirm(&self) {
        self.is_confirmed.set(false);
        self.is_doubted.set(true);
    }

    /// Forgets the offsets from `log_end` on, whose records were lost in an unclean election or a repair. New records would be skipped.
    pub fn rewind(&self, log_end: Offset) {
        self.lost_from.set(Some(log_end));
        self.confirm();
    }

    pub fn wait_for(&self, revision: Revision) -> Stored {
        let stored = Stored::default();
        self.waiters.borrow_mut().push((revision, Rc::clone(&stored)));
        stored
    }

    pub fn fail_waiters(&self, error: ErrorCode) {
        self.waiters.take().into_iter().for_each(|(_, stored)| stored.put(Err(error)));
    }
}

/// Unloads a share partition whose state was deleted or replaced. It waits for the request in flight, because no epoch would fence that
/// in a new group of the same name.
pub(super) fn discard(broker: &Rc<Broker>, key: ShareKey) -> Started<()> {
    on_shard(broker, broker.client.owner(key.partition), |broker| async move {
        if broker.client.moved_to(key.partition).is_some() {
            return discard(&broker, key).await;
        }
        let Some(hosted) = broker.share.partitions.get(&key.group, key.partition) else { return };
        unload(&broker, &hosted);
        let env = broker.client.env();
        let deadline = env.now().plus_ms(TRUST_MS);
        while hosted.persistence.is_running.get() && env.now() < deadline {
            env.sleep_until(env.now().plus_ms(DISCARD_POLL_MS)).await;
        }
    })
}

pub(super) fn start_work(broker: &Rc<Broker>, hosted: &Rc<Hosted>) {
    let (own, env) = (&hosted.persistence, broker.client.env());
    if hosted.with(|records| records.failed().next().is_some()) == Some(true)
        && !own.is_writing_dead_letters.replace(true)
    {
        env.spawn(write_dead_letters(Rc::clone(broker), Rc::clone(hosted)));
    }
    if own.is_running.get() || (own.has_failed.get() && hosted.pause.get().is_some()) {
        return;
    }
    if own.is_confirmed.get() && hosted.with(|records| records.unstored().is_some()) == Some(true) {
        own.is_running.set(true);
        let (broker, hosted) = (Rc::clone(broker), Rc::clone(hosted));
        env.spawn(async move { finish(&broker, &hosted, write(&broker, &hosted).await) });
    } else if !own.is_confirmed.get() {
        own.is_running.set(true);
        let reads = &broker.share.state_reads;
        reads.queued.borrow_mut().push_back(Rc::clone(hosted));
        if reads.running.get() < READS_MAX {
            reads.running.update(|count| count + 1);
            env.spawn(read_queued(Rc::clone(broker)));
        }
    }
}

async fn read_queued(broker: Rc<Broker>) {
    let reads = &broker.share.state_reads;
    let next = || reads.queued.borrow_mut().pop_front();
    while let Some(hosted) = next() {
        if check_current(&broker, &hosted) {
            finish(&broker, &hosted, read(&broker, &hosted).await);
        } else {
            hosted.persistence.is_running.set(false);
        }
    }
    reads.running.update(|count| count - 1);
}

fn finish(broker: &Rc<Broker>, hosted: &Rc<Hosted>, result: Result<(), ErrorCode>) {
    let own = &hosted.persistence;
    own.is_running.set(false);
    own.has_failed.set(result.is_err());
    own.trusted_until.set(broker.client.env().now().plus_ms(TRUST_MS));
    if let Err(error) = result {
        own.confirm();
        let reported = match error {
            ErrorCode::FencedStateEpoch => return unload(broker, hosted),
            ErrorCode::FencedLeaderEpoch => ErrorCode::NotLeaderOrFollower,
            ErrorCode::KafkaStorageError => error,
            // The coordinator has no state: the group has not been assigned the partition, or its offsets were deleted.
            ErrorCode::InvalidRequest | ErrorCode::GroupIdNotFound => ErrorCode::UnknownServerError,
            // Fetches wait, because clients do not expect the errors of a coordinator.
            _ => ErrorCode::None,
        };
        let (now, quiet_until) = (broker.client.env().now(), &broker.share.state_reads.quiet_until);
        if now >= quiet_until.get() {
            quiet_until.set(now.plus_ms(WARNING_INTERVAL_MS));
            tracing::warn!(key = ?hosted.key, error = error.name(),
                "cannot read or write the state of a share partition (if this persists, check __share_group_state, or delete the \
                 offsets of the group)");
        }
        hosted.pause.set(Some((now.plus_ms(RETRY_MS), reported)));
        if reported == ErrorCode::None {
            own.fail_waiters(ErrorCode::CoordinatorNotAvailable);
        } else {
            own.fail_waiters(reported);
            hosted.records.take();
            waiting::wake_all(broker, hosted);
        }
    }
    settle(broker, hosted);
}

async fn write(broker: &Rc<Broker>, hosted: &Rc<Hosted>) -> Result<(), ErrorCode> {
    let (own, now) = (&hosted.persistence, broker.client.env().now());
    if broker.config.cluster.is_some() && now >= own.trusted_until.get() {
        let state = state_store::read(broker, &hosted.key, own.epoch.get()).await?;
        if hosted.with(|records| records.continues(&state)) != Some(true) {
            return Err(ErrorCode::FencedStateEpoch);
        }
    }
    let Some((revision, update)) = hosted.with(|it| it.next_update(own.epoch.get())).flatten()
    else {
        return Ok(());
    };
    let start_offset = update.start_offset;
    state_store::write(broker, &hosted.key, update).await?;
    // No epoch fences this write if the partition has moved to another shard meanwhile.
    check_current(broker, hosted);
    hosted.with(|records| records.on_stored(revision, start_offset));
    let mut waiters = hosted.persistence.waiters.borrow_mut();
    waiters
        .extract_if(.., |(wanted, _)| *wanted <= revision)
        .for_each(|(_, stored)| stored.put(Ok(())));
    Ok(())
}

async fn read(broker: &Broker, hosted: &Hosted) -> Result<(), ErrorCode> {
    let (own, epoch) = (&hosted.persistence, hosted.leader_epoch.get());
    own.is_doubted.set(false);
    let mut state = state_store::read(broker, &hosted.key, epoch).await?;
    // Only once, so that a stream of new sessions cannot hold up deliveries.
    if own.is_doubted.get() {
        state = state_store::read(broker, &hosted.key, epoch).await?;
    }
    let log_end = match continues(broker, hosted, epoch, &state).await? {
        true => own.lost_from.get(),
        false => Some(common_end(broker, hosted, epoch, state.log_epoch).await?),
    };
    if let Some(log_end) = log_end.filter(|_| !hosted.is_unloaded.get()) {
        load(broker, hosted, epoch, state, log_end).await?;
    }
    own.epoch.set(epoch);
    own.is_confirmed.set(hosted.leader_epoch.get() == epoch);
    Ok(())
}

/// Whether the state in memory, with its locks, is still valid in `epoch`.
async fn continues(
    broker: &Broker,
    hosted: &Hosted,
    epoch: LeaderEpoch,
    state: &StoredState,
) -> Result<bool, ErrorCode> {
    let end = hosted.with(|records| records.continues(state).then(|| records.end_offset()));
    let (Some(end), earlier) = (end.flatten(), hosted.persistence.epoch.get()) else {
        return Ok(false);
    };
    // Another broker may have led in the epochs between. That is harmless if it has changed neither the state nor these records.
    let is_own = epoch - earlier <= 1 || (0..=earlier).contains(&state.log_epoch);
    Ok(is_own && end <= common_end(broker, hosted, epoch, earlier).await?)
}

/// Replaces the state in memory with the part of the stored one before `log_end`.
async fn load(
    broker: &Broker,
    hosted: &Hosted,
    epoch: LeaderEpoch,
    mut state: StoredState,
    log_end: Offset,
) -> Result<(), ErrorCode> {
    let own = &hosted.persistence;
    if state.truncate(log_end) {
        tracing::warn!(key = ?hosted.key, offset = log_end, "a share group was ahead of its partition, and moves back");
        state_store::initialize(broker, &hosted.key, state.state_epoch, state.start_offset).await?;
        // That has removed the leader epoch, which only a read stores.
        state_store::read(broker, &hosted.key, epoch).await?;
        write_whole(broker, hosted, epoch, &state).await?;
    }
    let rules = rules_of(broker, &hosted.key.group);
    if state.start_offset < 0 {
        state.start_offset =
            reset_offset(broker, hosted, &rules).await.ok_or(ErrorCode::OffsetNotAvailable)?;
        write_whole(broker, hosted, epoch, &state).await?;
    }
    own.fail_waiters(ErrorCode::NotLeaderOrFollower);
    own.lost_from.set(None);
    hosted
        .records
        .replace((!hosted.is_unloaded.get()).then(|| SharePartition::load(&state, rules)));
    Ok(())
}

/// Up to where the log is the same as in an earlier `epoch`. After a loss of records, later offsets have been given to new ones.
async fn common_end(
    broker: &Broker,
    hosted: &Hosted,
    current_epoch: LeaderEpoch,
    epoch: LeaderEpoch,
) -> Result<Offset, ErrorCode> {
    if !(0..current_epoch).contains(&epoch) {
        return Ok(Offset::MAX);
    }
    let query = EpochQuery { partition: hosted.key.partition, current_epoch, epoch };
    match broker.client.call(broker.client.shard(), FindEpochEnds(vec![query])).await.pop() {
        Some(Ok(end)) => Ok(if end.end_offset < 0 { Offset::MAX } else { end.end_offset }),
        Some(Err(ReadError::Storage)) => Err(ErrorCode::KafkaStorageError),
        _ => Err(ErrorCode::OffsetNotAvailable),
    }
}

async fn write_whole(
    broker: &Broker,
    hosted: &Hosted,
    leader_epoch: LeaderEpoch,
    state: &StoredState,
) -> Result<(), ErrorCode> {
    let StoredState { state_epoch, start_offset, batches, .. } = state.clone();
    let update = StateUpdate {
        state_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count: 0,
        batches,
    };
    state_store::write(broker, &hosted.key, update).await
}

/// Applies `share.auto.offset.reset`.
async fn reset_offset(broker: &Broker, hosted: &Hosted, rules: &DeliveryRules) -> Option<Offset> {
    let spec = match rules.reset {
        OffsetReset::Earliest => OffsetSpec::Earliest,
        OffsetReset::Latest => OffsetSpec::Latest,
        OffsetReset::ByDuration(ms) => {
            OffsetSpec::AtTime(broker.client.env().wall_ms().saturating_sub(ms).max(0))
        }
    };
    let query = |spec| OffsetQuery {
        partition: hosted.key.partition,
        spec,
        leader_epoch: hosted.leader_epoch.get(),
        isolation: isolation(rules),
    };
    let queries = [query(spec), query(OffsetSpec::Latest)];
    let found = remote_reads::list_offsets(&broker.client, &queries, None).await;
    found.into_iter().map_while(Result::ok).map(|found| found.offset).find(|offset| *offset >= 0)
}

/// Tries until the records have their dead letters, or the group no longer wants any.
async fn write_dead_letters(broker: Rc<Broker>, hosted: Rc<Hosted>) {
    let (env, key, mut pause_ms) = (broker.client.env(), &hosted.key, RETRY_MS);
    let mut last_error = String::new();
    while check_current(&broker, &hosted)
        && let Some(failed) =
            hosted.with(|records| Vec::from_iter(records.failed())).filter(|it| !it.is_empty())
    {
        let rules = rules_of(&broker, &key.group);
        let written = match &rules.dead_letters {
            Some(target) => dead_letters::write(&broker, key, target, &failed).await,
            None => Ok(Offset::MAX),
        };
        match written {
            Ok(end) => {
                hosted.with(|records| {
                    records.rules = rules;
                    records.archive(env.now(), &failed, end);
                });
                settle(&broker, &hosted);
                pause_ms = RETRY_MS;
            }
            Err(error) => {
                if pause_ms == RETRY_MS || error != last_error {
                    tracing::warn!(
                        group = &*key.group,
                        topic =
                            broker.image().topics.by_id(key.partition.topic_id).map(|it| &*it.name),
                        partition = key.partition.partition,
                        error,
                        "cannot write dead letters: their records stay unfinished until it succeeds"
                    );
                }
                last_error = error;
                env.sleep_until(env.now().plus_ms(pause_ms)).await;
                hosted.persistence.confirm();
                settle(&broker, &hosted);
                pause_ms = (2 * pause_ms).min(DEAD_LETTER_RETRY_MS_MAX);
            }
        }
    }
    hosted.persistence.is_writing_dead_letters.set(false);
}
