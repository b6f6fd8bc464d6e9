//! The state machine: stores what [`super::transitions`] decides, sends markers, and handles deadlines.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_base::limits::{
    MARKER_LATE_MS, MARKER_RETRY_MS_MAX, MARKER_RETRY_MS_MIN, TRANSACTION_WAITING_CALLS_MAX,
};
use millrace_formats::record::batches::RecordBatch;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Clock, LeaderEpoch, Nanos, ProducerId, TimestampMs, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::delta::MetadataDelta;

use super::call::{
    AddPartitions, EndTransaction, InitProducer, ListTransactions, ListedTransaction,
    TransactionCall, TransactionError, TransactionReply,
};
use super::config::TransactionConfig;
use super::record::{self, TransactionRecord};
use super::state::{Transaction, TransactionState};
use super::store::{TransactionStats, TransactionStore};
use crate::coordinator::budget::{Charge, Growth, ProducerBudget};
use crate::coordinator::{
    Action, Coordinator, CoordinatorRecord, Markers, ProducerIdAndEpoch, SendError, Token,
    split_into_batches, stored_bytes,
};

type Actions = Vec<Action<TransactionReply>>;

/// Coordinates the transactional ids of one partition of `__transaction_state`.
///
/// The state changes when its record is appended, so the next change need not wait for a flush. Producers get replies, and partitions
/// get markers, only after the records that they depend on are committed.
#[derive(Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    partition: TopicPartition,
    /// The leader epoch of the partition. It lets other partitions refuse the markers of earlier coordinators.
    epoch: LeaderEpoch,
    /// The level of `transaction.version`.
    level: i16,
    batch_bytes_max: usize,
    store: TransactionStore,
    /// Appends that are not committed yet, each with the transactions whose markers wait for it.
    appends: VecDeque<Vec<Arc<str>>>,
    committed: u64,
    /// Markers that have no result yet, with the pause before the next attempt in milliseconds.
    sends: BTreeMap<Token, (Arc<str>, u64)>,
    next_send: u64,
    retries: BTreeSet<(Nanos, Arc<str>, u64)>,
    /// Calls that wait for the markers of the previous transaction, in the order of their deadlines.
    waiting: Vec<(Nanos, Token, TransactionCall)>,
    timeout_check: Nanos,
    /// Whether a stall has put off `timeout_check`.
    is_timeout_check_postponed: bool,
    expiration_check: Nanos,
}

impl Coordinator for TransactionCoordinator {
    type Call = TransactionCall;
    type Reply = TransactionReply;
    type Metadata = Arc<MetadataImage>;
    type Delta = MetadataDelta;

    const NAME: &'static str = "transaction coordinator";

    fn is_write(call: &TransactionCall) -> bool {
        matches!(call, TransactionCall::Init(_) | TransactionCall::Add(_) | TransactionCall::End(_))
    }

    fn replay(&mut self, batch: &RecordBatch<'_>) -> usize {
        if batch.header.is_control() {
            return 0;
        }
        let mut malformed = 0;
        for found in batch.records() {
            match found.ok().and_then(|found| record::decode(found.key?, found.value).ok()) {
                Some(TransactionRecord::State(id, state)) => self.store.set(&id, state, 0),
                Some(TransactionRecord::Removed(id)) => self.store.remove(&id),
                Some(TransactionRecord::Unknown) => {}
                None => malformed += 1,
            }
        }
        malformed
    }

    fn on_loaded(&mut self, clock: Clock, metadata: &Arc<MetadataImage>, actions: &mut Actions) {
        self.read_metadata(metadata);
        self.store.id_memory.mark_loaded();
        // The end of the log may not be committed, and the next leader may lack it. Markers and replies for open transactions
        // therefore wait for a new append, which repeats the state of one of them.
        let open: Vec<_> = self.store.open().map(|(id, it)| (Arc::clone(id), it.clone())).collect();
        if let Some((id, transaction)) = open.first() {
            let repeated = record::encode(id, Some(transaction), self.level, clock.wall_ms);
            let ending = open.iter().filter(|(_, transaction)| transaction.state.is_ending());
            self.append(vec![repeated], ending.map(|(id, _)| Arc::clone(id)).collect(), actions);
        }
        for (id, transaction) in open {
            self.store.set(&id, transaction, self.appended());
        }
        self.schedule_checks(clock.monotonic);
    }

