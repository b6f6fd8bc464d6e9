//! The clients that fetch records and search by time, anywhere in both tiers and on any replica.

use std::rc::Rc;

use millrace_client::error_code::is_retriable;
use millrace_formats::types::{NodeId, Offset, TimestampMs, TopicPartition};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::ListOffsetsRequest;
use millrace_protocol::messages::fetch::FetchResponsePartition;
use millrace_protocol::messages::list_offsets::{
    ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};

use super::super::clients::{Route, fetch_request};
use super::expected::{Batch, ExpectedLog};
use super::situations::Situation;
use super::topics::Policy;
use super::{Term, TieredRun};

/// Special timestamps of ListOffsets.
pub const LATEST: TimestampMs = -1;
pub const EARLIEST: TimestampMs = -2;
const READ_COMMITTED: i8 = 1;
const PAUSE_MS_MAX: u64 = 300;

impl TieredRun {
    pub async fn read_anywhere(self: Rc<Self>, log: Rc<ExpectedLog>) {
        let (clients, rng) = (&self.clients, &self.clients.context.rng);
        let (mut route, mut position) = (Route::default(), None);
        while self.is_in_use(&log) {
            let leader =
                self.term(log.id).map(|term| term.leader).filter(|_| rng.chance_percent(70));
            let broker = leader.unwrap_or_else(|| clients.random_broker());
            let distance = rng.log_uniform(log.end().unsigned_abs() + 1).cast_signed();
            let offset = position
                .filter(|_| rng.chance_percent(50))
                .unwrap_or((log.end() - distance).max(0));
            position = self.read(&mut route, &log, broker, offset).await.ok();
            if rng.chance_percent(30) {
                self.search(&mut route, &log, offset).await;
            }
            clients.pause(rng.below(PAUSE_MS_MAX)).await;
        }
    }

    /// Fetches once and judges the response. Returns the next offset.
    pub async fn read(
        &self,
        route: &mut Route,
        log: &ExpectedLog,
        broker: NodeId,
        offset: Offset,
    ) -> Result<Offset, ErrorCode> {
        let (term, end, local_start) =
            (self.term(log.id), self.current_end(log), log.local_start(broker));
        let mut request = fetch_request(log.id, offset, &self.clients.context.rng);
        request.isolation_level = READ_COMMITTED;
        let response = self.clients.call(route, broker, &request).await;
        let part = response.and_then(|mut it| it.responses.pop()?.partitions.pop());
        let part = part.filter(|_| self.exists(log)).ok_or(ErrorCode::RequestTimedOut)?;
        let error = ErrorCode::from_code(part.error_code).unwrap_or(ErrorCode::UnknownServerError);
        let (start, start_max) = (part.log_start_offset, log.start_max(self.latest_wall_ms()));
        let details = || {
            format!(
                "broker {broker} answers a fetch at {offset} with {error} and the log start {start}, expected {start_max}..{end}"
            )
        };
        self.trace(|| format!("{log}: {}", details()));
        let is_missing = error == ErrorCode::OffsetOutOfRange && (start_max..end).contains(&offset);
        if start > start_max || (is_missing && self.has_led(log, term, broker)) {
            self.report(format!("{log} has LOST records"), details());
        }
        match error {
            ErrorCode::None if self.is_binding(log, term, broker) => {
                let next = self.check_batches(log, part, offset, local_start);
                if next > offset && offset < local_start {
                    self.count(Situation::RemoteRead);
                }
                return Ok(next);
            }
            ErrorCode::CorruptMessage if log.policy == Policy::Kept => {
                self.count(Situation::CorruptRead)
            }
            ErrorCode::None | ErrorCode::OffsetOutOfRange => {}
            _ if is_retriable(part.error_code) => {}
            _ => self.report(format!("{log} has an unexpected error"), details()),
        }
        Err(error)
    }

    /// Goes through a response like a consumer with `read_committed`. Returns the next offset.
    fn check_batches(
        &self,
        log: &ExpectedLog,
        part: FetchResponsePartition,
        offset: Offset,
        local_start: Offset,
    ) -> Offset {
        let mut aborted = part.aborted_transactions.unwrap_or_default();
        let (mut records, mut next) = (part.records.unwrap_or_default().into_bytes(), offset);
        while let Some(batch) = Batch::take(&mut records) {
            let (header, base) = (batch.header, batch.header.base_offset);
            if !(base..header.next_offset()).contains(&next) || base >= part.last_stable_offset {
                let stable = part.last_stable_offset;
                self.report(
                    format!("{log} skips or repeats records"),
                    format!("{header:?} for {next}..{stable}"),
                );
            }
            let is_own =
                |producer, first_offset| producer == header.producer_id && first_offset <= base;
            if batch.aborts() == Some(true) {
                aborted.retain(|it| !is_own(it.producer_id, it.first_offset));
            } else if header.is_transactional() && !header.is_control() {
                let is_dropped = aborted.iter().any(|it| is_own(it.producer_id, it.first_offset));
                if log.dropped.borrow_mut().insert(base, is_dropped) == Some(!is_dropped) {
                    self.report(
                        format!("{log} has a batch that is both committed and aborted"),
                        base,
                    );
                }
                if is_dropped && base < local_start {
                    self.count(Situation::RemoteAborted);
                }
            }
            next = header.next_offset();
            self.add_batch(log, batch);
        }
        next
    }

    /// Looks up the timestamp of the first known batch from `offset` on.
    async fn search(&self, route: &mut Route, log: &ExpectedLog, offset: Offset) -> Option<()> {
        let term = self.term(log.id).filter(|_| offset < self.current_end(log))?;
        let wanted = log.batches.borrow().range(offset..).next()?.1.header;
        let (timestamp, local_start) = (wanted.max_timestamp, log.local_start(term.leader));
        let found = self.list_offset(route, log.id, term, timestamp).await?;
        let (start, batches) = (log.start_max(self.latest_wall_ms()), log.batches.borrow());
        // The high watermark of a new leader may not have reached a local batch yet.
        let is_hidden = found < 0 && wanted.base_offset >= local_start;
        if is_hidden || wanted.base_offset < start || !self.has_led(log, Some(term), term.leader) {
            return None;
        }
        let (_, first) =
            batches.range(start..).find(|(_, it)| it.header.max_timestamp >= timestamp)?;
        let first = first.header.last_offset();
        if !(0..=first).contains(&found)
            || batches.get(&found).is_some_and(|it| it.header.max_timestamp < timestamp)
        {
            self.report(
                format!("{log} has a wrong offset for a time"),
                format!("{found} instead of {first} in {term:?}"),
            );
        }
        (found < local_start).then(|| self.count(Situation::RemoteSearch))
    }

    /// Returns `None` after any error.
    pub(super) async fn list_offset(
        &self,
        route: &mut Route,
        id: TopicPartition,
        term: Term,
        timestamp: TimestampMs,
    ) -> Option<Offset> {
        let name = (&*self.clients.history.image().topics.by_id(id.topic_id)?.name).into();
        let partition = ListOffsetsRequestPartition {
            partition_index: id.partition,
            current_leader_epoch: term.epoch,
            timestamp,
        };
        let topics = vec![ListOffsetsRequestTopic { name, partitions: vec![partition] }];
        let request =
            ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 300, ..Default::default() };
        let mut response = self.clients.call(route, term.leader, &request).await?;
        response.topics.pop()?.partitions.pop().filter(|it| it.error_code == 0).map(|it| it.offset)
    }
}
