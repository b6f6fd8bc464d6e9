//! `controller_mutation_rate` (KIP-599), which a single node or the active controller enforces.

use std::collections::BTreeMap;

use millrace_metadata::controller::call::{NewTopic, TopicNameOrId};
use millrace_metadata::controller::topic_name::is_internal;
use millrace_metadata::quota_kind::QuotaKind;

use super::Rate;
use crate::api::{NodeContext, RequestContext};
use crate::protocol::{ApiKey, ErrorCode};

/// The partitions that one request creates or deletes.
pub(in crate::api) struct Mutations<'a> {
    node: &'a NodeContext,
    context: &'a RequestContext,
    rate: Option<Rate>,
    /// Whether the client understands `THROTTLING_QUOTA_EXCEEDED`. Others are only paused.
    is_strict: bool,
    /// The partitions of each topic that has been admitted.
    admitted: BTreeMap<String, u32>,
    admitted_partitions: f64,
    has_rejected: bool,
}

impl<'a> Mutations<'a> {
    /// A request that only validates is not limited.
    pub(in crate::api) fn new(
        node: &'a NodeContext,
        context: &'a RequestContext,
        validate_only: bool,
    ) -> Self {
        let is_strict = match context.header.api {
            ApiKey::CreateTopics => context.version() >= 6,
            ApiKey::DeleteTopics => context.version() >= 5,
            ApiKey::CreatePartitions => context.version() >= 3,
            _ => true,
        };
        Self {
            node,
            context,
            rate: node.quota(context, QuotaKind::Mutation).filter(|_| !validate_only),
            is_strict,
            admitted: BTreeMap::new(),
            admitted_partitions: 0.0,
            has_rejected: false,
        }
    }

    /// Admits a change of any size while the quota is not exceeded. One without partitions is left to the controller to reject.
    pub(in crate::api) fn admit(&mut self, topic: &str, partitions: i64) -> Result<(), ErrorCode> {
        let (Some(rate), Ok(partitions @ 1..)) = (self.rate, u32::try_from(partitions)) else {
            return Ok(());
        };
        if self.is_strict && rate.excess_ms(&self.node.client, self.admitted_partitions) > 0 {
            self.has_rejected = true;
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.admitted.insert(topic.to_owned(), partitions);
        self.admitted_partitions += f64::from(partitions);
        Ok(())
    }

    /// Like [`Self::admit`], for a topic to create. Internal topics are exempt.
    pub(in crate::api) fn admit_creation(&mut self, topic: &NewTopic) -> Result<(), ErrorCode> {
        let partitions = match (topic.assignments.len(), topic.partitions) {
            _ if is_internal(&topic.name) || self.partitions_of(&topic.name).is_some() => 0,
            (0, -1) => i64::from(self.node.config.topics.partitions),
            (0, count) => i64::from(count),
            (count, _) => i64::try_from(count).unwrap_or(i64::MAX),
        };
        self.admit(&topic.name, partitions)
    }

    /// Like [`Self::admit`], for a topic to delete.
    pub(in crate::api) fn admit_deletion(
        &mut self,
        topic: &TopicNameOrId,
    ) -> Result<(), ErrorCode> {
        let image = self.node.image();
        let by_id = || image.topics.by_id(topic.topic_id).map(|topic| &*topic.name);
        let Some(name) = topic.name.as_deref().or_else(by_id) else { return Ok(()) };
        self.admit(name, self.partitions_of(name).unwrap_or(0))
    }

    /// The number of partitions of a topic, if it exists.
    pub(in crate::api) fn partitions_of(&self, topic: &str) -> Option<i64> {
        self.node.image().topics.by_name(topic)?.partitions.len().try_into().ok()
    }

    /// Counts the admitted topics that the controller has changed, and throttles the client.
    pub(in crate::api) fn finish<'n>(self, changed: impl Iterator<Item = &'n str>) {
        let Some(rate) = self.rate else { return };
        let partitions: f64 =
            changed.filter_map(|topic| self.admitted.get(topic)).copied().map(f64::from).sum();
        let excess_ms = rate.record(&self.node.client, partitions);
        if self.has_rejected || !self.is_strict {
            self.node.throttle(self.context, rate.kind, excess_ms);
        }
    }
}
