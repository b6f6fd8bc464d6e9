//! The file `quorum-state`, which remembers the last known leader and epoch of the metadata log.
//!
//! It is a line of JSON in the format of Kafka's `FileQuorumStateStore`. Version 0 is for a static
//! set of voters (KIP-595). In version 1 the voters are in the log, which requires `kraft.version`
//! 1 (KIP-853). New nodes have version 0.

use serde_json::Value;

use crate::record::control::VoterKey;
use crate::types::{LeaderEpoch, NodeId};

/// The content of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuorumState {
    /// The leader, or -1.
    pub leader_id: NodeId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The candidate for which this node has voted in the epoch, or -1.
    pub voted_id: NodeId,
}

/// The file is malformed. The value is the name of the missing or invalid field, or `JSON`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("quorum-state: missing or invalid {0}")]
pub struct QuorumStateError(pub &'static str);

impl QuorumState {
    /// The state of a node that is the only voter and leads `leader_epoch`.
    #[must_use]
    pub const fn single_voter(node_id: NodeId, leader_epoch: LeaderEpoch) -> Self {
        Self { leader_id: node_id, leader_epoch, voted_id: node_id }
    }

    /// Formats the file for a quorum whose only voter is `voter`.
    #[must_use]
    pub fn to_json(&self, voter: VoterKey, kraft_version: i16) -> String {
        let Self { leader_id, leader_epoch, voted_id } = self;
        let VoterKey { id, directory_id } = voter;
        if kraft_version > 0 {
            return format!(
                "{{\"leaderId\":{leader_id},\"leaderEpoch\":{leader_epoch},\"votedId\":{voted_id},\
                 \"votedDirectoryId\":\"{directory_id}\",\"data_version\":1}}"
            );
        }
        format!(
            "{{\"clusterId\":\"\",\"leaderId\":{leader_id},\"leaderEpoch\":{leader_epoch},\
             \"votedId\":{voted_id},\"appliedOffset\":0,\
             \"currentVoters\":[{{\"voterId\":{id}}}],\"data_version\":0}}"
        )
    }

    /// Parses the file.
    ///
    /// # Errors
    /// [`QuorumStateError`] if the text is not JSON, a number is missing or the version is unknown.
    pub fn parse(text: &str) -> Result<Self, QuorumStateError> {
        let json: Value = text.parse().map_err(|_| QuorumStateError("JSON"))?;
        let number = |name: &'static str| {
            let number = json.get(name).and_then(Value::as_i64);
            number.and_then(|number| i32::try_from(number).ok()).ok_or(QuorumStateError(name))
        };
        if !(0..=1).contains(&number("data_version")?) {
            return Err(QuorumStateError("data_version"));
        }
        Ok(Self {
            leader_id: number("leaderId")?,
            leader_epoch: number("leaderEpoch")?,
            voted_id: number("votedId")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;

    #[test]
    fn both_versions_round_trip() {
        let state = QuorumState::single_voter(7, 12);
        let voter = VoterKey { id: 7, directory_id: Uuid::METADATA_TOPIC };
        let text = state.to_json(voter, 0);
        assert_eq!(
            text,
            concat!(
                r#"{"clusterId":"","leaderId":7,"leaderEpoch":12,"votedId":7,"appliedOffset":0,"#,
                r#""currentVoters":[{"voterId":7}],"data_version":0}"#
            )
        );
        assert_eq!(QuorumState::parse(&text), Ok(state));
        let text = state.to_json(voter, 1);
        assert_eq!(
            text,
            concat!(
                r#"{"leaderId":7,"leaderEpoch":12,"votedId":7,"#,
                r#""votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAQ","data_version":1}"#
            )
        );
        assert_eq!(QuorumState::parse(&text), Ok(state));
    }

    #[test]
    fn malformed_files_are_rejected() {
        let text = concat!(
            r#"{"leaderId":1,"leaderEpoch":3,"votedId":-1,"#,
            r#""votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#
        );
        let state = QuorumState { leader_id: 1, leader_epoch: 3, voted_id: -1 };
        assert_eq!(QuorumState::parse(text), Ok(state));
        for bad in ["", "{}", "{\"leaderId\":1}", "{\"data_version\":2,\"leaderId\":1}"] {
            assert!(QuorumState::parse(bad).is_err(), "{bad}");
        }
        let huge = text.replace(":3", ":99999999999");
        assert_eq!(QuorumState::parse(&huge), Err(QuorumStateError("leaderEpoch")));
    }
}
