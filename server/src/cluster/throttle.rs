//! Throttles of replication between brokers (KIP-73), which `kafka-reassign-partitions --throttle` sets.
//!
//! The configuration of topics names the throttled replicas, and that of brokers the rates. Replicas that are in sync are never held back,
//! but what they copy counts.

use std::cell::RefCell;
use std::sync::Arc;

use millrace_config::dynamic::throttled_rate;
use millrace_engine::boot::SharedRate;
use millrace_formats::types::{Nanos, NodeId, ShardId, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::broker_config::BrokerOverrides;
use millrace_metadata::configs::Configs;

/// All shards of a follower together ask a leader for the records of so many seconds.
const BURST_SECONDS: u64 = 2;
/// Has room for a batch of the clients' usual size.
const FETCH_BYTES_MIN: i32 = 17 * 1024;

/// The throttle of one side of replication, as one shard sees it.
pub struct ReplicationThrottle {
    node_id: NodeId,
    rate_setting: &'static str,
    replicas_setting: &'static str,
    rate: SharedRate,
    /// The limit in bytes per second, and the configurations that it was read from.
    limit: RefCell<(Arc<Configs>, Option<u64>)>,
}

impl ReplicationThrottle {
    /// The throttle of what this broker sends to its followers.
    #[must_use]
    pub fn of_leader(node_id: NodeId, rate: SharedRate) -> Self {
        let replicas_setting = "leader.replication.throttled.replicas";
        Self::new(node_id, "leader.replication.throttled.rate", replicas_setting, rate)
    }

    /// The throttle of what this broker receives from its leaders.
    #[must_use]
    pub fn of_follower(node_id: NodeId, rate: SharedRate) -> Self {
        let replicas_setting = "follower.replication.throttled.replicas";
        Self::new(node_id, "follower.replication.throttled.rate", replicas_setting, rate)
    }

    fn new(
        node_id: NodeId,
        rate_setting: &'static str,
        replicas_setting: &'static str,
        rate: SharedRate,
    ) -> Self {
        Self { node_id, rate_setting, replicas_setting, rate, limit: RefCell::default() }
    }

    /// The throttle with the current limit; `None` without one.
    #[must_use]
    pub fn active(&self, image: Arc<MetadataImage>) -> Option<ActiveThrottle<'_>> {
        let mut limit = self.limit.borrow_mut();
        if !Arc::ptr_eq(&limit.0, &image.configs) {
            let overrides = BrokerOverrides::of(&image.configs, self.node_id);
            *limit = (Arc::clone(&image.configs), throttled_rate(&overrides, self.rate_setting));
        }
        let bytes_per_second = limit.1?;
        Some(ActiveThrottle { throttle: self, image, bytes_per_second })
    }
}

/// A throttle that has a limit.
pub struct ActiveThrottle<'a> {
    throttle: &'a ReplicationThrottle,
    image: Arc<MetadataImage>,
    bytes_per_second: u64,
}

