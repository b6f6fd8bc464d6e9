//! The description of a streams group.

use std::collections::BTreeSet;

use millrace::protocol::messages::streams_group_describe::{
    StreamsGroupDescribeResponseGroup, StreamsGroupDescribeResponseSubtopology,
};
use millrace_client::cluster::Cluster;
use millrace_client::request_error::RequestError;
use millrace_engine::codec::Str;

pub(super) type Group = StreamsGroupDescribeResponseGroup;

pub(super) fn describe_group(cluster: &mut Cluster, name: &str) -> Result<Group, RequestError> {
    cluster.retry(|cluster| cluster.with_coordinator(name, |it| it.describe_streams_group(name)))
}

pub(super) fn subtopologies(
    group: &Group,
) -> impl Iterator<Item = &StreamsGroupDescribeResponseSubtopology> {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
}

pub(super) fn source_topics(group: &Group) -> BTreeSet<&str> {
    subtopologies(group).flat_map(|part| &part.source_topics).map(Str::as_str).collect()
}
