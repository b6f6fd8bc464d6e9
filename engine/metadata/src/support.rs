//! What this broker does with each thing that Apache Kafka wrote or configured: it honours it or refuses it.
//!
//! [`table`] lists everything. This module finds what has to be refused in an image. The smallest safe reaction depends on the cause:
//!
//! | cause | at the start | while the broker runs |
//! |---|---|---|
//! | [`broker_refusal`] | it does not start | it stops |
//! | [`access_refusal`] | it does not start | it serves no client and is fenced, until the cause is gone |
//! | [`topic_refusal`] | without a store, it does not start on a replica that may be tiered | the replicas neither lead nor follow, until the cause is gone |
//! | [`assignor_refusal`] | it starts | the heartbeats of that group fail, until the cause is gone |

pub mod table;

use millrace_formats::types::NodeId;
use table::{Handling, Kind};

use super::broker_config::{BrokerOverrides, DynamicBrokerConfig};
use super::configs::Configs;
use super::controller::topic_name;
use super::group_config::STICKY;
use super::{MetadataImage, bootstrap};
use crate::topic_config::value::{ConfigValue, ConfigValueError};
use crate::topic_config::{self, TopicConfigDef};

const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";

/// Something that this broker cannot honour. The message names the cause and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The metadata have access control entries, and the broker has no authorizer.
    #[error(
        "the cluster has ACLs (entries: {count}), but this broker has no authorizer to enforce them: set \
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer, or remove all of them with `kafka-acls --remove`"
    )]
    AccessControl {
        /// The number of entries.
        count: usize,
    },
    /// A topic has `remote.storage.enable=true`, and the broker has no store.
    #[error(
        "topic {topic} uses tiered storage, but this broker has no store that it can use: configure the bucket with rsm.config.* \
         and correct the warnings about these settings (docs/operate/tiered-storage.md), or keep its replicas on other brokers"
    )]
    TieredStorage {
        /// The topic.
        topic: String,
    },
    /// A topic has a value that this release cannot interpret, and its default could lose records.
    #[error(
        "topic {topic} has a setting that decides which records are kept, and millrace cannot apply it ({error}): correct or \
         delete it with `kafka-configs --alter`"
    )]
    TopicSetting {
        /// The topic.
        topic: String,
        /// What is wrong with the value.
        error: ConfigValueError,
    },
    /// A feature is finalized at a level that this release does not implement.
    #[error(
        "the cluster has finalized {features}, which this version does not support: set each feature to a supported level with \
         `kafka-features downgrade`"
    )]
    Features {
        /// Names and levels.
        features: String,
    },
    /// ZooKeeper still has a copy of the metadata, which only Kafka's controllers keep current.
    #[error(
        "the cluster is still migrating from ZooKeeper: complete that with Kafka 3.9 first, by restarting all brokers in KRaft mode \
         and then all controllers without zookeeper.metadata.migration.enable"
    )]
    ZooKeeperMigration,
    /// A streams group has selected a plug-in of Kafka.
    #[error(
        "the group has streams.assignor.name={assignor}, but millrace loads no Java classes and has only the assignor sticky: \
         delete the setting with `kafka-configs --alter --entity-type groups`"
    )]
    StreamsAssignor {
        /// The name of the plug-in.
        assignor: String,
    },
    /// The dynamic configuration of the broker cannot be applied.
    #[error("{0}")]
    BrokerSetting(String),
}

/// Why the broker `node_id` must not run with these metadata.
#[must_use]
pub fn broker_refusal(
    image: &MetadataImage,
    node_id: NodeId,
    config: &dyn DynamicBrokerConfig,
) -> Option<Refusal> {
    let features = bootstrap::unsupported_features(image);
    if !features.is_empty() {
        return Some(Refusal::Features { features: features.join(", ") });
    }
    if image.features.is_migrating_from_zookeeper() {
        return Some(Refusal::ZooKeeperMigration);
    }
    config.refusal(&BrokerOverrides::of(&image.configs, node_id)).map(Refusal::BrokerSetting)
}

/// Why no client must be served with these metadata.
#[must_use]
pub fn access_refusal(image: &MetadataImage) -> Option<Refusal> {
    let count = image.access.acls.len();
    (count > 0).then_some(Refusal::AccessControl { count })
}

/// Why the replicas of a topic must neither lead nor follow, nor delete records.
#[must_use]
pub fn topic_refusal(configs: &Configs, topic: &str, has_store: bool) -> Option<Refusal> {
    if !has_store && is_tiered(configs, topic) {
        return Some(Refusal::TieredStorage { topic: topic.to_owned() });
    }
    let invalid = |(name, text): (&String, &String)| {
        let definition = topic_config::definition(name)?;
        let error = definition.parse(text).err().filter(|_| needs_valid_value(definition))?;
        Some(Refusal::TopicSetting { topic: topic.to_owned(), error })
    };
    configs.get_topic(topic)?.iter().find_map(invalid)
}

/// Whether the settings of a topic ask for tiered storage.
#[must_use]
pub fn is_tiered(configs: &Configs, topic: &str) -> bool {
    let text = configs.get_topic(topic).and_then(|values| values.get(REMOTE_STORAGE_ENABLE));
    let value = text.and_then(|it| topic_config::definition(REMOTE_STORAGE_ENABLE)?.parse(it).ok());
    value == Some(ConfigValue::Boolean(true)) && topic_name::can_tier(topic)
}

/// Why a streams group with this `streams.assignor.name` must not be served.
#[must_use]
pub fn assignor_refusal(assignor: &str) -> Option<Refusal> {
    (assignor != STICKY).then(|| Refusal::StreamsAssignor { assignor: assignor.to_owned() })
}

fn needs_valid_value(setting: &TopicConfigDef) -> bool {
    let handling = table::handling(Kind::TopicSetting, setting.name);
    matches!(handling, Some(Handling::HonouredOrRefused(_) | Handling::Refused(_)))
}
