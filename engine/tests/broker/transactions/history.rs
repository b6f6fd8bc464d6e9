//! Writes interleaved transactions to a topic, and reads them as a `read_committed` consumer does.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::{
    Acks, Append, AppendItem, AppendOrigin, Isolation, ReadError, ReadPart,
};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{Offset, ProducerId};

use crate::broker::harness::{SimClient, partition, read_call, read_part};

pub const TOPIC: &str = "orders";
const PRODUCERS: u64 = 3;

/// A batch with one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Plain { key: u8 },
    Write { producer: ProducerId, key: u8 },
    End { producer: ProducerId, commit: bool },
}

impl Step {
    /// The batch. Coordinators need no sequence numbers, and clients' batches have the same effect on transactions.
    pub fn batch(self, now_ms: i64) -> Bytes {
        let (options, key) = match self {
            Self::Plain { key } => (BatchOptions::default(), key),
            Self::Write { producer: producer_id, key } => {
                let options = BatchOptions { producer_id, ..BatchOptions::default() };
                (BatchOptions { producer_epoch: 0, transactional: true, ..options }, key)
            }
            Self::End { producer, commit } => {
                let end = EndTransactionMarker { commit, coordinator_epoch: 1 };
                return end_transaction_batch(producer, 0, now_ms, end).unwrap();
            }
        };
        let mut builder = BatchBuilder::new(options);
        builder.push(now_ms, Some(&[key]), Some(&[7; 200]), &[]).unwrap();
        builder.finish()
    }
}

/// The batches of the log, by offset.
#[derive(Debug, Clone, Default)]
pub struct History(pub Vec<Step>);

impl History {
    pub async fn append(&mut self, client: &SimClient, steps: &[Step]) {
        let now_ms = client.env().wall_ms();
        for result in append_all(client, steps.iter().map(|step| step.batch(now_ms))).await {
            result.unwrap();
        }
        self.0.extend(steps);
    }

    pub async fn append_random(&mut self, client: &SimClient, count: usize) {
        let step = |_| {
            let random = client.env().random();
            let (producer, key) = ((random % PRODUCERS) as i64, (random >> 8) as u8 % 16);
            match (random >> 16) % 8 {
                0 => Step::Plain { key },
                kind @ 1..=3 => Step::End { producer, commit: kind == 1 },
                _ => Step::Write { producer, key },
            }
        };
        for steps in (0..count).map(step).collect::<Vec<_>>().chunks(20) {
            self.append(client, steps).await;
        }
    }

    /// The last stable offset, and the offset and key of each committed record before it.
    pub fn committed(&self) -> (Offset, Vec<(Offset, u8)>) {
        let mut open: BTreeMap<ProducerId, Vec<(Offset, u8)>> = BTreeMap::new();
        let mut committed = Vec::new();
        for (offset, step) in (0..).zip(&self.0) {
            match *step {
                Step::Plain { key } => committed.push((offset, key)),
                Step::Write { producer, key } => {
                    open.entry(producer).or_default().push((offset, key));
                }
                Step::End { producer, commit } => {
                    committed.extend(open.remove(&producer).filter(|_| commit).unwrap_or_default());
                }
            }
        }
        let first_open = open.values().map(|records| records[0].0).min();
        let last_stable = first_open.unwrap_or(self.0.len() as Offset);
        committed.retain(|(offset, _)| *offset < last_stable);
        committed.sort_unstable();
        (last_stable, committed)
    }

    /// Checks that consumers get exactly the committed records from `start` on, in fetches of any size.
    pub async fn check(&self, client: &SimClient, start: Offset) {
        let (last_stable, committed) = self.committed();
        let part = read_part(client, TOPIC, start).await.unwrap();
        assert_eq!(part.last_stable_offset, last_stable.max(start));
        let expected = committed.iter().map(|(offset, _)| *offset).filter(|at| *at >= start);
        let expected: Vec<_> = expected.collect();
        for bytes_max in [700, 1 << 20] {
            assert_eq!(consume(client, start, bytes_max).await, expected, "{bytes_max} bytes");
        }
    }
}

pub async fn append_all(
    client: &SimClient,
    batches: impl Iterator<Item = Bytes>,
) -> Vec<Result<Offset, AppendError>> {
    let partition = partition(client, TOPIC);
    let items = batches.map(|records| AppendItem { partition, records }).collect();
    let origin = AppendOrigin::Coordinator { transaction_version: 0 };
    let append = Append { items, acks: Acks::All, timeout_ms: 30_000, origin };
    let results = client.call(client.owner(partition), append).await.results;
    results.into_iter().map(|result| result.map(|appended| appended.base_offset)).collect()
}

pub async fn fetch(
    client: &SimClient,
    offset: Offset,
    bytes_max: usize,
) -> Result<ReadPart, ReadError> {
    let partition = partition(client, TOPIC);
    let read = read_call(partition, offset, bytes_max, Isolation::Committed);
    client.call(client.owner(partition), read).await.pop().unwrap()
}

/// The offsets of the records that Kafka's consumer returns. It knows aborted transactions only within one response.
pub async fn consume(client: &SimClient, mut offset: Offset, bytes_max: usize) -> Vec<Offset> {
    let mut returned = Vec::new();
    loop {
        let part = fetch(client, offset, bytes_max).await.unwrap();
        if part.bytes == 0 {
            return returned;
        }
        let (mut listed, mut aborting) = (part.aborted, BTreeSet::new());
        let records = part.records.concat();
        let mut rest = &records[..];
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).unwrap();
            let (batch, producer) = (&rest[..header.size_bytes()], header.producer_id);
            let begun = listed.extract_if(.., |(_, first)| *first <= header.last_offset());
            aborting.extend(begun.map(|(producer, _)| producer));
            let is_aborted = header.is_transactional() && aborting.contains(&producer);
            if EndTransactionMarker::from_batch(&header, batch).is_some_and(|end| !end.commit) {
                aborting.remove(&producer);
            } else if !header.is_control() && !is_aborted && header.record_count > 0 {
                returned.push(header.base_offset);
            }
            rest = &rest[batch.len()..];
        }
        offset = part.next_offset;
    }
}
