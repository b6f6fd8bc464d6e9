//! A member of a classic group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::Token;
use crate::group::call::JoinCall;
use crate::group::{DescribedMember, MemberId};

/// The assignment protocols that a member supports, in order of preference, with its metadata for each.
pub(in crate::group) type Protocols = Vec<(String, Bytes)>;

#[derive(Debug, Clone)]
pub(in crate::group) struct Member {
    pub(in crate::group) id: MemberId,
    /// `group.instance.id` of a static member (KIP-345).
    pub(in crate::group) instance_id: Option<Arc<str>>,
    pub(in crate::group) client_id: String,
    pub(in crate::group) client_host: String,
    /// How long the member may take to rejoin during a rebalance; not negative.
    pub(in crate::group) rebalance_timeout_ms: i32,
    /// How long the member may be silent; not negative.
    pub(in crate::group) session_timeout_ms: i32,
    /// Protocol names are distinct.
    pub(in crate::group) protocols: Protocols,
    pub(in crate::group) assignment: Bytes,
    /// The `JoinGroup` call that waits for the end of the join phase.
    pub(super) awaiting_join: Option<Token>,
    /// The `SyncGroup` call that waits for the assignment.
    pub(super) awaiting_sync: Option<Token>,
    /// Whether the member has never completed a join. A pending join does not keep a new member alive forever.
    pub(super) is_new: bool,
}

impl Member {
    /// Creates a member that joins for the first time. `token` identifies its pending join.
    pub(super) fn new(id: MemberId, call: &JoinCall, protocols: Protocols, token: Token) -> Self {
        Self {
            id,
            instance_id: call.instance_id.as_deref().map(Arc::from),
            client_id: call.client_id.clone(),
            client_host: call.client_host.clone(),
            rebalance_timeout_ms: call.rebalance_timeout_ms.max(0),
            session_timeout_ms: call.session_timeout_ms.max(0),
            protocols,
            assignment: Bytes::new(),
            awaiting_join: Some(token),
            awaiting_sync: None,
            is_new: true,
        }
    }

    pub(super) fn is_static(&self) -> bool {
        self.instance_id.is_some()
    }

    /// Whether a pending call proves that the client is alive, although it sends no heartbeats.
    pub(super) fn is_awaiting_reply(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    /// The member's metadata for `protocol`, or nothing if it does not support the protocol.
    pub(in crate::group) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| Some(name.as_str()) == protocol);
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    /// `protocol` is set for stable groups only. Without it, the description has no metadata.
    pub(super) fn describe(&self, protocol: Option<&str>) -> DescribedMember {
        DescribedMember {
            member_id: self.id.to_string(),
            instance_id: self.instance_id.as_deref().map(str::to_owned),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            metadata: self.metadata(protocol),
            assignment: self.assignment.clone(),
        }
    }
}

/// Removes repeated protocol names from a call. The metadata is copied, because a slice would keep the whole request
/// in memory as long as the member exists.
pub(in crate::group) fn dedup_protocols(protocols: &[(String, Bytes)]) -> Protocols {
    let mut seen = BTreeSet::new();
    let first = protocols.iter().filter(|(name, _)| seen.insert(name.as_str()));
    first.map(|(name, metadata)| (name.clone(), Bytes::copy_from_slice(metadata))).collect()
}

/// Generates a member id: the client id (or the instance id of a static member), a dash and a random UUID.
pub(super) fn generate_member_id(call: &JoinCall) -> MemberId {
    let prefix = call.instance_id.as_deref().unwrap_or(&call.client_id);
    let bits = (call.random & !(0xf_u128 << 76) & !(0x3_u128 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    let parts =
        [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| hex.get(range).unwrap_or_default());
    format!("{prefix}-{}", parts.join("-")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_id_is_client_id_and_uuid() {
        let mut call =
            JoinCall { client_id: "app".into(), random: u128::MAX, ..JoinCall::default() };
        assert_eq!(&*generate_member_id(&call), "app-ffffffff-ffff-4fff-bfff-ffffffffffff");
        call.instance_id = Some("i1".into());
        call.random = 0;
        assert_eq!(&*generate_member_id(&call), "i1-00000000-0000-4000-8000-000000000000");
    }

    #[test]
    fn repeated_protocol_names_are_dropped() {
        let given =
            [("a", "1"), ("b", "2"), ("a", "3")].map(|(n, m)| (n.to_owned(), Bytes::from(m)));
        let kept = dedup_protocols(&given);
        assert_eq!(kept, given[..2]);
    }
}
