//! Converts between the state of producers and the entries of a snapshot file.

use super::{ProducerSnapshotEntry, ProducerState, ProducerStates};

impl ProducerStates {
    /// Loads the producers of a snapshot.
    pub fn load(&mut self, entries: &[ProducerSnapshotEntry]) {
        for entry in entries {
            if let Some(known) = self.by_id.get_mut(&entry.producer_id)
                && known.epoch == entry.epoch
                && let Some(mark) = entry.batch
            {
                // This entry is another batch of the same producer.
                known.batches.push(mark);
                known.last_timestamp = entry.last_timestamp;
                continue;
            }
            let mut producer = ProducerState::new();
            producer.epoch = entry.epoch;
            producer.coordinator_epoch = entry.coordinator_epoch;
            producer.last_timestamp = entry.last_timestamp;
            producer.transaction_first_offset = entry.transaction_first_offset;
            producer.transaction_start_ms = entry.last_timestamp;
            if let Some(mark) = entry.batch {
                producer.batches.push(mark);
            }
            if let Some(offset) = entry.transaction_first_offset {
                self.open.insert(offset, entry.producer_id);
            }
            self.by_id.insert(entry.producer_id, Box::new(producer));
        }
    }

    /// Adds what `recorded`, the state at the same offset, knows from deleted records.
    pub fn complete_from(&mut self, recorded: Self) {
        for (id, mut producer) in recorded.by_id {
            if let Some(&known) = self.get(id)
                && known.batches().len() >= producer.batches().len()
            {
                let earlier = |first| producer.transaction_first_offset.unwrap_or(first).min(first);
                *producer = ProducerState {
                    coordinator_epoch: known.coordinator_epoch.max(producer.coordinator_epoch),
                    transaction_first_offset: known.transaction_first_offset.map(earlier),
                    ..known
                };
            }
            let first_offset = producer.transaction_first_offset;
            let replaced = self.by_id.insert(id, producer);
            if let Some(first) = replaced.and_then(|it| it.transaction_first_offset) {
                self.open.remove(&first);
            }
            self.open.extend(first_offset.map(|first| (first, id)));
        }
    }

    /// The entries of a snapshot at the end of the log: one for each remembered batch of a producer, oldest first. Kafka
    /// writes only the last batch, and refuses to repeat an earlier one after a restart, although its producer may not
    /// have got the response. When Kafka reads these entries, the last one of a producer counts.
    #[must_use]
    pub fn snapshot(&self) -> Vec<ProducerSnapshotEntry> {
        let mut entries = Vec::with_capacity(self.by_id.len());
        for (producer_id, producer) in self.iter() {
            let entry = |batch, last_timestamp| ProducerSnapshotEntry {
                producer_id,
                epoch: producer.epoch,
                batch,
                last_timestamp,
                coordinator_epoch: producer.coordinator_epoch,
                transaction_first_offset: producer.transaction_first_offset,
            };
            let (last, earlier) = match producer.batches() {
                [earlier @ .., last] => (Some(*last), earlier),
                [] => (None, &[][..]),
            };
            entries.extend(earlier.iter().map(|batch| entry(Some(*batch), batch.timestamp)));
            entries.push(entry(last, producer.last_timestamp));
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completion_restores_the_start_of_a_transaction_and_its_coordinator() {
        let states = |coordinator_epoch, first| {
            let mut states = ProducerStates::default();
            states.load(&[ProducerSnapshotEntry {
                producer_id: 7,
                epoch: 0,
                batch: None,
                last_timestamp: 0,
                coordinator_epoch,
                transaction_first_offset: Some(first),
            }]);
            states
        };
        let (mut scanned, recorded) = (states(-1, 4), states(5, 2));
        scanned.complete_from(states(5, 2));
        assert_eq!((scanned.snapshot(), scanned.open), (recorded.snapshot(), recorded.open));
    }
}
