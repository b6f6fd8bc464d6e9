//! What a controller stores besides its log.

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::record::control::VoterKey;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, Uuid};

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
        /// Whether the node has been a voter of its generation.
        was_voter: bool [.., tag 0],
        /// The addresses, as `host:port`, that the log had when it came to this machine, and from which the node has not heard since.
        left_behind: Vec<Str> [.., tag 1],
        /// The end of the log at that time.
        moved_at: Offset [.., tag 2],
        /// Whether the node has begun its generation from an existing log, and has kept its address since.
        has_adopted: bool [.., tag 3],
        /// How far the committed log is known to have reached the disk of each voter.
        acknowledged: Vec<Acknowledged> [.., tag 4],
        /// Whether the log has lost records that this node had acknowledged, and the node has not caught up with a leader since.
        is_rolled_back: bool [.., tag 5],
    }

    /// The end of committed records that a voter has flushed.
    pub struct Acknowledged {
        node_id: NodeId,
        directory_id: Uuid,
        epoch: LeaderEpoch,
        offset: Offset,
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

impl Acknowledged {
    pub const fn key(&self) -> VoterKey {
        VoterKey { id: self.node_id, directory_id: self.directory_id }
    }

    /// Logs are compared in this order.
    pub const fn end(&self) -> (LeaderEpoch, Offset) {
        (self.epoch, self.offset)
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

impl StoredPosition {
    /// `None` if no log can have it.
    pub fn checked(&self) -> Option<Position> {
        let (index, offset) = (plausible(self.index)?, plausible(self.offset)?.cast_signed());
        let position = Position { index, offset, epoch: self.epoch };
        // A later leader needs a higher epoch.
        let has_room = self.epoch < LeaderEpoch::MAX - 2;
        (has_room && (index > 0 || position == Position::NONE)).then_some(position)
    }
}

/// An index, an offset or a term from a file or a peer, if it leaves room for all later ones.
pub fn plausible(number: i64) -> Option<u64> {
    u64::try_from(number).ok().filter(|number| *number < u64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_that_no_log_can_have_are_refused() {
        let usual = Position { index: 7, offset: 1 << 40, epoch: 3 };
        for position in [Position::NONE, Position::START, usual] {
            assert_eq!(StoredPosition::from(position).checked(), Some(position));
        }
        for (index, offset, epoch) in [
            (-1, 0, 0),
            (i64::MAX, 0, 0),
            (1, -1, 0),
            (1, i64::MAX, 0),
            (1, 0, i32::MAX),
            (0, 0, 0),
        ] {
            assert_eq!(StoredPosition { index, offset, epoch }.checked(), None);
        }
    }
}
