//! Reads the logs in the end: which records had to be delivered, and which have dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::str::FromStr;

use millrace_formats::record::batches::RecordBatches;
use millrace_formats::types::{Offset, TopicPartition};
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;

use super::super::Cluster;
use super::history::DeadLetter;
use super::queues::{Queue, Removal};
use super::situations::Situation;
use super::{DEAD_LETTERS, ShareClients};

/// The key of a marker that aborts a transaction: its version and its type.
const ABORT_KEY: &[u8] = &[0; 4];

pub struct ParsedRecord {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: BTreeMap<String, String>,
}

impl ParsedRecord {
    fn dead_letter_header<T: FromStr>(&self, name: &str) -> Option<T> {
        self.headers.get(&format!("__dlq.errors.{name}"))?.parse().ok()
    }
}

#[derive(Default)]
pub struct ParsedLog {
    /// All but the markers.
    pub records: BTreeMap<Offset, ParsedRecord>,
    aborted: BTreeSet<Offset>,
}

/// Parses whole batches.
pub fn parse_log(bytes: &[u8]) -> Result<ParsedLog, Box<dyn Error>> {
    let (mut log, mut open) = (ParsedLog::default(), BTreeMap::<_, Vec<_>>::new());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    for batch in RecordBatches::new(bytes) {
        let batch = batch?;
        let transaction = open.entry(batch.header.producer_id).or_default();
        for record in batch.records() {
            let record = record?;
            let offset = batch.header.base_offset + Offset::from(record.offset_delta);
            if batch.header.is_control() {
                log.aborted.extend(transaction.drain(..).filter(|_| record.key == Some(ABORT_KEY)));
                continue;
            }
            transaction.push(offset);
            let headers = record.headers.iter();
            let headers =
                headers.map(|(name, it)| (text(name), text(it.unwrap_or_default()))).collect();
            let (key, value) = (record.key.map(Vec::from), record.value.map(Vec::from));
            log.records.insert(offset, ParsedRecord { key, value, headers });
        }
    }
    Ok(log)
}

impl Cluster {
    /// Completes the histories.
    pub(super) fn read_share_logs(&self, group: &ShareClients) -> Result<(), String> {
        for queue in group.queues.values() {
            group.add_records(queue, self.read_leader(queue.id)?);
        }
        for id in self.partitions_of(DEAD_LETTERS) {
            for letter in self.read_leader(id)?.records.values() {
                let added = group.add_dead_letter(letter);
                added
                    .ok_or_else(|| format!("a dead letter has the headers {:?}", letter.headers))?;
            }
        }
        for id in self.partitions_of(SHARE_GROUP_STATE) {
            if self.read_leader(id)?.records.keys().next().is_some_and(|first| *first > 0) {
                group.count(Situation::Pruned);
            }
        }
        Ok(())
    }

    fn read_leader(&self, id: TopicPartition) -> Result<ParsedLog, String> {
        let replica = self.when_settled(|| {
            let leader = self.history.partition(id).map_or(-1, |partition| partition.leader);
            self.read_replica(leader, id, |_, _, part| Ok(part.next_offset))
        })?;
        parse_log(&replica.records).map_err(|error| format!("{id:?}: {error}"))
    }
}

impl ShareClients {
    fn add_records(&self, queue: &Queue, ParsedLog { mut records, aborted }: ParsedLog) {
        let mut history = queue.history.borrow_mut();
        let last = records.keys().next_back().copied().unwrap_or_default();
        for _ in
            (0..last).filter(|it| !records.contains_key(it) && !history.events.contains_key(it))
        {
            self.count(match queue.removal {
                Removal::DeleteRecords => Situation::Deleted,
                Removal::Retention => Situation::Outdated,
                Removal::Compaction => Situation::Compacted,
                Removal::Never | Removal::Abort => break,
            });
        }
        // A former leader may have removed more than this one.
        let mut later_keys = BTreeSet::new();
        for (offset, record) in records.split_off(&queue.kept_from.get()).into_iter().rev() {
            let is_replaced =
                queue.removal == Removal::Compaction && !later_keys.insert(record.key);
            if !is_replaced && !aborted.contains(&offset) {
                history.kept.insert(offset, record.value);
            }
        }
        history.aborted = aborted;
    }

    fn add_dead_letter(&self, record: &ParsedRecord) -> Option<()> {
        let topic: String = record.dead_letter_header("topic")?;
        let partition: i32 = record.dead_letter_header("partition")?;
        let offset = record.dead_letter_header("offset")?;
        let delivery_count = record.dead_letter_header("delivery.count")?;
        let queue =
            self.queues.values().find(|it| it.topic == topic && it.id.partition == partition)?;
        let letter = DeadLetter { delivery_count, value: record.value.clone() };
        queue.history.borrow_mut().dead_letters.entry(offset).or_default().push(letter);
        Some(())
    }
}