    fn on_metadata(
        &mut self,
        _clock: Clock,
        metadata: &Arc<MetadataImage>,
        _delta: &MetadataDelta,
        _actions: &mut Actions,
    ) {
        self.read_metadata(metadata);
    }

    fn on_marker(&mut self, _producer_id: ProducerId, _is_commit: bool) {
        self.appends.push_back(Vec::new());
    }

    fn call(&mut self, clock: Clock, token: Token, call: TransactionCall, actions: &mut Actions) {
        let deadline = clock.monotonic.plus_ms(self.config.wait_ms_max);
        if deadline > clock.monotonic && self.should_wait(&call, clock.wall_ms) {
            self.waiting.push((deadline, token, call));
        } else {
            self.answer(clock, token, &call, actions);
        }
    }

    fn on_committed(&mut self, clock: Clock, actions: &mut Actions) {
        let Some(decided) = self.appends.pop_front() else { return };
        self.committed += 1;
        for id in decided {
            self.send_markers(clock, id, MARKER_RETRY_MS_MIN, actions);
        }
    }

    fn on_sent(
        &mut self,
        clock: Clock,
        token: Token,
        result: Result<(), SendError>,
        actions: &mut Actions,
    ) {
        let Some((id, pause_ms)) = self.sends.remove(&token) else { return };
        let Err(SendError { partitions }) = result else {
            return self.complete(clock, &id, actions);
        };
        let Some(stored) = self.store.get(&id) else { return };
        let mut rest = Transaction { partitions: BTreeMap::new(), ..stored.transaction.clone() };
        rest.add(partitions);
        self.store.set(&id, rest, stored.appends);
        let next_pause_ms = (2 * pause_ms).min(MARKER_RETRY_MS_MAX);
        self.retries.insert((clock.monotonic.plus_ms(pause_ms), id, next_pause_ms));
    }

    fn on_stall_ended(&mut self, clock: Clock, _stall_ms: u64) {
        // Producers whose EndTxn was queued behind the stall get a chance before their transactions are aborted. They get only one,
        // because a disk that stalls often would keep abandoned transactions open forever.
        if self.timeout_check != Nanos::NEVER && !self.is_timeout_check_postponed {
            self.timeout_check = clock.monotonic.plus_ms(self.config.timeout_check_ms);
            self.is_timeout_check_postponed = true;
        }
    }

    fn next_deadline(&self) -> Nanos {
        let retry = self.retries.first().map(|(at, ..)| *at);
        let waiting = self.waiting.first().map(|(at, ..)| *at);
        retry
            .into_iter()
            .chain(waiting)
            .fold(self.timeout_check.min(self.expiration_check), Ord::min)
    }

    fn tick(&mut self, clock: Clock, actions: &mut Actions) {
        let now = clock.monotonic;
        while self.retries.first().is_some_and(|(at, ..)| *at <= now)
            && let Some((_, id, pause_ms)) = self.retries.pop_first()
        {
            self.send_markers(clock, id, pause_ms, actions);
        }
        let due = self.waiting.partition_point(|(deadline, ..)| *deadline <= now);
        for (_, token, call) in self.waiting.drain(..due).collect::<Vec<_>>() {
            self.answer(clock, token, &call, actions);
        }
        if self.timeout_check <= now {
            self.timeout_check = Nanos::NEVER;
            self.is_timeout_check_postponed = false;
            self.abort_timed_out(clock.wall_ms, actions);
        }
        if self.expiration_check <= now {
            self.expiration_check = Nanos::NEVER;
            self.remove_expired(clock.wall_ms, actions);
        }
        self.schedule_checks(now);
    }

