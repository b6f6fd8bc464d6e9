//! The start or end offsets of all topics of a cluster, whose growth shows how many records were deleted or written.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::admin::OffsetSpec;
use millrace_client::blocking_client::BlockingClient;
use millrace_client::metadata::TopicSelection;
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;

/// Short, because a run does not depend on the result.
const TIMEOUT: Duration = Duration::from_secs(2);

/// By topic and partition. `None` for a partition whose leader did not return its offset.
#[derive(Debug)]
pub struct ClusterOffsets(BTreeMap<(String, i32), Option<i64>>);

impl ClusterOffsets {
    pub fn starts(bootstrap: &str) -> Result<Self, RequestError> {
        Self::read(bootstrap, OffsetSpec::Earliest)
    }

    pub fn ends(bootstrap: &str) -> Result<Self, RequestError> {
        Self::read(bootstrap, OffsetSpec::Latest)
    }

    /// Omits internal topics, to which the consumer groups of a run write.
    fn read(bootstrap: &str, spec: OffsetSpec) -> Result<Self, RequestError> {
        let connect = |address: &str| BlockingClient::connect(address, &super::settings(TIMEOUT));
        let metadata = connect(bootstrap)?.cluster_metadata(TopicSelection::All)?;
        let mut offsets = BTreeMap::new();
        let mut by_leader: BTreeMap<&str, Vec<NamedPartition>> = BTreeMap::new();
        let topics = metadata.topics.iter().filter(|(_, topic)| !topic.is_internal);
        for partition in topics.flat_map(|(name, _)| metadata.partitions(name)) {
            if let Ok((leader, _)) = metadata.leader(&partition) {
                by_leader.entry(&leader.address).or_default().push(partition.clone());
            }
            offsets.insert((partition.topic, partition.index), None);
        }
        for (address, led) in by_leader {
            for (partition, end) in connect(address)?.look_up_offsets(&led, spec)? {
                offsets.insert((partition.topic, partition.index), end.ok());
            }
        }
        Ok(Self(offsets))
    }

    /// The records that were deleted or appended since `before` in the topics that `is_counted` accepts.
    pub fn growth_since(&self, before: &Self, is_counted: impl Fn(&str) -> bool) -> u64 {
        let growth = |(key, end): (&(String, i32), &Option<i64>)| {
            // A partition that was created in between started at 0.
            let start = before.0.get(key).copied().unwrap_or(Some(0))?;
            u64::try_from((*end)?.checked_sub(start)?).ok()
        };
        let counted = self.0.iter().filter(|((topic, _), _)| is_counted(topic));
        counted.filter_map(growth).fold(0, u64::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(ends: &[(&str, Option<i64>)]) -> ClusterOffsets {
        ClusterOffsets(ends.iter().map(|(topic, end)| (((*topic).to_owned(), 0), *end)).collect())
    }

    #[test]
    fn growth_counts_only_known_offsets() {
        let before = offsets(&[("grown", Some(5)), ("offline", None), ("recreated", Some(90))]);
        let after = offsets(&[
            ("grown", Some(8)),
            ("offline", Some(1_000)),
            ("recreated", Some(1)),
            ("new", Some(20)),
        ]);
        assert_eq!(after.growth_since(&before, |_| true), 23);
        assert_eq!(after.growth_since(&before, |topic| topic != "new"), 3);
    }
}
