//! The description of a streams group.

use std::collections::BTreeSet;

use millrace::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponseGroup,
    StreamsGroupDescribeResponseSubtopology,
};
use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_engine::codec::Str;

pub(super) type Group = StreamsGroupDescribeResponseGroup;

pub(super) fn describe_group(cluster: &mut Cluster, name: &str) -> Result<Group, RequestError> {
    let request =
        StreamsGroupDescribeRequest { group_ids: vec![name.into()], ..Default::default() };
    let describe = |client: &mut BlockingClient| {
        let found = client.request(&request)?.groups.pop().unwrap_or_default();
        let what = format!("describing group `{name}`");
        check_error_code(&what, found.error_code, found.error_message.as_ref()).map(|()| found)
    };
    cluster.retry(|cluster| cluster.with_coordinator(name, describe))
}

pub(super) fn subtopologies(
    group: &Group,
) -> impl Iterator<Item = &StreamsGroupDescribeResponseSubtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

pub(super) fn source_topics(group: &Group) -> BTreeSet<&str> {
    subtopologies(group).flat_map(|part| &part.source_topics).map(Str::as_str).collect()
}
