//! The subscription and assignment of a group member in the `consumer` protocol type.
//!
//! The client writes version 0. Later versions append fields to it, so it reads them as version 0, too.

use bytes::Bytes;
use millrace_formats::codec::{DecodeError, Message, Reader, Str};
use millrace_formats::message;

use crate::partition::{NamedPartition, by_topic};

/// The protocol type of consumers, as opposed to Kafka Connect workers, for example.
pub const PROTOCOL_TYPE: &str = "consumer";
/// The name of the only assignor.
pub const RANGE_ASSIGNOR: &str = "range";
const TOPIC_NAME_BYTES_MAX: usize = 249;

message! {
    /// The topics that a member wants to read.
    pub struct ConsumerProtocolSubscription(0..=0) {
        version: i16,
        topics: Vec<Str>,
        user_data: Option<Bytes> [.., null ..],
    }

    /// The partitions that the leader of the group has given to a member.
    pub struct ConsumerProtocolAssignment(0..=0) {
        version: i16,
        topics: Vec<ConsumerProtocolAssignmentTopic>,
        user_data: Option<Bytes> [.., null ..],
    }

    /// The assigned partitions of a topic.
    pub struct ConsumerProtocolAssignmentTopic {
        name: Str,
        partitions: Vec<i32>,
    }
}

/// Encodes a subscription to topics that exist, whose names therefore fit.
pub fn encode_subscription(topics: &[String]) -> Bytes {
    let topics = topics.iter().map(Str::from).collect();
    ConsumerProtocolSubscription { version: 0, topics, user_data: None }
        .to_bytes(0)
        .unwrap_or_default()
}

pub(crate) fn decode_subscription(bytes: Bytes) -> Result<Vec<String>, DecodeError> {
    let subscription = ConsumerProtocolSubscription::decode(0, &mut Reader::trusted(bytes))?;
    Ok(subscription.topics.into_iter().map(String::from).collect())
}

/// Encodes an assignment of partitions that exist.
pub fn encode_assignment(partitions: &[NamedPartition]) -> Bytes {
    let indexes = partitions.iter().map(|partition| (partition, partition.index));
    let topics =
        by_topic(indexes, |name, partitions| ConsumerProtocolAssignmentTopic { name, partitions });
    ConsumerProtocolAssignment { version: 0, topics, user_data: None }
        .to_bytes(0)
        .unwrap_or_default()
}

/// A member has no partitions if `bytes` is empty.
pub fn decode_assignment(bytes: Bytes) -> Result<Vec<NamedPartition>, DecodeError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = ConsumerProtocolAssignment::decode(0, &mut Reader::trusted(bytes))?;
    // Any member can have written these names, and each partition gets a copy.
    if assignment.topics.iter().any(|topic| topic.name.len() > TOPIC_NAME_BYTES_MAX) {
        return Err(DecodeError::Budget);
    }
    let partitions = assignment.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| NamedPartition::new(&topic.name, *index))
    });
    Ok(partitions.collect())
}
