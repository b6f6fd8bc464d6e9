//! Share groups (KIP-932). Brokers of Apache Kafka store them in `__consumer_offsets`, and this
//! broker cannot serve them. It has to know their ids, because its own records would replace them.

use std::collections::BTreeMap;

use super::admin::matches_filter;
use super::call::{GroupType, ListedGroup};
use super::{GroupCall, GroupError, GroupId, GroupReply, GroupState, Groups};
use crate::metadata::features::SHARE_VERSION;

/// The key type of the record with the epoch of a group. A group exists as long as this record does.
const SHARE_GROUP_KEY: i16 = 11;

/// A type of group that only Apache Kafka serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForeignGroupType {
    /// A share group.
    Share,
}

impl ForeignGroupType {
    /// All types.
    pub const ALL: [Self; 1] = [Self::Share];

    /// The name in ListGroups.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Share => "share",
        }
    }

    /// The feature that enables such groups.
    #[must_use]
    pub const fn feature(self) -> &'static str {
        match self {
            Self::Share => SHARE_VERSION,
        }
    }
}

/// The share groups in a partition of `__consumer_offsets`.
#[derive(Debug, Default)]
pub struct ForeignGroups(BTreeMap<GroupId, ForeignGroupType>);

impl ForeignGroups {
    /// Applies a record of the log. Those that neither create nor delete such a group have no effect.
    pub fn replay(&mut self, key: &[u8], has_value: bool) {
        let Some((group_type, group_id)) = parse_key(key) else { return };
        if has_value {
            self.0.insert(group_id, group_type);
        } else if self.0.get(&group_id) == Some(&group_type) {
            self.0.remove(&group_id);
        }
    }

    /// After the log has been replayed, removes the groups that the offsets of these ones have created. Their offsets would expire.
    pub(super) fn protect(&self, groups: &mut Groups) {
        groups.retain(|group_id, _| !self.0.contains_key(group_id));
        if let Some((first, _)) = self.iter().next() {
            tracing::warn!(
                groups = self.0.len(),
                first,
                "share groups do not work while this broker is their coordinator: their records are kept; move \
                 their partition of __consumer_offsets to a broker of Apache Kafka"
            );
        }
    }

    /// The reply to a call that would write records with the id of such a group. All other calls find no group.
    pub(super) fn reject(&self, call: &GroupCall) -> Option<GroupReply> {
        let missing = GroupError::GroupIdNotFound;
        let (group_id, reply) = match call {
            _ if self.0.is_empty() => return None,
            GroupCall::Join(call) => {
                (&call.group_id, GroupReply::Join(Err(GroupError::InconsistentGroupProtocol)))
            }
            GroupCall::ConsumerHeartbeat(call) => {
                (&call.group_id, GroupReply::ConsumerHeartbeat(Err(GroupError::NotConsumerGroup)))
            }
            GroupCall::StreamsHeartbeat(call) => {
                (&call.group_id, GroupReply::StreamsHeartbeat(Err(GroupError::NotStreamsGroup)))
            }
            GroupCall::OffsetCommit(call) => {
                (&call.group_id, GroupReply::OffsetCommit(Err(missing)))
            }
            GroupCall::TxnOffsetCommit(call) => {
                (&call.commit.group_id, GroupReply::TxnOffsetCommit(Err(missing.into())))
            }
            _ => return None,
        };
        self.0.contains_key(group_id.as_str()).then_some(reply)
    }

    /// The groups that a call lists, if it is `ListGroups`.
    pub(super) fn list(&self, call: &GroupCall) -> Vec<ListedGroup> {
        let GroupCall::List(call) = call else { return Vec::new() };
        let state = GroupState::Unknown;
        let listed = self.iter().filter(|(_, group_type)| {
            matches_filter(&call.types, group_type.name())
                && matches_filter(&call.states, state.name())
        });
        let list = |(group_id, group_type): (&str, ForeignGroupType)| ListedGroup {
            group_id: group_id.to_owned(),
            protocol_type: group_type.name().to_owned(),
            state,
            group_type: GroupType::Foreign(group_type),
        };
        listed.map(list).collect()
    }

    /// The ids and types, in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (&str, ForeignGroupType)> {
        self.0.iter().map(|(group_id, group_type)| (&**group_id, *group_type))
    }
}

/// A key consists of its type, the length of the group id, and that id.
fn parse_key(key: &[u8]) -> Option<(ForeignGroupType, GroupId)> {
    let (key_type, rest) = key.split_first_chunk()?;
    let group_type = match i16::from_be_bytes(*key_type) {
        SHARE_GROUP_KEY => ForeignGroupType::Share,
        _ => return None,
    };
    let (length, rest) = rest.split_first_chunk()?;
    let group_id = rest.get(..usize::from(u16::from_be_bytes(*length)))?;
    Some((group_type, String::from_utf8_lossy(group_id).into()))
}
