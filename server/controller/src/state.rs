//! What a controller stores besides its log.

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, Uuid};
use serde_json::{Value, json};

use crate::batch::Batch;
use crate::log::Position;
use crate::voters::Voters;

message! {
    /// The content of the state file.
    pub struct NodeState(0..=0, flexible 0..) {
        cluster_id: Option<Str> [.., null ..] = None,
        directory_id: Uuid,
        /// Tells a founder that has not heard of the founding from one that has lost its disk since.
        nonce: Uuid,
        /// Whether the log is one of the consensus protocol. Otherwise it follows the rules of KRaft.
        is_member: bool,
        generation: Generation,
        founding: Option<Founding> [.., null ..] = None,
        term: i64,
        vote: i64,
        /// A batch that is committed and durable. A shorter log is damaged.
        commit: i64,
        /// The snapshot that the log continues.
        base: StoredPosition,
        /// Whether the segments belong to a log that a snapshot has replaced.
        has_void_segments: bool,
        /// The node asks to become a voter until it is one at this offset or later. -1 if it does not.
        join_after: Offset = -1,
        /// The highest high watermark that was beyond the log when the node learned of it. A shorter log may name voters of the past, even this
        /// node alone, so the node neither campaigns with it nor adopts it.
        known_end: Offset,
        retirement: Option<StoredPosition> [.., null ..] = None,
    }

    /// One history of a cluster's log. Founding, taking the log over and recovering from a survivor each begin one, and only nodes of the
    /// same generation exchange messages of the consensus protocol.
    pub struct Generation {
        /// The epoch with which it began.
        epoch: LeaderEpoch = -1,
        id: Uuid,
    }

    /// The agreement with which a new cluster begins.
    pub struct Founding {
        cluster_id: Str,
        generation: Generation,
        nonces: Vec<Uuid>,
        /// A control batch with the first voters.
        voters: Bytes,
    }

    /// A [`Position`].
    pub struct StoredPosition {
        index: i64,
        offset: Offset,
        epoch: LeaderEpoch = -1,
    }
}

impl Founding {
    pub fn first_voters(&self) -> Option<Voters> {
        Batch::parse(&self.voters).ok()?.voters
    }
}

impl From<Position> for StoredPosition {
    fn from(Position { index, offset, epoch }: Position) -> Self {
        Self { index: index.cast_signed(), offset, epoch }
    }
}

impl From<&StoredPosition> for Position {
    fn from(stored: &StoredPosition) -> Self {
        Self { index: stored.index.cast_unsigned(), offset: stored.offset, epoch: stored.epoch }
    }
}

/// The content of Kafka's file `quorum-state`, which a node keeps while it follows Kafka's controllers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KraftState {
    pub epoch: LeaderEpoch,
    pub voted: Option<VoterKey>,
    /// The voters while `kraft.version` is 0.
    pub static_voters: Vec<NodeId>,
}

impl KraftState {
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let json: Value = serde_json::from_slice(bytes).ok()?;
        let number = |of: &Value, name: &str| i32::try_from(of.get(name)?.as_i64()?).ok();
        (0..=1).contains(&number(&json, "data_version")?).then_some(())?;
        let directory = json.get("votedDirectoryId").and_then(Value::as_str);
        let directory_id = directory.map_or(Ok(Uuid::ZERO), str::parse).ok()?;
        let voted = VoterKey { id: number(&json, "votedId")?, directory_id };
        let voters = json.get("currentVoters").and_then(Value::as_array).into_iter().flatten();
        Some(Self {
            epoch: number(&json, "leaderEpoch")?,
            voted: (voted.id >= 0).then_some(voted),
            static_voters: voters.map(|voter| number(voter, "voterId")).collect::<Option<_>>()?,
        })
    }

    /// Names no leader, because Kafka refuses one whose address it does not know.
    pub fn to_json(&self, recorded: &Voters) -> String {
        let voted = self.voted.unwrap_or(VoterKey { id: -1, directory_id: Uuid::ZERO });
        let mut json = json!({ "leaderId": -1, "leaderEpoch": self.epoch, "votedId": voted.id });
        if recorded.is_empty() {
            let ids = self.static_voters.iter().map(|id| json!({ "voterId": id }));
            (json["clusterId"], json["appliedOffset"]) = (json!(""), json!(0));
            (json["currentVoters"], json["data_version"]) = (ids.collect(), json!(0));
        } else {
            json["votedDirectoryId"] = json!(voted.directory_id.to_string());
            json["data_version"] = json!(1);
        }
        json.to_string()
    }
}
