//! Copies a fixed set of partitions from one broker of the source, in an incremental session like that of a follower.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millrace_client::partition::NamedPartition;
use millrace_engine::rpc::ShardClient;
use millrace_engine::shard::call::{
    ChangeMirrored, InspectMirrored, Isolation, MirrorError, MirrorItem, MirroredLog, ReadItem,
    ReplicaPosition, ReplicationError,
};
use millrace_formats::codec::Str;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Nanos, Offset, TimestampMs, TopicId, TopicPartition};
use millrace_io::event::race;

use super::cursor::{Batches, Cursor};
use super::gap::Gap;
use super::plan::{Assignment, Status};
use super::source::{EARLIEST, LATEST, Source, SourceView, check};
use super::tombstones::Retentions;
use crate::cluster::connection::{HostPort, NodeConnection};
use crate::cluster::fetched_partitions::{FetchedPartitions, Session};
use crate::limits::REPLICA_RETRY_MS_MIN;
use crate::protocol::messages::fetch::{FetchRequestPartition, FetchResponsePartition};
use crate::protocol::messages::{FetchRequest, FetchResponse};
use crate::protocol::{ApiKey, ErrorCode};
use crate::remote_reads;

const WAIT_MS: u64 = 500;
const RETRY_MS_MAX: u64 = 2_000;
/// A partition whose followers are slow delays the others of its fetcher only this long.
const STORE_TIMEOUT_MS: u64 = 2_000;
const BUSY_RETRY_MS: u64 = 2;
const PARTITION_BYTES_MIN: i32 = 1 << 20;
/// The last version of Fetch with the names of topics.
const FETCH_BY_NAME: i16 = 12;

/// The state of a partition. It outlives a fetcher that is replaced because of other partitions.
pub(super) struct PartitionCopy {
    pub task: Assignment,
    pub status: RefCell<Status>,
    /// `None` until the log has been inspected, which is repeated after every error.
    cursor: Cell<Option<Cursor>>,
    /// [`Cursor::complete_ms`] before the last error.
    complete_ms: Cell<TimestampMs>,
}

impl PartitionCopy {
    /// `earlier` had another leader or other settings.
    pub fn new(task: Assignment, earlier: Option<&Rc<Self>>) -> Self {
        let earlier = earlier.filter(|it| it.task.began_ms == task.began_ms);
        Self {
            complete_ms: Cell::new(earlier.map_or(task.began_ms, |it| it.complete_ms())),
            task,
            status: RefCell::default(),
            cursor: Cell::new(None),
        }
    }

    fn complete_ms(&self) -> TimestampMs {
        self.cursor.get().map_or(self.complete_ms.get(), |cursor| cursor.complete_ms)
    }

    fn has_failed(&self) -> bool {
        matches!(*self.status.borrow(), Status::Failed { .. })
    }

    fn interrupt(&self, status: Status) {
        self.cursor.take().inspect(|cursor| self.complete_ms.set(cursor.complete_ms));
        if !self.has_failed() {
            self.status.replace(status);
        }
    }

    const fn position(&self, offset: Offset) -> ReplicaPosition {
        ReplicaPosition {
            leader_epoch: self.task.source_epoch,
            offset,
            last_epoch: -1,
            log_start_offset: -1,
        }
    }
}

pub(super) struct Fetcher {
    pub client: ShardClient,
    pub source: Source,
    pub address: HostPort,
    pub response_bytes: i32,
    pub copies: BTreeMap<TopicPartition, Rc<PartitionCopy>>,
    pub notify: Rc<dyn Fn()>,
}

fn retry_ms(failures: u32) -> u64 {
    (REPLICA_RETRY_MS_MIN << failures.min(16)).min(RETRY_MS_MAX)
}

impl Fetcher {
    pub async fn run(self) {
        let (env, mut failures) = (self.client.env(), 0_u32);
        loop {
            let began = env.now();
            let error = match self.source.connect(&self.address).await {
                Ok(connection) => Transfer::new(&self, connection).run().await,
                Err(error) => error,
            };
            // The next connection may reach another process.
            self.copies.values().for_each(|copy| copy.interrupt(Status::Delayed(error.clone())));
            (self.notify)();
            failures = if env.now().ms_since(began) > RETRY_MS_MAX {
                0
            } else {
                failures.saturating_add(1)
            };
            self.sleep(retry_ms(failures)).await;
        }
    }

