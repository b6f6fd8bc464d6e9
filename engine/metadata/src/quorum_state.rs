//! The file `quorum-state`, which remembers the last known leader and epoch of the metadata log.
//!
//! It is a line of JSON in the format of Kafka's `FileQuorumStateStore`. Version 0 is for a static
//! set of voters (KIP-595). In version 1 the voters are in the log, which requires `kraft.version`
//! 1 (KIP-853). New nodes have version 0.

use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{LeaderEpoch, NodeId, Uuid};
use serde_json::Value;

/// The name of the file in the directory of the metadata log.
pub const QUORUM_STATE: &str = "quorum-state";

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QuorumState {
    /// The leader of the epoch.
    pub leader_id: Option<NodeId>,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The candidate for which this node has voted in the epoch. Version 0 has no directory id.
    pub voted: Option<VoterKey>,
    /// The voters, which only version 0 has.
    pub static_voters: Vec<NodeId>,
}

/// The file is malformed. The value is the name of the missing or invalid field, or `JSON`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("quorum-state: missing or invalid {0}")]
pub struct QuorumStateError(pub &'static str);

impl QuorumState {
    /// The state of a node that is the only voter and leads `epoch`.
    pub fn single_voter(key: VoterKey, epoch: LeaderEpoch) -> Self {
        Self { leader_id: Some(key.id), epoch, voted: Some(key), static_voters: vec![key.id] }
    }

    /// Formats the file: in version 1 if the voters are in the log, and otherwise in version 0.
    pub fn to_json(&self, has_voters_in_log: bool) -> String {
        let voted = self.voted.unwrap_or(VoterKey { id: -1, directory_id: Uuid::ZERO });
        let (leader_id, epoch) = (self.leader_id.unwrap_or(-1), self.epoch);
        let election =
            format!(r#""leaderId":{leader_id},"leaderEpoch":{epoch},"votedId":{}"#, voted.id);
        if has_voters_in_log {
            let directory_id = voted.directory_id;
            return format!(
                r#"{{{election},"votedDirectoryId":"{directory_id}","data_version":1}}"#
            );
        }
        let voters = self.static_voters.iter().map(|id| format!(r#"{{"voterId":{id}}}"#));
        let voters = voters.collect::<Vec<_>>().join(",");
        format!(
            r#"{{"clusterId":"",{election},"appliedOffset":0,"currentVoters":[{voters}],"data_version":0}}"#
        )
    }

    /// Parses the file.
    ///
    /// # Errors
    /// [`QuorumStateError`] if the bytes are not JSON, a number is missing or the version is unknown.
    pub fn parse(bytes: &[u8]) -> Result<Self, QuorumStateError> {
        let json: Value = serde_json::from_slice(bytes).map_err(|_| QuorumStateError("JSON"))?;
        let number = |of: &Value, name: &'static str| {
            let number = of.get(name).and_then(Value::as_i64);
            number.and_then(|number| i32::try_from(number).ok()).ok_or(QuorumStateError(name))
        };
        if !(0..=1).contains(&number(&json, "data_version")?) {
            return Err(QuorumStateError("data_version"));
        }
        let directory_id = json.get("votedDirectoryId").and_then(Value::as_str);
        let directory_id = directory_id.map_or(Ok(Uuid::ZERO), str::parse);
        let directory_id = directory_id.map_err(|_| QuorumStateError("votedDirectoryId"))?;
        let voters = json.get("currentVoters").and_then(Value::as_array).into_iter().flatten();
        Ok(Self {
            leader_id: Some(number(&json, "leaderId")?).filter(|id| *id >= 0),
            epoch: number(&json, "leaderEpoch")?,
            voted: Some(VoterKey { id: number(&json, "votedId")?, directory_id })
                .filter(|key| key.id >= 0),
            static_voters: voters.map(|it| number(it, "voterId")).collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_round_trip() {
        let state = QuorumState::single_voter(VoterKey { id: 7, directory_id: Uuid::ZERO }, 12);
        let text = state.to_json(false);
        assert_eq!(
            text,
            concat!(
                r#"{"clusterId":"","leaderId":7,"leaderEpoch":12,"votedId":7,"appliedOffset":0,"#,
                r#""currentVoters":[{"voterId":7}],"data_version":0}"#
            )
        );
        assert_eq!(QuorumState::parse(text.as_bytes()), Ok(state.clone()));
        let voted = Some(VoterKey { id: 7, directory_id: Uuid::METADATA_TOPIC });
        let state = QuorumState { voted, static_voters: Vec::new(), ..state };
        let text = state.to_json(true);
        assert_eq!(
            text,
            concat!(
                r#"{"leaderId":7,"leaderEpoch":12,"votedId":7,"#,
                r#""votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAQ","data_version":1}"#
            )
        );
        assert_eq!(QuorumState::parse(text.as_bytes()), Ok(state));
    }

    #[test]
    fn malformed_files_are_rejected() {
        let text = concat!(
            r#"{"leaderId":1,"leaderEpoch":3,"votedId":-1,"#,
            r#""votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}"#
        );
        let state = QuorumState { leader_id: Some(1), epoch: 3, ..QuorumState::default() };
        assert_eq!(QuorumState::parse(text.as_bytes()), Ok(state));
        for bad in ["", "{}", "{\"leaderId\":1}", "{\"data_version\":2,\"leaderId\":1}"] {
            assert!(QuorumState::parse(bad.as_bytes()).is_err(), "{bad}");
        }
        let huge = text.replace(":3", ":99999999999");
        assert_eq!(QuorumState::parse(huge.as_bytes()), Err(QuorumStateError("leaderEpoch")));
    }
}
