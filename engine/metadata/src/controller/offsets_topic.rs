//! The number of partitions of `__consumer_offsets` over which groups are spread.
//!
//! The partition of a group depends on this number, so it must stay the same when the topic grows. It is recorded in the dynamic
//! configuration of all brokers, the only part of the metadata in which Kafka's controllers keep names that they do not know. Without a
//! record, all partitions are in use.

use millrace_formats::types::TopicId;

use super::topic_name::CONSUMER_OFFSETS;
use crate::MetadataImage;
use crate::configs::{ConfigResource, ResourceKind};
use crate::record::{self, MetadataRecord};

/// The name of the record, up to the topic id. With the id, it does not apply to a topic that is created again.
pub const PARTITIONS_IN_USE_PREFIX: &str = "millrace.offsets.topic.partitions.";

/// `__consumer_offsets`, as far as it determines the partitions of groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetsTopic {
    /// The topic id.
    pub id: TopicId,
    /// The number of partitions that the topic has.
    pub partitions: i32,
    /// The recorded number of partitions in use, if there is a valid one.
    pub recorded: Option<i32>,
}

impl OffsetsTopic {
    /// Looks up the topic. None if it does not exist.
    #[must_use]
    pub fn of(image: &MetadataImage) -> Option<Self> {
        let topic = image.topics.by_name(CONSUMER_OFFSETS)?;
        let partitions = i32::try_from(topic.partitions.len()).ok()?;
        let found = Self { id: topic.id, partitions, recorded: None };
        let defaults = image.configs.get(&ConfigResource::broker(""));
        let recorded = defaults.and_then(|values| values.get(&found.setting())?.parse().ok());
        Some(Self { recorded: recorded.filter(|count| (1..=partitions).contains(count)), ..found })
    }

    /// The number of partitions that store groups.
    #[must_use]
    pub fn partitions_in_use(&self) -> i32 {
        self.recorded.unwrap_or(self.partitions)
    }

    /// The name of the setting that records the number of partitions in use.
    #[must_use]
    pub fn setting(&self) -> String {
        format!("{PARTITIONS_IN_USE_PREFIX}{}", self.id)
    }

    /// The record that keeps the partitions in use as they are.
    pub(super) fn to_record(self) -> MetadataRecord {
        record::Config {
            resource_type: ResourceKind::BROKER.0,
            resource_name: "".into(),
            name: self.setting().into(),
            value: Some(self.partitions_in_use().to_string().into()),
        }
        .into()
    }
}
