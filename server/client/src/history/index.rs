//! Where each value is, and its writer and readers. Finds the operations that disagree on that.

use std::collections::BTreeMap;

use super::anomaly::{Anomaly, AnomalyKind};
use super::{Completion, History, PartitionNumber, Step, Tick, Value};

/// What is known of a value that was sent.
pub(super) struct SentValue {
    pub(super) writer: usize,
    pub(super) partition: PartitionNumber,
    /// The offset, and the operation that has reported it.
    pub(super) offset: Option<(i64, usize)>,
    /// The time and the operation of the earliest poll.
    pub(super) first_read: Option<(Tick, usize)>,
}

pub(super) struct HistoryIndex<'a> {
    pub(super) history: &'a History,
    pub(super) values: BTreeMap<Value, SentValue>,
    /// For each partition, the offsets that were polled, with the value and an operation that has read it.
    pub(super) visible: Vec<BTreeMap<i64, (Value, usize)>>,
    /// For each operation, whether it has succeeded or one of its values is visible.
    pub(super) is_committed: Vec<bool>,
}

impl<'a> HistoryIndex<'a> {
    pub(super) fn new(history: &'a History, anomalies: &mut Vec<Anomaly>) -> Self {
        let operations = history.operations.iter();
        let mut index = Self {
            history,
            values: BTreeMap::new(),
            visible: vec![BTreeMap::new(); history.partitions.len()],
            is_committed: operations.map(|it| it.completion == Completion::Succeeded).collect(),
        };
        // Includes the records of aborted transactions, which keep their offsets.
        let mut log = BTreeMap::new();
        let mut place = |partition, offset, value, number| {
            let (other, witness) = *log.entry((partition, offset)).or_insert((value, number));
            (other != value).then(|| {
                let details =
                    format!("{} has {other} and {value}", history.place(partition, offset));
                Anomaly::new(AnomalyKind::InconsistentOffset, details, &[witness, number])
            })
        };
        for (writer, step) in history.steps() {
            let &Step::Send { partition, value, offset, .. } = step else { continue };
            anomalies.extend(offset.and_then(|offset| place(partition, offset, value, writer)));
            let offset = offset.map(|offset| (offset, writer));
            index.values.insert(value, SentValue { writer, partition, offset, first_read: None });
        }
        for (reader, step) in history.steps() {
            let Step::Poll { partition, records, at } = step else { continue };
            for &(offset, value) in records {
                let known = index.visible[*partition].insert(offset, (value, reader));
                let anomaly = index.add_read((*partition, offset), value, (*at, reader));
                if known.is_none_or(|(known, _)| known != value) {
                    anomalies.extend(place(*partition, offset, value, reader));
                    anomalies.extend(anomaly);
                }
            }
        }
        index
    }

    fn add_read(
        &mut self,
        (partition, offset): (PartitionNumber, i64),
        value: Value,
        read: (Tick, usize),
    ) -> Option<Anomaly> {
        let (history, reader) = (self.history, read.1);
        let Some(sent) = self.values.get_mut(&value).filter(|it| it.partition == partition) else {
            let details =
                format!("{value} at {} was not sent there", history.place(partition, offset));
            return Some(Anomaly::new(AnomalyKind::UnexpectedValue, details, &[reader]));
        };
        self.is_committed[sent.writer] = true;
        sent.first_read = Some(sent.first_read.map_or(read, |first| first.min(read)));
        let (other, witness) = *sent.offset.get_or_insert((offset, reader));
        (other != offset).then(|| {
            let details =
                format!("{value} is at {} and at {offset}", history.place(partition, other));
            Anomaly::new(AnomalyKind::DuplicateValue, details, &[witness, reader])
        })
    }

    pub(super) fn is_visible(&self, value: Value) -> bool {
        self.values.get(&value).is_some_and(|sent| sent.first_read.is_some())
    }
}
