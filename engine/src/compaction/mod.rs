//! Log compaction: decides which records of a log are kept, by the rules of Apache Kafka's log cleaner.
//!
//! A cleaning reads the log twice. [`filter::KeyCollector`] puts the latest offset of each key into an [`offset_map::OffsetMap`], from
//! the first dirty offset until the map is full. [`filter::RecordFilter`] then decides what is left of each batch, from the beginning
//! of the log on.

pub mod filter;
pub mod groups;
pub mod offset_map;
pub mod transactions;

#[cfg(test)]
mod tests;

use millrace_formats::types::{Offset, ProducerEpoch};

/// The last record of an idempotent producer. The batch that contains it is kept, even without records, because it has the
/// producer's last sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRecord {
    /// Offset of its last record. None if only a transaction marker is known of the producer.
    pub data_offset: Option<Offset>,
    /// The producer's epoch.
    pub epoch: ProducerEpoch,
}
