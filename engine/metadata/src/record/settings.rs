//! Records of configurations, features, quotas and producer ids.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::{NodeId, ProducerId};

message! {
    /// Sets a configuration value, or removes it if it is null.
    pub struct Config(0..=0, flexible 0..) {
        /// 2 is a topic, 4 a broker, 16 a client metrics subscription, 32 a group.
        resource_type: i8,
        /// The name of the resource; an empty broker name is the default for all brokers.
        resource_name: Str,
        name: Str,
        value: Option<Str> [.., null 0..],
    }

    /// Finalizes a feature at a level.
    pub struct FeatureLevel(0..=0, flexible 0..) {
        name: Str,
        /// The level; 0 disables the feature.
        feature_level: i16,
    }

    /// Sets or removes a client quota.
    pub struct ClientQuota(0..=0, flexible 0..) {
        /// The clients that the quota applies to.
        entity: Vec<QuotaEntityPart>,
        /// The name of the quota, such as `producer_byte_rate`.
        key: Str,
        value: f64,
        remove: bool,
    }

    /// One dimension of a quota entity.
    pub struct QuotaEntityPart {
        /// `user`, `client-id` or `ip`.
        entity_type: Str,
        /// The name of the entity; null is the default entity.
        entity_name: Option<Str> [.., null 0..],
    }

    /// Allocates a block of producer ids.
    pub struct ProducerIds(0..=0, flexible 0..) {
        /// The broker that received the block.
        broker_id: NodeId,
        broker_epoch: i64 = -1,
        /// The first id of the next block.
        next_producer_id: ProducerId,
    }
}
