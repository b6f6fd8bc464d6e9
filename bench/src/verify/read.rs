//! Reads the partitions back from their start offsets.

use std::collections::BTreeMap;

use millrace_client::admin::OffsetSpec;
use millrace_client::error_code;
use millrace_client::request_error::RequestError;
use millrace_protocol::messages::fetch::{FetchRequest, FetchRequestPartition, FetchRequestTopic};

use super::cluster::ClusterClient;
use super::expected_state::ExpectedState;
use super::report::VerifyReport;
use super::verify_error::VerifyError;

const FETCH_VERSION: i16 = 11;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
const RESPONSE_BYTES_MAX: i32 = 16 << 20;
/// Number of consecutive empty responses before the end of a partition that counts as an error.
const EMPTY_RESPONSES_MAX: u32 = 100;

pub struct PartitionReader {
    offsets: BTreeMap<i32, i64>,
}

impl PartitionReader {
    pub fn new(expected: &ExpectedState) -> Self {
        let starts = expected
            .partitions
            .iter()
            .map(|(id, partition_state)| (*id, partition_state.start_offset));
        Self { offsets: starts.collect() }
    }

    /// Fetches new records once. Errors are ignored, and the next call continues.
    pub fn fetch_new(
        &mut self,
        cluster: &mut ClusterClient,
        expected: &ExpectedState,
        report: &mut VerifyReport,
    ) {
        for (address, partitions) in cluster.partitions_by_leader().clone() {
            // The producer notices broken connections and reconnects.
            self.fetch(cluster, &address, &partitions, 0, (expected, report)).ok();
        }
    }

    /// Reads up to the current end of each partition.
    pub fn read_all(
        &mut self,
        cluster: &mut ClusterClient,
        expected: &ExpectedState,
        report: &mut VerifyReport,
    ) -> Result<(), VerifyError> {
        let partitions: Vec<i32> = self.offsets.keys().copied().collect();
        for partition in partitions {
            let end = self.end_offset(cluster, partition, report)?;
            let mut empty_responses = 0;
            while self.offsets.get(&partition).is_some_and(|offset| *offset < end) {
                let before = self.offsets.get(&partition).copied();
                cluster.retry(|cluster| {
                    let address = leader(cluster, partition)?;
                    self.fetch(cluster, &address, &[partition], 500, (expected, report))
                })?;
                empty_responses = if self.offsets.get(&partition).copied() == before {
                    empty_responses + 1
                } else {
                    0
                };
                if empty_responses > EMPTY_RESPONSES_MAX {
                    return Err(VerifyError::Unreadable(format!(
                        "partition {partition} ends at offset {end}, but no record can be read at offset {}",
                        before.unwrap_or(-1)
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the end offset, and counts the offsets deleted before they were read.
    fn end_offset(
        &self,
        cluster: &mut ClusterClient,
        partition: i32,
        report: &mut VerifyReport,
    ) -> Result<i64, RequestError> {
        let topic = cluster.topic().to_owned();
        let (start, end) = cluster.retry(|cluster| {
            let address = leader(cluster, partition)?;
            let client = cluster.connection(&address)?;
            let start = client.list_offsets(&topic, &[partition], OffsetSpec::Earliest)?;
            let end = client.list_offsets(&topic, &[partition], OffsetSpec::Latest)?;
            Ok((start.get(&partition).copied(), end.get(&partition).copied()))
        })?;
        let position = self.offsets.get(&partition).copied().unwrap_or(0);
        report.deleted += start.unwrap_or(0).saturating_sub(position).max(0) as u64;
        Ok(end.unwrap_or(0))
    }

    fn fetch(
        &mut self,
        cluster: &mut ClusterClient,
        address: &str,
        partitions: &[i32],
        wait_ms: i32,
        (expected, report): (&ExpectedState, &mut VerifyReport),
    ) -> Result<(), RequestError> {
        let topic = cluster.topic().to_owned();
        let fetch_partitions = partitions
            .iter()
            .filter_map(|partition| {
                Some(FetchRequestPartition {
                    partition: *partition,
                    fetch_offset: *self.offsets.get(partition)?,
                    partition_max_bytes: PARTITION_BYTES_MAX,
                    ..Default::default()
                })
            })
            .collect();
        let request = FetchRequest {
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES_MAX,
            topics: vec![FetchRequestTopic {
                topic: topic.as_str().into(),
                partitions: fetch_partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = cluster.connection(address)?.send_and_receive(FETCH_VERSION, &request)?;
        let error = |code, partition| RequestError::ErrorResponse {
            what: format!("fetching partition {partition} of `{topic}`"),
            code,
            detail: String::new(),
        };
        if response.error_code != 0 {
            return Err(error(response.error_code, -1));
        }
        for fetched in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let Some(offset) = self.offsets.get_mut(&fetched.partition_index) else { continue };
            if fetched.error_code == error_code::OFFSET_OUT_OF_RANGE
                && fetched.log_start_offset > *offset
            {
                *offset = fetched.log_start_offset; // Deleted by retention.
                continue;
            }
            if fetched.error_code != 0 {
                return Err(error(fetched.error_code, fetched.partition_index));
            }
            let Some(records) = &fetched.records else { continue };
            let bytes = records.clone().into_bytes();
            report.check_batches(expected, fetched.partition_index, &bytes, offset);
        }
        Ok(())
    }
}

fn leader(cluster: &ClusterClient, partition: i32) -> Result<String, RequestError> {
    cluster.leader(partition).ok_or_else(|| RequestError::ErrorResponse {
        what: format!("finding the leader of partition {partition} of `{}`", cluster.topic()),
        code: error_code::LEADER_NOT_AVAILABLE,
        detail: String::new(),
    })
}
