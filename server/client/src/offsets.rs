//! The offsets of partitions, and those that groups have committed.

use std::collections::BTreeMap;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};

use crate::admin::OffsetSpec;
use crate::cluster::Cluster;
use crate::partition::{NamedPartition, by_topic};
use crate::request_error::{RequestError, check_error_code};

/// An offset for each partition.
pub type Offsets = BTreeMap<NamedPartition, i64>;

/// An offset that a group has committed.
#[derive(Clone, Copy, Debug)]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the last record that was read, or -1.
    pub leader_epoch: i32,
}

/// Builds a request that commits offsets. `generation` is -1 and `member_id` is empty for a group without members.
pub fn commit_request(
    group: &str,
    (generation, member_id): (i32, &str),
    offsets: &Offsets,
) -> OffsetCommitRequest {
    let partitions = offsets.iter().map(|(partition, offset)| {
        let committed = OffsetCommitRequestPartition {
            partition_index: partition.index,
            committed_offset: *offset,
            committed_metadata: Some("".into()),
            ..Default::default()
        };
        (partition, committed)
    });
    OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: generation,
        member_id: member_id.into(),
        topics: by_topic(partitions, |name, partitions| OffsetCommitRequestTopic {
            name,
            partitions,
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Builds a request for all offsets of a group, or for the stable offsets of `partitions`.
pub(crate) fn fetch_request(
    group: &str,
    partitions: Option<&[NamedPartition]>,
) -> OffsetFetchRequest {
    let topics = partitions.map(|partitions| {
        let indexes = partitions.iter().map(|partition| (partition, partition.index));
        by_topic(indexes, |name, partition_indexes| OffsetFetchRequestTopic {
            name,
            partition_indexes,
        })
    });
    let require_stable = partitions.is_some();
    OffsetFetchRequest { group_id: group.into(), topics, require_stable, ..Default::default() }
}

impl Cluster {
    /// Asks the leaders for the offsets that `found` lacks. If some partitions fail, the others are still added.
    pub fn find_offsets(
        &mut self,
        partitions: &[NamedPartition],
        spec: OffsetSpec,
        found: &mut Offsets,
    ) -> Result<(), RequestError> {
        let mut errors = Vec::new();
        let mut by_leader: BTreeMap<String, Vec<NamedPartition>> = BTreeMap::new();
        for partition in partitions.iter().filter(|partition| !found.contains_key(partition)) {
            match self.last_metadata().leader(partition) {
                Ok((node, _)) => {
                    by_leader.entry(node.address.clone()).or_default().push(partition.clone())
                }
                Err(error) => errors.push(error),
            }
        }
        for (address, led) in by_leader {
            let lookups = self.with_broker(&address, |client| client.look_up_offsets(&led, spec));
            for (partition, offset) in
                lookups.map_err(|error| errors.push(error)).unwrap_or_default()
            {
                found.extend(
                    offset.map(|offset| (partition, offset)).map_err(|error| errors.push(error)),
                );
            }
        }
        if let Some(missing) = partitions.iter().find(|partition| !found.contains_key(partition)) {
            let what = format!("listing offsets of {missing}");
            errors.push(RequestError::from_code(what, ErrorCode::OffsetNotAvailable));
        }
        errors.into_iter().min_by_key(|error| self.can_retry(error)).map_or(Ok(()), Err)
    }

    /// The committed offsets of a group. For given `partitions`, which a consumer is about to read, it fails while a transaction
    /// is committing offsets for them.
    pub fn committed_offsets(
        &mut self,
        group: &str,
        partitions: Option<&[NamedPartition]>,
    ) -> Result<BTreeMap<NamedPartition, CommittedOffset>, RequestError> {
        let request = fetch_request(group, partitions);
        let what = format!("reading the offsets of group `{group}`");
        self.with_coordinator(group, |client| {
            let response = client.request(&request)?;
            check_error_code(&what, response.error_code, None)?;
            let mut offsets = BTreeMap::new();
            for topic in &response.topics {
                for found in &topic.partitions {
                    check_error_code(&what, found.error_code, None)?;
                    let (offset, leader_epoch) =
                        (found.committed_offset, found.committed_leader_epoch);
                    if offset >= 0 {
                        let partition = NamedPartition::new(&topic.name, found.partition_index);
                        offsets.insert(partition, CommittedOffset { offset, leader_epoch });
                    }
                }
            }
            Ok(offsets)
        })
    }

    /// Sends a [`commit_request`] to the coordinator. Fails if any partition does.
    pub fn commit_offsets(&mut self, request: &OffsetCommitRequest) -> Result<(), RequestError> {
        let what = format!("committing offsets of group `{}`", request.group_id);
        self.with_coordinator(&request.group_id, |client| {
            let response = client.request(request)?;
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.try_for_each(|partition| check_error_code(&what, partition.error_code, None))
        })
    }
}
