//! Log compaction: decides which records of a log are kept, by the rules of Apache Kafka's log cleaner.
//!
//! A cleaning reads the log twice. [`filter::KeyCollector`] puts the latest offset of each dirty key into an
//! [`offset_map::OffsetMap`]. [`filter::RecordFilter`] then decides what is left of each batch, from the beginning of the log on.
//! If the keys do not fit into the map, the first pass is repeated for the whole log with a [`key_sorter::KeySorter`].

pub mod filter;
pub mod groups;
pub mod key_sorter;
pub mod offset_map;
pub mod transactions;

#[cfg(test)]
mod tests;

use millrace_formats::types::{Offset, ProducerEpoch};

/// So many keys are looked up together, so that the processor waits for their memory only once.
pub const GROUP_KEYS: usize = 32;

/// Takes the keys of a log in the order of their offsets.
pub trait KeyIndex {
    /// Adds the keys and offsets of up to [`GROUP_KEYS`] records. Returns false if the index is full before the last one.
    #[must_use]
    fn insert(&mut self, records: &[(&[u8], Offset)]) -> bool;

    /// Notes that the index covers all records up to `offset`, where a batch ends.
    fn advance(&mut self, offset: Offset);

    /// Notes that it covers a whole segment, after which the next one begins at `next_offset`.
    fn finish_segment(&mut self, next_offset: Offset) {
        self.advance(next_offset - 1);
    }
}

/// The last record of an idempotent producer. The batch that contains it is kept, even without records, because it has the
/// producer's last sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRecord {
    /// Offset of its last record. None if only a transaction marker is known of the producer.
    pub data_offset: Option<Offset>,
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
}