    fn unload(&mut self, actions: &mut Actions) {
        let refuse = |(_, token, call): (_, _, TransactionCall)| {
            Action::Reply(token, call.refusal(TransactionError::NotCoordinator))
        };
        actions.extend(self.waiting.drain(..).map(refuse));
    }
}

fn check_memory(memory: &Charge, growth: Growth, what: &str) -> Result<(), TransactionError> {
    if memory.budget.has_room(growth, 1) {
        return Ok(());
    }
    let remedy = ProducerBudget::REMEDY;
    tracing::warn!("the memory for producers is used up, so new {what} wait ({remedy})");
    Err(TransactionError::Full)
}

impl TransactionCoordinator {
    /// Creates the coordinator of a partition, without transactional ids.
    #[must_use]
    pub fn new(
        config: TransactionConfig,
        partition: TopicPartition,
        budget: ProducerBudget,
    ) -> Self {
        Self {
            config,
            partition,
            epoch: 0,
            level: 0,
            batch_bytes_max: usize::MAX,
            store: TransactionStore::new(budget),
            appends: VecDeque::new(),
            committed: 0,
            sends: BTreeMap::new(),
            next_send: 0,
            retries: BTreeSet::new(),
            waiting: Vec::new(),
            timeout_check: Nanos::NEVER,
            is_timeout_check_postponed: false,
            expiration_check: Nanos::NEVER,
        }
    }

    /// Sets `max.message.bytes` of `__transaction_state`, which can change at any time.
    pub const fn set_batch_bytes_max(&mut self, bytes: usize) {
        self.batch_bytes_max = bytes;
    }

    /// What monitoring wants to know.
    #[must_use]
    pub fn stats(&self) -> TransactionStats {
        self.store.stats()
    }

    fn read_metadata(&mut self, metadata: &MetadataImage) {
        self.level = metadata.features.transaction_version();
        if let Some(partition) = metadata.topics.partition(self.partition) {
            self.epoch = partition.leader_epoch;
        }
    }

    fn appended(&self) -> u64 {
        self.committed + self.appends.len() as u64
    }

    /// Whether a call would only be told to come again, because markers are being written. Before that, it would wait for the
    /// log, and only the runtime limits that time.
    ///
    /// No call waits for late markers, because another broker sends the calls of many producers in one request.
    fn should_wait(&self, call: &TransactionCall, now_ms: TimestampMs) -> bool {
        let ends_soon = |it: &Transaction| {
            it.state.is_ending() && now_ms.saturating_sub(it.updated_ms) < MARKER_LATE_MS
        };
        let stored = call.transactional_id().and_then(|id| self.store.get(id));
        Self::is_write(call)
            && self.waiting.len() < TRANSACTION_WAITING_CALLS_MAX
            && stored.is_some_and(|it| ends_soon(&it.transaction) && it.appends <= self.committed)
    }

    fn answer(
        &mut self,
        clock: Clock,
        token: Token,
        call: &TransactionCall,
        actions: &mut Actions,
    ) {
        let id = call.transactional_id();
        if id.is_some_and(|id| id.is_empty()) {
            let reply = call.refusal(TransactionError::InvalidTransactionalId);
            return actions.push(Action::Reply(token, reply));
        }
        let now_ms = clock.wall_ms;
        let reply = match call {
            TransactionCall::Init(call) => TransactionReply::Init(self.init(call, now_ms, actions)),
            TransactionCall::Add(call) => TransactionReply::Add(self.add(call, now_ms, actions)),
            TransactionCall::End(call) => TransactionReply::End(self.end(call, now_ms, actions)),
            TransactionCall::Verify(call) => TransactionReply::Verify(
                self.find(&call.transactional_id).and_then(|found| found.verify(call)),
            ),
            TransactionCall::Describe(call) => {
                let found = self.find(&call.0).cloned().map_err(|_| TransactionError::NotFound);
                return actions.push(Action::Reply(token, TransactionReply::Describe(found)));
            }
            TransactionCall::List(call) => TransactionReply::List(self.list(call, now_ms)),
        };
        let stored = id.and_then(|id| self.store.get(id));
        actions.push(if stored.is_some_and(|stored| stored.appends > self.committed) {
            Action::ReplyWhenCommitted(token, reply)
        } else {
            Action::Reply(token, reply)
        });
        self.schedule_checks(clock.monotonic);
    }

