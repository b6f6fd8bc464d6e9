//! The clients that append and delete records.

use std::rc::Rc;

use millrace_formats::types::Offset;

use super::super::super::batch::{ProducerSequence, build_batch};
use super::super::PRODUCER_ID_MIN;
use super::super::admin::deletion_request;
use super::super::clients::{ALL_REPLICAS, RETRIABLE, Route};
use super::TieredRun;
use super::expected::{Batch, ExpectedLog};
use super::situations::Situation;

const PAUSE_MS_MAX: u64 = 200;
const RARE_PAUSE_MS_MAX: u64 = 2_000;
/// Timestamps are out of order by up to this.
const AGE_MS_MAX: u64 = 200;

impl TieredRun {
    /// Sends one batch at a time. An unclean election would break the sequence of an idempotent producer.
    pub async fn produce(self: Rc<Self>, log: Rc<ExpectedLog>) {
        let (clients, mut route, mut sequence) = (&self.clients, Route::default(), 0);
        while self.is_in_use(&log) {
            let sequenced = (!log.policy.is_unclean()).then_some((PRODUCER_ID_MIN, 0, sequence));
            let batch = self.new_batch(&log, sequenced);
            if self.send(&mut route, &log, &batch).await.is_none() {
                return;
            }
            sequence += batch.header.record_count;
            clients.pause(clients.context.rng.below(PAUSE_MS_MAX)).await;
        }
    }

    /// Repeats the only batch of a producer. Soon only snapshots know of it.
    pub async fn repeat_first_batch(self: Rc<Self>, log: Rc<ExpectedLog>) {
        let (batch, mut route) =
            (self.new_batch(&log, Some((PRODUCER_ID_MIN + 1, 0, 0))), Route::default());
        let first = self.send(&mut route, &log, &batch).await;
        while self.is_in_use(&log) {
            self.clients.pause(2 * PAUSE_MS_MAX).await;
            let again = self.send(&mut route, &log, &batch).await;
            if again != first {
                return self
                    .report(format!("{log} has a duplicate"), format!("{first:?} and {again:?}"));
            }
            if first < route.leader.map(|leader| log.local_start(leader)) {
                self.count(Situation::RemoteDuplicate);
            }
        }
    }

    /// Deletes records of either tier, also within a batch.
    pub async fn delete_records(self: Rc<Self>, log: Rc<ExpectedLog>) {
        let (clients, rng) = (&self.clients, &self.clients.context.rng);
        while self.is_in_use(&log) {
            let mut route = Route::default();
            if let Some(leader) = clients.find_leader(&mut route, log.id).await {
                let offset =
                    rng.below(log.end().unsigned_abs() * 9 / 8 + 1).cast_signed().min(log.end());
                log.requested_start.update(|start| start.max(offset));
                self.trace(|| format!("broker {leader} is asked to delete {log} before {offset}"));
                clients
                    .call(
                        &mut route,
                        leader,
                        &deletion_request(&log.policy.topic(), log.id, offset),
                    )
                    .await;
            }
            clients.pause(rng.below(RARE_PAUSE_MS_MAX)).await;
        }
    }

    fn new_batch(&self, log: &ExpectedLog, sequenced: Option<ProducerSequence>) -> Batch {
        let (context, rng) = (&self.clients.context, &self.clients.context.rng);
        let id = context.model.borrow_mut().next_batch_id();
        let (records, bytes) =
            (rng.between(1, 4) as i32, rng.below(log.policy.segment_bytes() as u64 / 4));
        let timestamp = self.clients.env.wall_ms() - rng.below(AGE_MS_MAX).cast_signed();
        let batch =
            Batch::take(&mut build_batch(id, records, bytes as usize, timestamp, sequenced))
                .expect("it is whole");
        log.sent.borrow_mut().insert(batch.header.crc, batch.bytes.clone());
        batch
    }

    /// Repeats a batch until it is acknowledged or rejected, or its topic is deleted.
    async fn send(&self, route: &mut Route, log: &ExpectedLog, batch: &Batch) -> Option<Offset> {
        let clients = &self.clients;
        while self.exists(log) {
            let term = self.term(log.id);
            match clients.append(route, log.id, batch.bytes.clone(), ALL_REPLICAS).await {
                Some(Ok(offset)) => {
                    self.trace(|| format!("{log}: acknowledged at {offset} by {:?}", route.leader));
                    clients.context.model.borrow_mut().acked_batches += 1;
                    if self.is_binding(log, term, route.leader?) {
                        if log.policy.is_unclean()
                            && batch.header.next_offset() + offset < log.uploaded_end()
                        {
                            self.count(Situation::Diverged);
                        }
                        let mut stored = batch.clone();
                        stored.header.base_offset = offset;
                        self.add_batch(log, stored);
                    }
                    return Some(offset);
                }
                Some(Err(error)) if !RETRIABLE.contains(&error) && self.exists(log) => {
                    self.report(
                        format!("{log} rejects a batch"),
                        format!("{error} from {:?}", route.leader),
                    );
                    break;
                }
                _ => route.leader = None,
            }
            clients.pause(clients.context.rng.below(PAUSE_MS_MAX)).await;
        }
        None
    }
}
