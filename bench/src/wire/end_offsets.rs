//! The end offsets of all topics of a cluster, whose growth shows how many records its clients have written.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace::protocol::messages::list_offsets::{
    ListOffsetsRequest, ListOffsetsRequestPartition, ListOffsetsRequestTopic,
};
use millrace::protocol::messages::metadata::MetadataRequest;

use super::admin::{LIST_OFFSETS_VERSION, METADATA_VERSION};
use super::blocking_client::BlockingClient;
use super::request_error::RequestError;

/// Short, because a run does not depend on the result.
const TIMEOUT: Duration = Duration::from_secs(2);
const LATEST_TIMESTAMP: i64 = -1;

/// By topic and partition. `None` for a partition whose leader did not return its offset.
#[derive(Debug)]
pub struct EndOffsets(BTreeMap<(String, i32), Option<i64>>);

impl EndOffsets {
    /// Omits internal topics, to which the consumer groups of a run write.
    pub fn read(bootstrap: &str) -> Result<Self, RequestError> {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let metadata = BlockingClient::connect(bootstrap, TIMEOUT)?
            .send_and_receive(METADATA_VERSION, &request)?;
        let mut offsets = BTreeMap::new();
        let mut by_leader: BTreeMap<i32, Vec<ListOffsetsRequestTopic>> = BTreeMap::new();
        for topic in metadata.topics.iter().filter(|topic| !topic.is_internal) {
            let Some(name) = &topic.name else { continue };
            let mut led: BTreeMap<i32, Vec<ListOffsetsRequestPartition>> = BTreeMap::new();
            for partition in &topic.partitions {
                offsets.insert((name.as_str().to_owned(), partition.partition_index), None);
                led.entry(partition.leader_id).or_default().push(ListOffsetsRequestPartition {
                    partition_index: partition.partition_index,
                    timestamp: LATEST_TIMESTAMP,
                    ..Default::default()
                });
            }
            for (leader, partitions) in led {
                let topic = ListOffsetsRequestTopic { name: name.clone(), partitions };
                by_leader.entry(leader).or_default().push(topic);
            }
        }
        for broker in &metadata.brokers {
            let Some(topics) = by_leader.remove(&broker.node_id) else { continue };
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            let address = format!("{}:{}", broker.host, broker.port);
            let response = BlockingClient::connect(&address, TIMEOUT)?
                .send_and_receive(LIST_OFFSETS_VERSION, &request)?;
            for topic in &response.topics {
                for partition in topic.partitions.iter().filter(|found| found.error_code == 0) {
                    let key = (topic.name.as_str().to_owned(), partition.partition_index);
                    offsets.insert(key, Some(partition.offset));
                }
            }
        }
        Ok(Self(offsets))
    }

    /// The records that were appended since `before` to the topics that `is_counted` accepts.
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

    fn offsets(ends: &[(&str, Option<i64>)]) -> EndOffsets {
        EndOffsets(ends.iter().map(|(topic, end)| (((*topic).to_owned(), 0), *end)).collect())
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