impl ActiveThrottle<'_> {
    /// Whether the throttle applies to this broker's replica of a partition.
    #[must_use]
    pub fn applies_to(&self, id: TopicPartition) -> bool {
        let topic = self.image.topics.by_id(id.topic_id);
        let config = topic.and_then(|topic| self.image.configs.get_topic(&topic.name));
        let replicas = config.and_then(|config| config.get(self.throttle.replicas_setting));
        let Some(replicas) = replicas else { return false };
        let own = format!("{}:{}", id.partition, self.throttle.node_id);
        replicas.split(',').map(str::trim).any(|replica| replica == "*" || replica == own)
    }

    /// Whether the replica on `follower` may be held back, because it is throttled and not in sync.
    #[must_use]
    pub fn may_hold(&self, id: TopicPartition, follower: NodeId) -> bool {
        let partition = self.image.topics.partition(id);
        partition.is_some_and(|partition| !partition.isr.contains(&follower)) && self.applies_to(id)
    }

    /// When replicas need not be held back any more; `None` if that is now.
    #[must_use]
    pub fn held_until(&self, now: Nanos) -> Option<Nanos> {
        self.throttle.rate.exceeded_until(now)
    }

    /// See [`SharedRate::try_begin`].
    #[must_use]
    pub fn try_begin(&self, now: Nanos, bytes: usize) -> Option<u64> {
        self.throttle.rate.try_begin(now, bytes as u64, self.bytes_per_second)
    }

    /// Counts records of replicas to which the throttle applies. `advance_ns` is the result of [`Self::try_begin`], or 0.
    pub fn record(&self, now: Nanos, advance_ns: u64, bytes: usize) {
        self.throttle.rate.settle(now, advance_ns, bytes as u64, self.bytes_per_second);
    }

    /// The limit for each of the `fetched` replicas that may be held back, if whole responses would be too large. A follower does not know
    /// the size of a response in advance, and the fetchers of all its active shards resume together.
    pub fn fetch_bytes(
        &self,
        shards: ShardId,
        response_bytes: i32,
        fetched: impl Iterator<Item = TopicPartition>,
    ) -> Option<i32> {
        let share = self.bytes_per_second.saturating_mul(BURST_SECONDS) / u64::from(shards);
        let share = i32::try_from(share).ok().filter(|it| shards > 1 && *it < response_bytes)?;
        let replicas = fetched.filter(|id| self.may_hold(*id, self.throttle.node_id)).count();
        Some(share.checked_div(replicas.try_into().ok()?)?.max(FETCH_BYTES_MIN))
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::types::Uuid;
    use millrace_metadata::image::Provenance;
    use millrace_metadata::image_builder::ImageBuilder;
    use millrace_metadata::record::{Config, MetadataRecord, Partition, Topic};

    use super::*;

    const TOPIC: Uuid = Uuid(700);

    fn image(configs: &[(i8, &str, &str, &str)]) -> Arc<MetadataImage> {
        let mut records: Vec<MetadataRecord> =
            vec![Topic { name: "t".into(), topic_id: TOPIC }.into()];
        records.extend((0..2).map(|partition_id| {
            let (replicas, isr) = (vec![1, 2, 3], vec![1, 2]);
            Partition { partition_id, topic_id: TOPIC, replicas, isr, ..Partition::default() }
                .into()
        }));
        records.extend(configs.iter().map(|(kind, resource, name, value)| {
            let (resource_name, name) = ((*resource).into(), (*name).into());
            let value = Some((*value).into());
            Config { resource_type: *kind, resource_name, name, value }.into()
        }));
        let mut builder = ImageBuilder::new(&MetadataImage::default());
        records.into_iter().for_each(|record| builder.apply(record).unwrap());
        builder.finish(Provenance::NONE).image
    }

    #[test]
    fn the_shards_of_a_follower_divide_a_low_rate() {
        let throttle = ReplicationThrottle::of_follower(3, SharedRate::default());
        let configs =
            [(2, "t", throttle.replicas_setting, "*"), (4, "3", throttle.rate_setting, "2170000")];
        let active = throttle.active(image(&configs)).unwrap();
        let fetched = || (0..2).map(|partition| TopicPartition { topic_id: TOPIC, partition });
        let limits = [1, 7, 31].map(|shards| active.fetch_bytes(shards, 10 << 20, fetched()));
        assert_eq!(limits, [None, Some(310_000), Some(70_000)]);
    }

    #[test]
    fn throttles_hold_back_named_replicas_that_are_not_in_sync() {
        let (topic, broker) = (2, 4);
        let replicas = "leader.replication.throttled.replicas";
        let rate = "leader.replication.throttled.rate";
        let throttle = ReplicationThrottle::of_leader(1, SharedRate::default());
        assert!(throttle.active(image(&[(topic, "t", replicas, "*")])).is_none(), "without a rate");
        let id = |partition| TopicPartition { topic_id: TOPIC, partition };
        for (list, expected) in [("*", [true, true]), ("0:2, 1:1", [false, true]), ("", [false; 2])]
        {
            let image = image(&[(topic, "t", replicas, list), (broker, "1", rate, "1000")]);
            let active = throttle.active(image).unwrap();
            assert_eq!(
                [0, 1].map(|partition| active.may_hold(id(partition), 3)),
                expected,
                "{list}"
            );
            assert!(!active.may_hold(id(1), 2), "broker 2 is in sync");
        }
        // The value of one broker precedes that of all.
        let image = image(&[(broker, "", rate, "1000000"), (broker, "1", rate, "1000")]);
        let active = throttle.active(image).unwrap();
        let now = Nanos::default().plus_ms(50);
        assert_eq!(active.held_until(now), None);
        active.record(now, 0, 500);
        assert_eq!(active.held_until(now), Some(now.plus_ms(500)));
        assert_eq!(active.held_until(now.plus_ms(500)), None);
    }
}
