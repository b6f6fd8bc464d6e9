//! The descriptions and the offsets of groups of every kind.

pub mod consumer;
pub mod streams;

use std::collections::BTreeSet;

use millrace_client::cluster::Cluster;
use millrace_client::offsets::{Offsets, commit_request};
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::codec::Str;

/// The protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub enum GroupKind {
    Classic,
    Consumer,
    Share,
    Streams,
}

/// A group as its coordinator describes it. The epochs are `None` in the classic protocol.
#[derive(Default)]
#[expect(missing_docs, reason = "the fields are those of the responses")]
pub struct GroupDescription {
    pub state: Str,
    pub assignor: Str,
    pub epoch: Option<i32>,
    pub assignment_epoch: Option<i32>,
    pub members: Vec<MemberDescription>,
    /// Why the assignments of a classic group are not partitions: its protocol type, such as `connect`, or an error.
    pub foreign: Option<String>,
}

/// A member of a group.
#[derive(Default)]
#[expect(missing_docs, reason = "the fields are those of the responses")]
pub struct MemberDescription {
    pub id: Str,
    pub instance_id: Str,
    pub host: Str,
    pub client_id: Str,
    /// In a streams group, the partitions that the active tasks read.
    pub assignment: BTreeSet<NamedPartition>,
    pub target_assignment: BTreeSet<NamedPartition>,
    pub tasks: Vec<streams::AssignedTasks>,
    pub epoch: Option<i32>,
    /// Whether a member of a group of the new protocol uses that protocol itself.
    pub is_upgraded: Option<bool>,
}

impl GroupKind {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Classic, Self::Consumer, Self::Share, Self::Streams];

    /// The type in `ListGroups`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// Describes a group of this kind, without retries. One of another kind is not found.
    pub fn describe(
        self,
        cluster: &mut Cluster,
        group: &str,
    ) -> Result<GroupDescription, RequestError> {
        cluster.with_coordinator(group, |client| match self {
            Self::Classic => consumer::describe_classic_group(client, group),
            Self::Consumer => consumer::describe_consumer_group(client, group),
            Self::Share => consumer::describe_share_group(client, group),
            Self::Streams => client.describe_streams_group(group).map(streams::description),
        })
    }

    /// The committed offsets, or the start offsets of a share group.
    pub fn committed(self, cluster: &mut Cluster, group: &str) -> Result<Offsets, RequestError> {
        cluster.retry(|cluster| {
            let mut offsets = Offsets::new();
            if self == Self::Share {
                // A partition with an error must not count as one without an offset, which a reset could move to its end.
                for (partition, found) in
                    cluster.with_coordinator(group, |it| it.share_offsets(group))?
                {
                    offsets.extend(found?.start_offset.map(|offset| (partition, offset)));
                }
            } else {
                let committed = cluster.committed_offsets(group, None)?.into_iter();
                offsets.extend(committed.map(|(partition, it)| (partition, it.offset)));
            }
            Ok(offsets)
        })
    }

    /// Sets offsets of a group without members.
    pub fn commit(
        self,
        cluster: &mut Cluster,
        group: &str,
        offsets: &Offsets,
    ) -> Result<(), RequestError> {
        cluster.retry(|cluster| match self {
            Self::Share => {
                cluster.with_coordinator(group, |it| it.alter_share_offsets(group, offsets))
            }
            _ => cluster.commit_offsets(&commit_request(group, (-1, ""), offsets)),
        })
    }
}

/// Deletes a group without members, and its offsets.
pub fn delete_group(cluster: &mut Cluster, group: &str) -> Result<(), RequestError> {
    cluster.retry(|cluster| cluster.with_coordinator(group, |client| client.delete_group(group)))
}