    async fn sleep(&self, ms: u64) {
        self.client.env().sleep_until(self.client.env().now().plus_ms(ms)).await;
    }

    /// A session omits the partitions that have not changed.
    fn renew_idle(&self, complete_ms: TimestampMs) {
        for copy in self.copies.values() {
            if let Some(cursor) = copy.cursor.get().filter(|it| it.is_caught_up) {
                copy.cursor.set(Some(Cursor { complete_ms, ..cursor }));
            }
        }
    }

    async fn confirmed_view(&self, partitions: &BTreeSet<NamedPartition>) -> Option<SourceView> {
        let view = self.source.view_at(&self.address, partitions).await.ok()?;
        self.source.confirms_leaders(&view, partitions).await.then_some(view)
    }

    /// Finds where a copy ends.
    async fn locate(&self, id: TopicPartition, log: Option<MirroredLog>) -> Result<Cursor, Status> {
        let copy = &self.copies[&id];
        if let Some(cursor) = copy.cursor.get() {
            return Ok(cursor);
        }
        let log =
            log.filter(|log| log.leader_epoch == copy.task.leader_epoch).ok_or(Status::Starting)?;
        if log.high_watermark < log.log_end {
            let cause = match log.is_unwritable {
                true => ReplicationError::Storage.to_string(),
                false => "the local replicas have not stored all copied records yet".to_owned(),
            };
            return Err(Status::Delayed(cause));
        }
        let (end, has_records) = (log.log_end, log.log_start < log.log_end);
        let unconfirmed = if has_records { self.last_batch(id, end).await? } else { None };
        // A timestamp in the future says nothing about the age of the copy.
        let newest_ms =
            if log.newest_ms <= self.client.env().wall_ms() { log.newest_ms } else { 0 };
        let complete_ms = copy.complete_ms.get().max(newest_ms);
        Ok(Cursor { end, has_records, unconfirmed, complete_ms, ..Cursor::default() })
    }

    /// `None` if compaction has removed it.
    async fn last_batch(
        &self,
        partition: TopicPartition,
        end: Offset,
    ) -> Result<Option<BatchHeader>, Status> {
        let item = ReadItem {
            partition,
            offset: end - 1,
            bytes_max: 1,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            unflushed_offsets: 0,
        };
        let part = remote_reads::read(&self.client, &item, Isolation::Uncommitted, false).await;
        let part = part.map_err(|error| {
            Status::Delayed(format!("cannot read the last copied batch: {error}"))
        })?;
        if part.remote.is_some() && part.bytes == 0 {
            return Err(Status::Delayed(
                "the last copied batch has not been downloaded yet".to_owned(),
            ));
        }
        let head = Vec::from_iter(part.records.iter().flatten().copied().take(HEADER_BYTES));
        Ok(BatchHeader::parse_stored(&head).ok().filter(|header| header.next_offset() == end))
    }
}

/// The work of a fetcher on one connection.
struct Transfer<'a> {
    fetcher: &'a Fetcher,
    connection: NodeConnection,
    partitions: FetchedPartitions,
    /// The local id of each topic, by the name or the id that responses have.
    topics: BTreeMap<(Str, TopicId), TopicId>,
    retentions: Retentions,
    renewed_ms: TimestampMs,
    /// Whether shard 0 should look at the partitions and the source.
    has_news: bool,
}

/// What a response asks for.
#[derive(Default)]
struct Work {
    /// With the cursor after each.
    appends: Vec<(MirrorItem, Cursor)>,
    /// The partitions whose fetch offset the source may lack.
    lookups: Vec<(TopicPartition, Cursor)>,
}

impl<'a> Transfer<'a> {
    fn new(fetcher: &'a Fetcher, mut connection: NodeConnection) -> Self {
        if fetcher.copies.values().any(|copy| copy.task.source_id.is_zero()) {
            connection.limit_version(ApiKey::Fetch, FETCH_BY_NAME);
        }
        let (mut partitions, mut topics) = (FetchedPartitions::default(), BTreeMap::new());
        for (id, copy) in fetcher.copies.iter().filter(|(_, copy)| !copy.has_failed()) {
            partitions.add(*id, copy.position(0));
            partitions.pause(*id, Nanos(0));
            topics.insert((copy.task.topic.clone(), TopicId::ZERO), id.topic_id);
            topics.insert((Str::default(), copy.task.source_id), id.topic_id);
        }
        Self {
            fetcher,
            connection,
            partitions,
            topics,
            retentions: Retentions::default(),
            renewed_ms: 0,
            has_news: false,
        }
    }

