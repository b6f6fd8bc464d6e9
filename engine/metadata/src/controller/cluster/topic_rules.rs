//! The settings of a topic that elections depend on.

use millrace_formats::types::TopicId;

use crate::MetadataImage;
use crate::broker_config::BrokerOverrides;
use crate::controller::Controller;
use crate::controller::min_isr::MIN_ISR;
use crate::topic_config::{self, value::ConfigValue};
use crate::topics::TopicImage;

pub(super) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

#[derive(Debug, Clone, Copy)]
pub struct TopicRules {
    pub(super) topic_id: TopicId,
    /// `min.insync.replicas`, or the replication factor if that is lower.
    pub(super) min_isr: usize,
    pub(super) allows_unclean_election: bool,
}

impl Controller {
    /// Each setting is that of the topic, of this node, of the cluster or of `server.properties`, in this order.
    pub(in crate::controller) fn topic_rules(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
    ) -> TopicRules {
        let BrokerOverrides { broker, default } = &self.overrides;
        let sources = [image.configs.get_topic(&topic.name), Some(broker), Some(default)];
        let value = |name: &str| {
            let mut texts = sources.iter().flatten().filter_map(|values| values.get(name));
            texts.find_map(|text| topic_config::definition(name)?.parse(text).ok())
        };
        let min_isr = value(MIN_ISR).and_then(|value| value.integer());
        let min_isr = min_isr.unwrap_or_else(|| self.topic_defaults.min_insync_replicas.into());
        let min_isr = min_isr.min(topic.replication_factor().into());
        let allows_unclean_election = value(UNCLEAN_ELECTION)
            .map_or(self.topic_defaults.unclean_leader_election_enable, |value| {
                value == ConfigValue::Boolean(true)
            });
        TopicRules {
            topic_id: topic.id,
            min_isr: usize::try_from(min_isr).unwrap_or_default(),
            allows_unclean_election,
        }
    }
}