    fn find(&self, id: &str) -> Result<&Transaction, TransactionError> {
        let found = self.store.get(id).map(|stored| &stored.transaction);
        found.ok_or(TransactionError::InvalidProducerIdMapping)
    }

    fn init(
        &mut self,
        call: &InitProducer,
        now_ms: TimestampMs,
        actions: &mut Actions,
    ) -> Result<ProducerIdAndEpoch, TransactionError> {
        let id = &call.transactional_id;
        if id.len() > record::ID_BYTES_MAX {
            return Err(TransactionError::InvalidTransactionalId);
        }
        if !(1..=self.config.timeout_ms_max).contains(&call.timeout_ms) {
            return Err(TransactionError::InvalidTimeout);
        }
        let next = if let Ok(current) = self.find(id) {
            current.init(call, self.level, now_ms)?
        } else {
            check_memory(&self.store.id_memory, Growth::Newcomer, "transactional ids")?;
            Transaction::first(call, now_ms)?
        };
        let (producer, is_aborting) = (next.producer, next.state.is_ending());
        self.change(id, next, now_ms, actions);
        if is_aborting { Err(TransactionError::ConcurrentTransactions) } else { Ok(producer) }
    }

    fn add(
        &mut self,
        call: &AddPartitions,
        now_ms: TimestampMs,
        actions: &mut Actions,
    ) -> Result<(), TransactionError> {
        let id = &call.transactional_id;
        let current = self.find(id)?;
        let Some(next) = current.add_partitions(call, now_ms)? else { return Ok(()) };
        let growth = if current.partitions.is_empty() { Growth::Newcomer } else { Growth::Member };
        // Produce requests pass this error on as one that clients retry.
        check_memory(&self.store.partition_memory, growth, "partitions of open transactions")
            .map_err(|_| TransactionError::ConcurrentTransactions)?;
        let encoded = record::encode(id, Some(&next), self.level, now_ms);
        if HEADER_BYTES + stored_bytes(&encoded) > self.batch_bytes_max {
            return Err(TransactionError::TooLarge);
        }
        self.store_record(id, next, encoded, actions);
        Ok(())
    }

    fn end(
        &mut self,
        call: &EndTransaction,
        now_ms: TimestampMs,
        actions: &mut Actions,
    ) -> Result<ProducerIdAndEpoch, TransactionError> {
        let id = &call.transactional_id;
        if let Some(next) = self.find(id)?.end(call, now_ms)? {
            self.change(id, next, now_ms, actions);
        }
        self.find(id).map(Transaction::next_producer)
    }

    fn list(&self, call: &ListTransactions, now_ms: TimestampMs) -> Vec<ListedTransaction> {
        let passes = |it: &Transaction| {
            call.states.as_ref().is_none_or(|states| states.contains(&it.state))
                && call.producer_ids.as_ref().is_none_or(|ids| ids.contains(&it.producer.id))
                && call.older_than_ms.is_none_or(|age| now_ms.saturating_sub(it.start_ms) > age)
        };
        let listed = |(id, it): (&Arc<str>, &Transaction)| ListedTransaction {
            transactional_id: Arc::clone(id),
            producer_id: it.producer.id,
            state: it.state,
        };
        self.store.iter().filter(|(_, transaction)| passes(transaction)).map(listed).collect()
    }

    fn change(&mut self, id: &Arc<str>, next: Transaction, now_ms: TimestampMs, out: &mut Actions) {
        let encoded = record::encode(id, Some(&next), self.level, now_ms);
        self.store_record(id, next, encoded, out);
    }

