//! A member of a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::types::TopicPartition;

use super::record::Consumer;
use crate::group::assignor::{Assignment, partitions_of, to_assignment};
use crate::group::epochs;

/// Partitions, each with the epoch in which the member received it.
pub(super) type PartitionEpochs = BTreeMap<TopicPartition, i32>;
pub(super) type Member = epochs::Member<Consumer>;
pub(in crate::group) type CurrentAssignment = epochs::CurrentAssignment<TopicPartition>;

impl Member {
    /// The partitions that it may be consuming, including those that it must give up.
    pub(in crate::group) fn owned(&self) -> Assignment {
        to_assignment(self.current.owned())
    }
}

/// What a member has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    pub(in crate::group) instance_id: Option<String>,
    pub(in crate::group) rack_id: Option<String>,
    pub(in crate::group) client_id: String,
    pub(in crate::group) client_host: String,
    /// Shared, because every heartbeat copies the profile.
    pub(in crate::group) topics: Arc<BTreeSet<String>>,
    /// A regular expression for further topics; not empty.
    pub(in crate::group) pattern: Option<String>,
    pub(in crate::group) rebalance_timeout_ms: i32,
    /// A name, because Kafka may have stored that of a plug-in.
    pub(in crate::group) assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub(in crate::group) classic: Option<ClassicProfile>,
}

/// What only members of the classic protocol say about themselves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::group) struct ClassicProfile {
    pub(in crate::group) session_timeout_ms: i32,
    /// Assignment protocols in order of preference, each with a subscription.
    pub(in crate::group) protocols: Vec<(String, Bytes)>,
}

impl CurrentAssignment {
    /// The state of a member that has received all of `assignment` in `epoch`.
    pub(in crate::group) fn stable(epoch: i32, assignment: &Assignment) -> Self {
        let assigned = partitions_of(assignment).map(|partition| (partition, epoch)).collect();
        Self { epoch, previous_epoch: epoch, assigned, ..Self::default() }
    }
}