    /// Returns why the connection has ended.
    async fn run(mut self) -> String {
        let mut session = Session::default();
        loop {
            let forgotten = self.partitions.forgotten.len();
            self.resume_due().await;
            if self.partitions.forgotten.len() < forgotten {
                // The session still has a resumed partition, and would not return it until it changes.
                session.epoch = 0;
                self.partitions.forget_session();
            }
            if self.partitions.is_idle() {
                self.fetcher.sleep(self.wait_ms()).await;
                continue;
            }
            session = match self.fetch(session).await {
                Ok(next) => next,
                Err(error) => return error,
            };
            if session.id == 0 {
                self.partitions.forget_session();
            }
            if std::mem::take(&mut self.has_news) {
                (self.fetcher.notify)();
            }
        }
    }

    fn wait_ms(&self) -> u64 {
        let now = self.fetcher.client.env().now();
        self.partitions
            .retries
            .first()
            .map_or(WAIT_MS, |(at, _)| at.ms_since(now).clamp(1, WAIT_MS))
    }

    async fn resume_due(&mut self) {
        let client = &self.fetcher.client;
        let due = Vec::from_iter(
            self.partitions.take_due(client.env().now()).into_iter().map(|(id, _)| id),
        );
        if due.is_empty() {
            return;
        }
        let logs = client.call(client.shard(), InspectMirrored(due.clone())).await;
        for (id, log) in due.into_iter().zip(logs) {
            let cursor = self.fetcher.locate(id, log).await;
            self.continue_at(id, cursor);
        }
    }

    fn continue_at(&mut self, id: TopicPartition, cursor: Result<Cursor, Status>) {
        let copy = &self.fetcher.copies[&id];
        match (cursor, self.partitions.by_id.get_mut(&id)) {
            (Ok(cursor), _) => {
                copy.cursor.set(Some(cursor));
                self.partitions.resume(id, copy.position(cursor.fetch_offset()));
            }
            (Err(status), Some(fetch)) => {
                copy.interrupt(status);
                let retry = self.fetcher.client.env().now().plus_ms(retry_ms(fetch.failures));
                fetch.failures = fetch.failures.saturating_add(1);
                self.partitions.pause(id, if copy.has_failed() { Nanos::NEVER } else { retry });
                self.has_news |= copy.has_failed();
            }
            (Err(_), None) => {}
        }
    }

    /// Sends one request, and stores its records.
    async fn fetch(&mut self, session: Session) -> Result<Session, String> {
        let Fetcher { client, source, .. } = self.fetcher;
        let (env, settings) = (client.env(), &source.settings);
        if let Some(at) = settings.received.exceeded_until(env.now()) {
            env.sleep_until(at).await;
        }
        let (request, sent, sent_ms) = (self.next_request(session), env.now(), env.wall_ms());
        let response = source.call(&self.connection, &request).await?;
        let next = session.after(&response)?;
        let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
        let bytes: u64 = parts.flat_map(|part| &part.records).map(|it| it.len() as u64).sum();
        settings.bytes_per_second.inspect(|rate| settings.received.record(env.now(), bytes, *rate));
        let throttle_ms =
            u64::try_from(response.throttle_time_ms).unwrap_or(0).min(settings.timeout_ms);
        let Work { appends, lookups } = self.sort(response, bytes == 0 && throttle_ms == 0);
        let appends = self.check_gaps(appends).await;
        let has_advanced = self.store(appends).await;
        self.look_up(lookups).await;
        // A throttled response omits all partitions.
        if next.id != 0 && throttle_ms == 0 && sent_ms.abs_diff(self.renewed_ms) >= WAIT_MS {
            self.renewed_ms = sent_ms;
            self.fetcher.renew_idle(sent_ms);
        }
        // A source that answers at once without new records must not keep the shard busy.
        let pause_ms = if has_advanced {
            0
        } else {
            REPLICA_RETRY_MS_MIN.saturating_sub(env.now().ms_since(sent))
        };
        if pause_ms.max(throttle_ms) > 0 {
            self.fetcher.sleep(pause_ms.max(throttle_ms)).await;
        }
        Ok(next)
    }

