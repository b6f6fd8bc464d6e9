//! What millrace's controllers say to each other, as the payload of the API `MillraceQuorum`.
//!
//! Each request and response describes its sender, so a node learns of the others from whatever it exchanges with them. Later releases may
//! add tagged fields. Any other change needs a new version of the API.

use bytes::Bytes;
use millrace_formats::codec::{Message, Str};
use millrace_formats::message;
use millrace_formats::record::control::{ControlRecord, Voter, VoterKey};
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, Uuid};
use millrace_metadata::record::RegisterController;
use millrace_protocol::messages::{MillraceQuorumRequest, MillraceQuorumResponse};

use crate::batch::Batch;
use crate::state::{Acknowledged, Founding, Generation, StoredPosition};
use crate::voters;

message! {
    /// A request of a controller, or of a command that hands the cluster over or back.
    pub struct PeerRequest(0..=0, flexible 0..) {
        sender: Option<PeerStatus> [.., null ..] = None,
        messages: Vec<RaftMessage>,
        snapshot: Option<SnapshotPart> [.., null ..] = None,
        /// A control batch that names the controller of Kafka which gets the log.
        hand_back: Option<Bytes> [.., null ..] = None,
        /// The id of the cluster whose hand-over the receiver is to complete.
        take_over: Option<Str> [.., null ..] = None,
    }

    /// The answer to a [`PeerRequest`].
    pub struct PeerResponse(0..=0, flexible 0..) {
        sender: Option<PeerStatus> [.., null ..] = None,
        /// The leader's high watermark, if it lets the requester join with an empty log. Otherwise -1.
        admitted_at: Offset = -1,
        /// Why the request had no effect, and the remedy.
        objection: Option<Str> [.., null ..] = None,
        /// Whether the requester has to stop because of the objection.
        is_final: bool,
    }

    /// How a controller describes itself.
    pub struct PeerStatus {
        /// Its id, process, listeners and features.
        registration: RegisterController,
        directory_id: Uuid,
        cluster_id: Option<Str> [.., null ..] = None,
        is_member: bool,
        /// Whether it would still be a member after a crash.
        is_durable: bool,
        generation: Generation,
        log_epoch: LeaderEpoch,
        log_end: Offset,
        /// The latest epoch of Kafka's quorum that it knows. Brokers may know it too, and would ignore a leader of an earlier one.
        kraft_epoch: LeaderEpoch,
        /// Where the leader is, as far as it knows. The port is 0 without one.
        leader_host: Str,
        leader_port: u16,
        wants_to_vote: bool,
        /// How long its process has run.
        uptime_ms: i64,
        /// The end of the record with which its generation has handed the log to Kafka.
        retirement: Option<StoredPosition> [.., null ..] = None,
        nonce: Uuid,
        /// The nodes with which it would begin a generation, in order, once all of them have answered.
        circle: Vec<CircleNode>,
        /// Whether they all name the same circle, and its own log and nonce are durable.
        is_ready: bool,
        /// Whether its log directories have partitions, or it knows of a broker with metadata. A new cluster would know neither.
        has_partitions: bool,
        founding: Option<Founding> [.., null ..] = None,
        /// The committed voters, if it is a member.
        voters: Vec<CircleNode> [.., tag 0],
        /// Whether it has begun its generation at its present address, like the survivor of a recovery.
        has_adopted: bool [.., tag 1],
        /// How far it knows the committed log to have reached the disk of each voter.
        acknowledged: Vec<Acknowledged> [.., tag 2],
    }

    /// A node with its directory.
    pub struct CircleNode {
        node_id: NodeId,
        directory_id: Uuid,
    }

    /// A message of the consensus protocol. The fields are those of the library, whose own parser never sees bytes from the network.
    pub struct RaftMessage {
        to: i64,
        kind: i8,
        term: i64,
        log_term: i64,
        index: i64,
        commit: i64,
        commit_term: i64,
        reject: bool,
        reject_hint: i64,
        /// Whether the leader has asked this candidate to take over.
        is_transfer: bool,
        batches: Vec<Bytes>,
    }

    /// A part of a snapshot. The message takes effect when all parts have arrived.
    pub struct SnapshotPart {
        message: RaftMessage,
        end: StoredPosition,
        size: i64,
        position: i64,
        bytes: Bytes,
    }
}

impl PeerStatus {
    pub const fn key(&self) -> VoterKey {
        VoterKey { id: self.registration.controller_id, directory_id: self.directory_id }
    }

    pub const fn process(&self) -> Uuid {
        self.registration.incarnation_id
    }

    pub fn voter(&self) -> Voter {
        voters::voter(self.key(), &self.registration.end_points)
    }
}

impl From<VoterKey> for CircleNode {
    fn from(key: VoterKey) -> Self {
        Self { node_id: key.id, directory_id: key.directory_id }
    }
}

impl PeerResponse {
    pub fn objecting(objection: impl Into<Str>) -> Self {
        Self { objection: Some(objection.into()), ..Self::default() }
    }
}

pub fn encode(message: &impl Message) -> Bytes {
    message.to_bytes(0).expect("flexible versions have no limits of length")
}

/// The request that makes the leader hand the metadata log to a controller of Kafka, which has to follow it as an observer.
#[must_use]
pub fn hand_back_request(voter: Voter) -> MillraceQuorumRequest {
    let batch = Batch::control(0, 0, 0, &[ControlRecord::KraftVoters(vec![voter])]);
    let request = PeerRequest { hand_back: Some(batch.bytes), ..PeerRequest::default() };
    MillraceQuorumRequest { payload: encode(&request) }
}

/// The request that makes a voter take the metadata log over, if Kafka's last voter has resigned and cannot be elected again.
#[must_use]
pub fn take_over_request(cluster_id: &str) -> MillraceQuorumRequest {
    let request = PeerRequest { take_over: Some(cluster_id.into()), ..PeerRequest::default() };
    MillraceQuorumRequest { payload: encode(&request) }
}

/// Interprets the response to a [`hand_back_request`] or a [`take_over_request`].
///
/// # Errors
/// Why the log has not changed hands, or why that is unknown.
pub fn move_result(response: &MillraceQuorumResponse) -> Result<(), String> {
    let response = PeerResponse::from_bytes(0, response.payload.clone());
    let response = response.map_err(|error| format!("malformed response: {error}"))?;
    response.objection.map_or(Ok(()), |objection| Err(objection.to_string()))
}
