//! Refuses replicas for which a broker has no memory.

use std::collections::{BTreeMap, BTreeSet};

use millrace_base::limits::PARTITIONS_MAX;
use millrace_formats::types::NodeId;

use super::assignment::place_replicas;
use super::error::ControllerError;
use super::{Controller, topic_name};
use crate::cluster::Cluster;
use crate::image::MetadataImage;
use crate::record::FeatureRange;

/// A broker of a cluster lists its limit among its features, because a registration has no other place that Kafka's controllers keep.
const LIMIT_FEATURE: &str = "millrace.hundreds.of.replicas";
const REPLICAS_PER_LEVEL: usize = 100;

/// The setting that a refusal names.
pub const LIMIT_SETTING: &str = "millrace.partitions.max";

/// The feature of a broker that can have this many replicas.
#[must_use]
pub fn replica_limit_feature(replicas_max: usize) -> FeatureRange {
    let level = i16::try_from(replicas_max / REPLICAS_PER_LEVEL).unwrap_or(i16::MAX);
    (LIMIT_FEATURE, 0, level).into()
}

/// A broker that would have more replicas than its limit.
struct Excess {
    broker: NodeId,
    total: usize,
    limit: usize,
}

/// The fewest racks of any partition, and the fewest replicas on active brokers.
fn least_redundancy(cluster: &Cluster, partitions: &[Vec<NodeId>]) -> (usize, usize) {
    let least =
        |count: &dyn Fn(&Vec<NodeId>) -> usize| partitions.iter().map(count).min().unwrap_or(0);
    let rack = |id: &NodeId| cluster.broker(*id).map(|broker| &broker.rack);
    (
        least(&|replicas| BTreeSet::from_iter(replicas.iter().map(rack)).len()),
        least(&|replicas| replicas.iter().filter(|id| cluster.is_active(**id)).count()),
    )
}

impl Controller {
    /// Checks the replicas of new partitions. The limit of their number is that of one broker, so in a cluster it grows with the brokers.
    pub(super) fn check_new_partitions(
        &self,
        image: &MetadataImage,
        topic: &str,
        partitions: &[Vec<NodeId>],
    ) -> Result<(), ControllerError> {
        let brokers = if self.is_embedded { 1 } else { image.cluster.brokers.len().max(1) };
        let limit = usize::try_from(PARTITIONS_MAX).unwrap_or(usize::MAX).saturating_mul(brokers);
        let total = image.topics.partition_count().saturating_add(partitions.len());
        if total > limit {
            let message = format!("There would be {total} partitions, more than {limit}.");
            return Err(ControllerError::PolicyViolation(message));
        }
        self.check_new_replicas(image, topic, partitions.iter().flatten())
    }

    /// Checks the brokers that get further replicas. Existing groups and transactions need the internal topics, so these always fit.
    pub(super) fn check_new_replicas<'a>(
        &self,
        image: &MetadataImage,
        topic: &str,
        brokers: impl Iterator<Item = &'a NodeId>,
    ) -> Result<(), ControllerError> {
        let Some(Excess { broker, total, limit }) = self.first_excess(image, topic, brokers) else {
            return Ok(());
        };
        Err(ControllerError::PolicyViolation(format!(
            "Broker {broker} would have {total} partitions, but has memory for {limit} ({LIMIT_SETTING}). \
             Give it more memory, delete topics, or put the partitions on other brokers."
        )))
    }

    /// Spreads the replicas of new partitions, without the brokers that have no memory for their part. If that would cost a partition
    /// a rack or a running replica, they stay in the result, and the check refuses it.
    ///
    /// # Errors
    /// As [`place_replicas`].
    pub(super) fn place_within_limits(
        &self,
        image: &MetadataImage,
        (topic, start): (&str, usize),
        count: i32,
        replication_factor: i16,
    ) -> Result<Vec<Vec<NodeId>>, String> {
        let place = |full: &[NodeId]| {
            place_replicas(&image.cluster, full, start, count, replication_factor)
        };
        let (mut full, usual) = (Vec::new(), place(&[])?);
        let (racks, running) = least_redundancy(&image.cluster, &usual);
        let mut others = None;
        while let Some(excess) =
            self.first_excess(image, topic, others.as_ref().unwrap_or(&usual).iter().flatten())
        {
            full.push(excess.broker);
            others = place(&full).ok().filter(|placed| {
                let least = least_redundancy(&image.cluster, placed);
                least.0 >= racks && least.1 >= running
            });
            if others.is_none() {
                break;
            }
        }
        Ok(others.unwrap_or(usual))
    }

    fn first_excess<'a>(
        &self,
        image: &MetadataImage,
        topic: &str,
        brokers: impl Iterator<Item = &'a NodeId>,
    ) -> Option<Excess> {
        let mut totals = BTreeMap::new();
        for broker in brokers.filter(|_| !topic_name::is_of_broker(topic)) {
            *totals.entry(*broker).or_insert_with(|| image.topics.replicas_on(*broker)) += 1;
        }
        totals.into_iter().find_map(|(broker, total)| {
            let limit = self.replicas_max(image, broker).filter(|limit| total > *limit)?;
            Some(Excess { broker, total, limit })
        })
    }

    pub(super) fn replicas_max(&self, image: &MetadataImage, broker: NodeId) -> Option<usize> {
        if self.is_embedded {
            return self.broker_config.replicas_max();
        }
        let feature =
            image.cluster.broker(broker)?.features.iter().find(|it| it.name == LIMIT_FEATURE)?;
        Some(usize::try_from(feature.max_supported_version).ok()? * REPLICAS_PER_LEVEL)
    }
}
