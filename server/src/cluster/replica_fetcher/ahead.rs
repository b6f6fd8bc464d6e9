//! Fetches the next records while the shard flushes those of the last response (decision 0026).

use std::collections::BTreeMap;

use millrace_engine::shard::call::{Fetched, ReplicaPosition, ReplicateItem};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::TopicPartition;

use crate::cluster::fetched_partitions::FetchedPartitions;

/// Where the logs end if the shard accepts all records of a response.
#[derive(Debug, Default)]
pub(super) struct Ahead(BTreeMap<TopicPartition, ReplicaPosition>);

impl Ahead {
    pub fn after(items: &[ReplicateItem], partitions: &FetchedPartitions) -> Self {
        let ends = items.iter().filter_map(|item| {
            let Fetched::Records { records, .. } = &item.fetched else { return None };
            Some((
                item.partition,
                advance(partitions.by_id.get(&item.partition)?.position, records),
            ))
        });
        Self(ends.collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn ids(&self) -> impl Iterator<Item = TopicPartition> {
        self.0.keys().copied()
    }

    pub fn get(&self, id: TopicPartition) -> Option<ReplicaPosition> {
        self.0.get(&id).copied()
    }

    /// Whether a partition was fetched from the position that it has now.
    pub fn has_reached(&self, id: TopicPartition, position: ReplicaPosition) -> bool {
        let log_start_offset = position.log_start_offset;
        self.get(id).is_some_and(|end| position == ReplicaPosition { log_start_offset, ..end })
    }
}

/// The batches are not verified yet.
fn advance(mut position: ReplicaPosition, mut records: &[u8]) -> ReplicaPosition {
    while let Ok(header) = BatchHeader::parse_stored(records)
        && let Some(rest) = records.get(header.size_bytes()..)
    {
        let end = header.base_offset.saturating_add(i64::from(header.last_offset_delta) + 1);
        position.offset = position.offset.max(end);
        position.last_epoch = position.last_epoch.max(header.partition_leader_epoch);
        records = rest;
    }
    position
}
