//! The internal topics, which the broker creates when they are first needed.

use super::call::NewTopic;
use super::topic_name::{
    CONSUMER_OFFSETS, REMOTE_LOG_METADATA, SHARE_GROUP_STATE, TRANSACTION_STATE,
};

/// The configuration of an internal topic, from settings such as `offsets.topic.num.partitions`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InternalTopicConfig {
    /// The number of partitions, on which the partition of a group depends.
    pub partitions: i32,
    /// The replication factor.
    pub replication_factor: i16,
    /// Segment size in bytes.
    pub segment_bytes: i32,
    /// `min.insync.replicas`, which `__consumer_offsets` does not use.
    pub min_insync_replicas: i32,
}

fn new_topic(name: &str, topic: &InternalTopicConfig, configs: &[(&str, String)]) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        assignments: Vec::new(),
        configs: configs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), Some(value.clone())))
            .collect(),
    }
}

/// `__consumer_offsets`, the topic of consumer groups and their committed offsets.
#[must_use]
pub fn consumer_offsets(topic: &InternalTopicConfig) -> NewTopic {
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", topic.segment_bytes.to_string()),
    ];
    new_topic(CONSUMER_OFFSETS, topic, &configs)
}

/// `__transaction_state`, the topic of transactional ids and their transactions.
#[must_use]
pub fn transaction_state(topic: &InternalTopicConfig) -> NewTopic {
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("min.insync.replicas", topic.min_insync_replicas.to_string()),
        ("segment.bytes", topic.segment_bytes.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    new_topic(TRANSACTION_STATE, topic, &configs)
}

/// `__share_group_state`, the topic of the progress of share groups.
#[must_use]
pub fn share_group_state(topic: &InternalTopicConfig) -> NewTopic {
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("min.insync.replicas", topic.min_insync_replicas.to_string()),
        ("retention.ms", "-1".to_owned()),
        ("segment.bytes", topic.segment_bytes.to_string()),
    ];
    new_topic(SHARE_GROUP_STATE, topic, &configs)
}

/// `__remote_log_metadata`, the topic that lists the segments in tiered storage. No default of the brokers may remove its records.
#[must_use]
pub fn remote_log_metadata(topic: &InternalTopicConfig) -> NewTopic {
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("min.insync.replicas", topic.min_insync_replicas.to_string()),
        ("remote.storage.enable", "false".to_owned()),
        ("retention.bytes", "-1".to_owned()),
        ("retention.ms", "-1".to_owned()),
        ("segment.bytes", topic.segment_bytes.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    new_topic(REMOTE_LOG_METADATA, topic, &configs)
}
