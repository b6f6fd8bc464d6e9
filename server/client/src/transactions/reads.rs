//! Reads of committed records and of stable offsets.

use millrace_protocol::messages::FetchRequest;
use millrace_protocol::messages::fetch::{
    FetchRequestPartition, FetchRequestTopic, FetchResponse, FetchResponsePartition,
};
use millrace_protocol::{ApiKey, ErrorCode};

use super::router::{Destination, Router, first_error};
use super::transport::Transport;
use crate::blocking_client::version_limit;
use crate::offsets::{Offsets, commit_request, fetch_request};
use crate::partition::NamedPartition;
use crate::request_error::RequestError;

/// Which records to fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchRange {
    /// The first offset.
    pub offset: i64,
    /// The first batch is returned even if it is larger.
    pub bytes_max: i32,
    /// How long the broker waits if there are no records.
    pub wait_ms: i32,
}

impl<T: Transport> Router<T> {
    /// Fetches from a partition with `read_committed`.
    pub async fn fetch_committed(
        &mut self,
        partition: &NamedPartition,
        range: FetchRange,
    ) -> Result<FetchResponsePartition, RequestError> {
        let partitions = vec![FetchRequestPartition {
            partition: partition.index,
            fetch_offset: range.offset,
            partition_max_bytes: range.bytes_max,
            ..Default::default()
        }];
        let topic = (&partition.topic).into();
        let request = FetchRequest {
            max_wait_ms: range.wait_ms,
            min_bytes: 1,
            isolation_level: 1,
            topics: vec![FetchRequestTopic { topic, partitions, ..Default::default() }],
            ..Default::default()
        };
        let error_code = |response: &FetchResponse| {
            let parts = response.responses.iter().flat_map(|topic| &topic.partitions);
            match first_error(parts.map(|part| part.error_code).chain([response.error_code])) {
                // A former leader lacks the newest records.
                crate::error_code::OFFSET_OUT_OF_RANGE => ErrorCode::OffsetNotAvailable.code(),
                code => code,
            }
        };
        let to = Destination::Leader(partition.clone());
        let mut response =
            self.request((&to, version_limit(ApiKey::Fetch)), &request, error_code).await?;
        response.responses.pop().and_then(|mut topic| topic.partitions.pop()).ok_or_else(|| {
            RequestError::from_code(format!("fetching {partition}"), ErrorCode::UnknownServerError)
        })
    }

    /// The offsets of a group without members, once no transaction is committing any. Omits partitions without an offset.
    ///
    /// A coordinator that has not noticed its replacement answers with old offsets. Members find that out when they join. Here, `token`
    /// is committed for a partition that the group does not read, and only a response that includes it counts. Tokens must increase.
    pub async fn stable_offsets(
        &mut self,
        group: &str,
        partitions: &[NamedPartition],
        (unread, token): (&NamedPartition, i64),
    ) -> Result<Offsets, RequestError> {
        let to = Destination::Group(group.to_owned());
        let commit = commit_request(group, (-1, ""), &Offsets::from([(unread.clone(), token)]));
        let fetch =
            fetch_request(group, Some(&[partitions, std::slice::from_ref(unread)].concat()));
        self.retry(async |router| {
            let version = version_limit(ApiKey::OffsetCommit);
            let committed = router.request((&to, version), &commit, |response| {
                let results = response.topics.iter().flat_map(|topic| &topic.partitions);
                first_error(results.map(|result| result.error_code))
            });
            committed.await?;
            let version = version_limit(ApiKey::OffsetFetch);
            let fetched = router.request((&to, version), &fetch, |response| {
                let results = response.topics.iter().flat_map(|topic| &topic.partitions);
                first_error(results.map(|result| result.error_code).chain([response.error_code]))
            });
            let mut offsets = Offsets::new();
            for topic in fetched.await?.topics {
                let found = topic.partitions.iter().filter(|found| found.committed_offset >= 0);
                offsets.extend(found.map(|found| {
                    (
                        NamedPartition::new(&topic.name, found.partition_index),
                        found.committed_offset,
                    )
                }));
            }
            if offsets.remove(unread).is_none_or(|found| found < token) {
                let what = format!("reading a new offset of group `{group}`");
                return Err(RequestError::from_code(what, ErrorCode::NotCoordinator));
            }
            Ok(offsets)
        })
        .await
    }
}