    fn store_record(
        &mut self,
        id: &Arc<str>,
        next: Transaction,
        encoded: CoordinatorRecord,
        actions: &mut Actions,
    ) {
        let decided = next.state.is_ending().then(|| Arc::clone(id));
        self.append(vec![encoded], decided.into_iter().collect(), actions);
        self.store.set(id, next, self.appended());
    }

    fn append(
        &mut self,
        records: Vec<CoordinatorRecord>,
        decided: Vec<Arc<str>>,
        out: &mut Actions,
    ) {
        self.appends.push_back(decided);
        out.push(Action::Append { records, producer: None, replies: Vec::new() });
    }

    /// Sends the markers of a transaction whose outcome is committed.
    fn send_markers(&mut self, clock: Clock, id: Arc<str>, pause_ms: u64, actions: &mut Actions) {
        let Ok(transaction) = self.find(&id) else { return };
        if transaction.partitions.is_empty() {
            return self.complete(clock, &id, actions);
        }
        let commit = transaction.state == TransactionState::PrepareCommit;
        let markers = Markers {
            producer: transaction.producer,
            end: EndTransactionMarker { commit, coordinator_epoch: self.epoch },
            transaction_version: transaction.transaction_version,
            decided_ms: Some(transaction.updated_ms),
            partitions: transaction.named_partitions(),
        };
        let token = Token(self.next_send);
        self.next_send += 1;
        self.sends.insert(token, (id, pause_ms));
        actions.push(Action::Send { markers, token });
    }

    /// All partitions have their marker. The records of the calls that have waited for that share a flush with this one.
    fn complete(&mut self, clock: Clock, id: &Arc<str>, actions: &mut Actions) {
        let Ok(transaction) = self.find(id) else { return };
        self.change(id, transaction.completed(clock.wall_ms), clock.wall_ms, actions);
        let is_same =
            |(.., call): &mut (_, _, TransactionCall)| call.transactional_id() == Some(id);
        for (_, token, call) in self.waiting.extract_if(.., is_same).collect::<Vec<_>>() {
            self.answer(clock, token, &call, actions);
        }
    }

    fn abort_timed_out(&mut self, now_ms: TimestampMs, actions: &mut Actions) {
        let late = self.store.open().filter(|(_, transaction)| transaction.has_timed_out(now_ms));
        let aborted = late.map(|(id, it)| (Arc::clone(id), it.fenced(self.level, now_ms)));
        for (id, next) in aborted.collect::<Vec<_>>() {
            let timeout_ms = next.timeout_ms;
            tracing::info!(
                transactional_id = &*id,
                timeout_ms,
                "aborting a transaction that has timed out"
            );
            self.change(&id, next, now_ms, actions);
        }
    }

    fn remove_expired(&mut self, now_ms: TimestampMs, actions: &mut Actions) {
        let cutoff_ms = now_ms.saturating_sub(self.config.id_expiration_ms);
        let is_expired = |it: &Transaction| !it.state.is_open() && it.updated_ms <= cutoff_ms;
        let expired = self.store.iter().filter(|(_, transaction)| is_expired(transaction));
        let mut tombstones = Vec::new();
        for id in expired.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            tombstones.push(record::encode(&id, None, self.level, now_ms));
            self.store.remove(&id);
        }
        for batch in split_into_batches(tombstones, self.batch_bytes_max) {
            self.append(batch, Vec::new(), actions);
        }
    }

    /// Sets the periodic checks, but only while they have something to look at.
    fn schedule_checks(&mut self, now: Nanos) {
        let stats = self.store.stats();
        if stats.open > 0 && self.timeout_check == Nanos::NEVER {
            self.timeout_check = now.plus_ms(self.config.timeout_check_ms.max(1));
        }
        if stats.ids > 0 && self.expiration_check == Nanos::NEVER {
            self.expiration_check = now.plus_ms(self.config.id_expiration_check_ms.max(1));
        }
    }
}
