//! Tells the offsets that compaction has removed from those that corruption has changed or taken away.
//!
//! `cleanup.policy` does not decide this, because the topic may have been compacted earlier, or on another broker. Within a
//! segment, the batches decide: the checksum does not cover the offset, but a batch whose offset was raised overlaps with the next
//! one. Nothing in the batches distinguishes a gap between two segments from a lost segment, so that one is accepted only in
//! the part of a log that may have been compacted.

use std::collections::BTreeSet;

use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::Offset;

use super::offset_checkpoint::parse_offsets;
use super::partition_metadata::PartitionMetadata;

/// Whether a batch that begins after the `expected` offset must have a corrupt offset, because the next batch begins at `following`.
/// If that leaves no room for the batch, the offset of the next one is the corrupt one.
#[must_use]
pub const fn is_contradicted(expected: Offset, header: &BatchHeader, following: Offset) -> bool {
    expected < following && following < header.next_offset()
}

/// The offset up to which a log may have gaps that nothing else confirms. `segments` and `indexes` are the base offsets of its
/// `.log` files and of its index files.
#[must_use]
pub fn gaps_end(
    metadata: &PartitionMetadata,
    segments: &BTreeSet<Offset>,
    indexes: impl Iterator<Item = Offset>,
) -> Offset {
    if metadata.is_compacted {
        return Offset::MAX;
    }
    if !metadata.is_new_from_kafka() {
        return metadata.gaps_end.unwrap_or_default();
    }
    // Kafka's cleaner removes a segment together with its indexes, so an index without its segment proves a loss.
    let is_lost = |base: &Offset| {
        !segments.contains(base) && segments.first().is_some_and(|first| first < base)
    };
    indexes.filter(is_lost).min().unwrap_or(Offset::MAX)
}

/// The offset up to which a partition was compacted according to the content of `cleaner-offset-checkpoint`. This is the only trace
/// if Kafka has compacted a log that this broker knew before.
#[must_use]
pub fn cleaned_end(checkpoint: &str, topic: &str, partition: i32) -> Offset {
    let entries = parse_offsets(checkpoint).unwrap_or_default();
    let entry = entries.iter().find(|entry| entry.topic == topic && entry.partition == partition);
    entry.map_or(0, |entry| entry.offset)
}
