//! The requests of a member to one broker, which form a share session.

use millrace_formats::codec::Str;
use millrace_formats::types::Uuid;
use millrace_protocol::messages::share_acknowledge::ShareAcknowledgeRequest;
use millrace_protocol::messages::share_fetch::{
    ShareFetchRequest, ShareFetchRequestAcknowledgementBatch, ShareFetchRequestPartition,
    ShareFetchRequestTopic,
};

use super::member::ShareMember;
use super::settings::ShareFetchLimits;

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;

/// What becomes of a record that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    /// The record has been processed.
    Accept = 1,
    /// The record is to be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
}

/// The outcome of successive offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The index of the partition.
    pub partition: i32,
    /// The first offset.
    pub first: i64,
    /// The last offset, which is included.
    pub last: i64,
    /// It applies to all of the offsets.
    pub kind: AcknowledgeType,
}

/// Builds the requests of a session. Each of them has to be sent, and answered before the next one.
#[derive(Debug)]
pub struct ShareSession {
    group: Str,
    member: Str,
    pub(super) topic_id: Uuid,
    partitions: Vec<i32>,
    limits: ShareFetchLimits,
    epoch: i32,
}

impl ShareSession {
    /// A session for those `partitions` of `member` that one broker leads.
    pub fn new(member: &ShareMember, partitions: Vec<i32>, limits: ShareFetchLimits) -> Self {
        Self {
            group: member.request.group_id.clone(),
            member: member.request.member_id.clone(),
            topic_id: member.topic_id,
            partitions,
            limits,
            epoch: OPENING_EPOCH,
        }
    }

    /// The partitions that are fetched.
    pub fn partitions(&self) -> &[i32] {
        &self.partitions
    }

    /// Lets the next fetch replace the session, which is necessary after an error of a whole request.
    pub const fn reset(&mut self) {
        self.epoch = OPENING_EPOCH;
    }

    /// The next fetch. The `acknowledgements` of a partition have to be adjacent and ascending. A fetch that opens the
    /// session omits them, because the member has lost those records.
    pub fn fetch_request(&mut self, acknowledgements: &[Acknowledgement]) -> ShareFetchRequest {
        let partitions = if self.epoch == OPENING_EPOCH {
            let added = |index: &i32| ShareFetchRequestPartition {
                partition_index: *index,
                ..Default::default()
            };
            self.partitions.iter().map(added).collect()
        } else {
            by_partition(acknowledgements)
        };
        let topic = ShareFetchRequestTopic { topic_id: self.topic_id, partitions };
        ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: self.limits.wait_ms,
            min_bytes: self.limits.bytes_min,
            max_bytes: self.limits.bytes_max,
            max_records: self.limits.records_max,
            batch_size: self.limits.records_max,
            share_acquire_mode: self.limits.is_record_limit.into(),
            topics: if topic.partitions.is_empty() { Vec::new() } else { vec![topic] },
            ..Default::default()
        }
    }

    pub(super) fn acknowledge_request(
        &mut self,
        acknowledgements: &[Acknowledgement],
    ) -> ShareAcknowledgeRequest {
        let partitions = by_partition(acknowledgements);
        ShareAcknowledgeRequest {
            share_session_epoch: self.next_epoch(),
            topics: vec![ShareFetchRequestTopic { topic_id: self.topic_id, partitions }],
            ..self.close_request()
        }
    }

    /// Releases the records that the member still holds.
    pub(super) fn close_request(&self) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: CLOSING_EPOCH,
            ..Default::default()
        }
    }

    const fn next_epoch(&mut self) -> i32 {
        let epoch = self.epoch;
        self.epoch = epoch % i32::MAX + 1;
        epoch
    }
}

fn by_partition(all: &[Acknowledgement]) -> Vec<ShareFetchRequestPartition> {
    let partitions =
        all.chunk_by(|one, next| one.partition == next.partition).map(|of_partition| {
            let batches = of_partition.iter().map(|it| ShareFetchRequestAcknowledgementBatch {
                first_offset: it.first,
                last_offset: it.last,
                acknowledge_types: vec![it.kind as i8],
            });
            ShareFetchRequestPartition {
                partition_index: of_partition[0].partition,
                acknowledgement_batches: batches.collect(),
            }
        });
    partitions.collect()
}
