//! The state and the lag of mirrored partitions.

use std::collections::BTreeMap;

use millrace_admin::mirrors::status::{MirrorStatus, PartitionRow, merge};
use millrace_client::blocking_client::BlockingClient;
use millrace_client::clock;
use millrace_client::metadata::TopicSelection;
use millrace_protocol::messages::MillraceMirrorRequest;

use crate::call::{Call, Reply};
use crate::error::ApiError;
use crate::host::{Operation, Resource, THIS_BROKER};
use crate::paging::{Column, Key, Paging};

pub(super) fn list(call: &Call<'_>) -> Result<Reply, ApiError> {
    let (paging, mut notices) = (Paging::of(call)?, Vec::new());
    let mirrors = describe(call, &mut notices)?;
    let mut rows: Vec<_> = mirrors.iter().flat_map(MirrorStatus::rows).collect();
    let topics: Vec<_> = rows.iter().map(|it| it.topic).collect();
    let mut permitted = call.permitted(Operation::Describe, Resource::Topic, &topics)?.into_iter();
    rows.retain(|_| permitted.next() == Some(true));
    let columns: &[Column<PartitionRow<'_>>] = &[
        ("mirror", |it| Key::Text(it.mirror)),
        ("topic", |it| Key::Text(it.topic)),
        ("partition", |it| Key::Number(it.partition.into())),
        ("state", |it| Key::Text(it.state)),
        ("lag", |it| Key::integer(it.lag)),
        ("lag_ms", |it| Key::integer(it.lag_ms)),
    ];
    paging.page(rows, columns)?.reply(clock::unix_ms(), &notices)
}

fn describe(call: &Call<'_>, notices: &mut Vec<String>) -> Result<Vec<MirrorStatus>, ApiError> {
    if call.permitted(Operation::Describe, Resource::Cluster, &[""])? != [true] {
        notices.push("Mirrors need the permission Describe on the cluster.".to_owned());
        return Ok(Vec::new());
    }
    let ask =
        |client: &mut BlockingClient| client.send_and_receive(0, &MillraceMirrorRequest::default());
    let (mut cluster, mut reports) = (call.cluster(), BTreeMap::new());
    // Only a cluster with a mirror has no brokers that lack the request.
    if cluster.with_broker(THIS_BROKER, ask)?.mirrors.is_empty() {
        return Ok(Vec::new());
    }
    cluster.refresh_metadata(TopicSelection::Named(&[]))?;
    for node in cluster.last_metadata().nodes.clone() {
        match cluster.with_broker(&node.address, ask) {
            Ok(response) => drop(reports.insert(node.id, response.mirrors)),
            Err(_) => notices.push(format!("The partitions of broker {} are missing.", node.id)),
        }
    }
    Ok(merge(reports))
}
