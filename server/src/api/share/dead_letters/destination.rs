//! Finds the partition that gets dead letters, and appends to it on this broker or another one.

use bytes::Bytes;
use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_formats::types::TopicPartition;
use millrace_metadata::controller::call::NewTopic;
use millrace_metadata::controller::topic_name;
use millrace_metadata::topic_config::TopicConfig;
use millrace_metadata::topics::NO_LEADER;

use crate::api::leader::Leader;
use crate::api::{Broker, auto_create};
use crate::protocol::ErrorCode;

/// The setting with which a topic takes dead letters.
const OPT_IN: &str = "errors.deadletterqueue.group.enable";

/// A partition of a dead-letter topic.
pub(super) struct Destination {
    partition: TopicPartition,
    pub(super) batch_bytes_max: usize,
}

impl Destination {
    /// Applies Kafka's rules to the topic `name`, and creates it if they allow that. The error says how to meet them.
    pub(super) async fn find(
        broker: &Broker,
        name: &str,
        source_partition: i32,
    ) -> Result<Self, String> {
        let config = broker.current_config();
        let prefix = config.share.dead_letter_prefix.as_str();
        if topic_name::check(name).is_err() || name.starts_with("__") || !name.starts_with(prefix) {
            return Err(format!(
                "errors.deadletterqueue.topic.name must be a valid name of a topic that begins with {prefix:?} \
                 (errors.deadletterqueue.topic.name.prefix), and not with \"__\""
            ));
        }
        if config.share.creates_dead_letter_topics && broker.image().topics.by_name(name).is_none()
        {
            auto_create::create_for_broker(broker, new_topic(name)).await?;
        }
        let image = broker.image();
        let Some(topic) = image.topics.by_name(name) else {
            return Err(format!("topic {name} does not exist (create it with {OPT_IN}=true)"));
        };
        let overrides = image.configs.get_topic(name).cloned().unwrap_or_default();
        let (settings, _) = TopicConfig::parse_lenient(&overrides, &config.topic_defaults);
        if !settings.errors_deadletterqueue_group_enable {
            return Err(format!("topic {name} does not take dead letters (set {OPT_IN}=true)"));
        }
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let index = source_partition % count.max(1);
        if topic.partition(index).is_none_or(|it| it.leader == NO_LEADER) {
            return Err(format!("partition {name}-{index} has no leader"));
        }
        let bytes_max = (settings.max_message_bytes)
            .min(settings.max_decompressed_message_bytes)
            .min(settings.segment_bytes_max());
        Ok(Self {
            partition: TopicPartition { topic_id: topic.id, partition: index },
            batch_bytes_max: usize::try_from(bytes_max).unwrap_or(0).min(BATCH_BYTES_MAX),
        })
    }

    /// Appends a batch, and waits until all in-sync replicas have it.
    pub(super) async fn append(&self, broker: &Broker, records: Bytes) -> ErrorCode {
        match Leader::of(broker, &broker.share.leaders, self.partition) {
            Ok(leader) => ErrorCode::from_result(leader.append(records).await),
            Err(error) => error,
        }
    }
}

fn new_topic(name: &str) -> NewTopic {
    let configs = [(OPT_IN, "true"), ("message.timestamp.type", "CreateTime")];
    NewTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
    }
}
