//! Requests to the coordinator of a share group for its description and its start offsets.

use std::collections::BTreeMap;

use millrace_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use millrace_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use millrace_protocol::messages::share_group_describe::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponseGroup,
};

use crate::blocking_client::BlockingClient;
use crate::offsets::Offsets;
use crate::partition::{NamedPartition, by_topic};
use crate::request_error::{RequestError, check_error_code};

/// The progress of a share group in a partition. All fields are `None` until the group has stored a start offset.
#[derive(Clone, Copy, Debug)]
pub struct ShareOffset {
    /// The oldest offset that the group has not finished.
    pub start_offset: Option<i64>,
    /// The epoch of the leader that has stored it.
    pub leader_epoch: Option<i32>,
    /// The number of unfinished offsets. Brokers before Kafka 4.2 do not report it.
    pub lag: Option<i64>,
}

/// The progress in each partition, or the error for it.
pub type ShareOffsets = BTreeMap<NamedPartition, Result<ShareOffset, RequestError>>;

impl BlockingClient {
    /// The state and the members of a share group.
    pub fn describe_share_group(
        &mut self,
        group: &str,
    ) -> Result<ShareGroupDescribeResponseGroup, RequestError> {
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let found = self.request(&request)?.groups.pop().unwrap_or_default();
        let what = format!("describing share group `{group}`");
        check_error_code(&what, found.error_code, found.error_message.as_ref()).map(|()| found)
    }

    /// The progress of a share group in all its partitions.
    pub fn share_offsets(&mut self, group: &str) -> Result<ShareOffsets, RequestError> {
        let groups =
            vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None }];
        let found = self
            .request(&DescribeShareGroupOffsetsRequest { groups })?
            .groups
            .pop()
            .unwrap_or_default();
        let what = format!("reading the offsets of share group `{group}`");
        check_error_code(&what, found.error_code, found.error_message.as_ref())?;
        let mut offsets = ShareOffsets::new();
        for topic in &found.topics {
            for it in &topic.partitions {
                let is_stored = it.start_offset >= 0;
                let offset = ShareOffset {
                    start_offset: is_stored.then_some(it.start_offset),
                    leader_epoch: (is_stored && it.leader_epoch >= 0).then_some(it.leader_epoch),
                    lag: (is_stored && it.lag >= 0).then_some(it.lag),
                };
                let result = check_error_code(&what, it.error_code, it.error_message.as_ref());
                offsets.insert(
                    NamedPartition::new(&topic.topic_name, it.partition_index),
                    result.map(|()| offset),
                );
            }
        }
        Ok(offsets)
    }

    /// Sets start offsets of a share group without members, which is created if it does not exist.
    pub fn alter_share_offsets(
        &mut self,
        group: &str,
        offsets: &Offsets,
    ) -> Result<(), RequestError> {
        let partitions = offsets.iter().map(|(partition, &start_offset)| {
            (
                partition,
                AlterShareGroupOffsetsRequestPartition {
                    partition_index: partition.index,
                    start_offset,
                },
            )
        });
        let topics = by_topic(partitions, |topic_name, partitions| {
            AlterShareGroupOffsetsRequestTopic { topic_name, partitions }
        });
        let response =
            self.request(&AlterShareGroupOffsetsRequest { group_id: group.into(), topics })?;
        let what = format!("setting the offsets of share group `{group}`");
        check_error_code(&what, response.error_code, response.error_message.as_ref())?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|it| check_error_code(&what, it.error_code, it.error_message.as_ref()))
    }
}