    fn next_request(&mut self, session: Session) -> FetchRequest {
        let Fetcher { client, copies, response_bytes, .. } = self.fetcher;
        let share = response_bytes / i32::try_from(copies.len()).unwrap_or(i32::MAX).max(1);
        let topic = |id| (copies[&id].task.topic.clone(), copies[&id].task.source_id);
        // With the epoch, every change of the source's leader is an error, after which the last batch is compared.
        let partition = |id: TopicPartition, position: ReplicaPosition| FetchRequestPartition {
            partition: id.partition,
            current_leader_epoch: position.leader_epoch,
            fetch_offset: position.offset,
            partition_max_bytes: share.max(PARTITION_BYTES_MIN),
            ..FetchRequestPartition::default()
        };
        FetchRequest {
            max_wait_ms: i32::try_from(self.wait_ms()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: *response_bytes,
            ..self.partitions.take_changes(session, client.env(), topic, partition)
        }
    }

    /// `is_exhaustive` says that the source has held no records back.
    fn sort(&mut self, response: FetchResponse, is_exhaustive: bool) -> Work {
        let mut parts = BTreeMap::new();
        for topic in response.responses {
            let Some(&topic_id) = self.topics.get(&(topic.topic, topic.topic_id)) else { continue };
            let id = |part: &FetchResponsePartition| TopicPartition {
                topic_id,
                partition: part.partition_index,
            };
            parts.extend(topic.partitions.into_iter().map(|part| (id(&part), part)));
        }
        let mut work = Work::default();
        for (id, part) in parts {
            self.has_news |= part.error_code != 0;
            if let Err(status) = self.sort_partition(id, part, is_exhaustive, &mut work) {
                self.continue_at(id, Err(status));
            }
        }
        work
    }

    fn sort_partition(
        &self,
        id: TopicPartition,
        part: FetchResponsePartition,
        is_exhaustive: bool,
        work: &mut Work,
    ) -> Result<(), Status> {
        let copy = self.fetcher.copies.get(&id);
        let Some((task, mut cursor)) = copy.and_then(|copy| Some((&copy.task, copy.cursor.get()?)))
        else {
            return Ok(());
        };
        if part.error_code == ErrorCode::OffsetOutOfRange.code()
            || (part.error_code == 0 && part.high_watermark < cursor.end)
        {
            work.lookups.push((id, cursor));
            return Ok(());
        }
        check(|| "the fetch".to_owned(), part.error_code).map_err(Status::Delayed)?;
        let records = part.records.unwrap_or_default().into_bytes();
        if cursor.unconfirmed.is_some()
            && task.tombstone_ms.is_some()
            && records.is_empty()
            && part.high_watermark == cursor.end
        {
            // Compaction may have removed the last batch of the source. The session would not return the partition again.
            is_exhaustive.then(|| cursor.unconfirmed = None).ok_or(Status::Starting)?;
        }
        let fetched = Batches {
            records,
            log_start: part.log_start_offset,
            high_watermark: part.high_watermark,
        };
        let (next, step) = cursor.advance(task, &fetched, self.fetcher.client.env().wall_ms())?;
        match step {
            Some(step) => work
                .appends
                .push((MirrorItem { partition: id, leader_epoch: task.leader_epoch, step }, next)),
            None => self.fetcher.copies[&id].cursor.set(Some(next)),
        }
        Ok(())
    }

    /// Leaves out the partitions that may have missed tombstones or markers.
    async fn check_gaps(
        &mut self,
        appends: Vec<(MirrorItem, Cursor)>,
    ) -> Vec<(MirrorItem, Cursor)> {
        let mut passed = Vec::with_capacity(appends.len());
        for (item, next) in appends {
            if let Some(gap) = next.gap
                && let Err(status) = self.check_gap(item.partition, gap).await
            {
                self.continue_at(item.partition, Err(status));
                continue;
            }
            passed.push((item, next));
        }
        passed
    }

    async fn check_gap(&mut self, id: TopicPartition, gap: Gap) -> Result<(), Status> {
        let Fetcher { client, source, copies, .. } = self.fetcher;
        let (env, task) = (client.env(), &copies[&id].task);
        let current = self.retentions.of(&task.topic, source, &self.connection, env.now()).await;
        let kept_ms = current.map_err(Status::Delayed)?.into_iter().chain(task.tombstone_ms);
        let cleaned_ms =
            kept_ms.map(|ms| env.wall_ms().saturating_sub(ms)).fold(task.cleaned_ms, i64::max);
        let mut first_open = None;
        if gap.since_ms < cleaned_ms {
            let log = client.call(client.shard(), InspectMirrored(vec![id])).await.pop().flatten();
            first_open =
                log.ok_or(Status::Starting)?.open.iter().map(|it| it.txn_first_offset).min();
        }
        gap.check(cleaned_ms, first_open, source.settings.checks_tombstones)
    }

    /// Returns whether a log has grown.
    async fn store(&mut self, mut appends: Vec<(MirrorItem, Cursor)>) -> bool {
        let (client, env) = (&self.fetcher.client, self.fetcher.client.env());
        let (deadline, mut has_advanced) = (env.now().plus_ms(STORE_TIMEOUT_MS), false);
        while !appends.is_empty() {
            let call = ChangeMirrored(appends.iter().map(|(item, _)| item.clone()).collect());
            let timeout = async {
                env.sleep_until(deadline).await;
                vec![Err(MirrorError::Busy); appends.len()]
            };
            let results = race(client.call(client.shard(), call), timeout).await;
            for ((item, next), result) in std::mem::take(&mut appends).into_iter().zip(results) {
                let (id, copy) = (item.partition, &self.fetcher.copies[&item.partition]);
                match result {
                    Ok(()) => {
                        has_advanced |=
                            copy.cursor.get().is_some_and(|it| it.fetch_offset() < next.end);
                        copy.status.replace(Status::Copying);
                        self.partitions.by_id.entry(id).and_modify(|fetch| fetch.failures = 0);
                        self.continue_at(id, Ok(next));
                    }
                    Err(MirrorError::Busy) if env.now() < deadline => appends.push((item, next)),
                    Err(error) => self.continue_at(id, Err(Status::Delayed(error.to_string()))),
                }
            }
            if !appends.is_empty() {
                self.fetcher.sleep(BUSY_RETRY_MS).await;
            }
        }
        has_advanced
    }

    async fn look_up(&mut self, lookups: Vec<(TopicPartition, Cursor)>) {
        if lookups.is_empty() {
            return;
        }
        let Fetcher { source, copies, .. } = self.fetcher;
        let tasks = lookups.iter().map(|(id, _)| (id.partition, &copies[id].task));
        let led = Vec::from_iter(
            tasks.map(|(index, it)| (NamedPartition::new(&it.topic, index), it.source_epoch)),
        );
        let starts = source.offsets_at(&self.connection, &led, EARLIEST).await;
        let ends = source.offsets_at(&self.connection, &led, LATEST).await;
        let (mut results, mut failed) = (Vec::new(), BTreeSet::new());
        for ((id, cursor), (named, _)) in lookups.into_iter().zip(&led) {
            let next = match (&starts[named], &ends[named]) {
                (Ok(start), Ok(end)) => cursor.within(&copies[&id].task, *start, *end),
                (Err(error), _) | (_, Err(error)) => Err(Status::Delayed(error.clone())),
            };
            failed.extend(matches!(next, Err(Status::Failed { .. })).then(|| named.clone()));
            results.push((id, next));
        }
        let view =
            if failed.is_empty() { None } else { self.fetcher.confirmed_view(&failed).await };
        for ((id, mut next), (named, epoch)) in results.into_iter().zip(&led) {
            let leader = view.as_ref().and_then(|view| view.leader(&named.topic, named.index));
            if failed.contains(named) && leader.is_none_or(|it| it.1 != *epoch) {
                next = Err(Status::Delayed("the source's leader lacks records, and its replicas do not confirm that it leads".to_owned()));
                self.has_news = true;
            }
            self.continue_at(id, next);
        }
    }
}
