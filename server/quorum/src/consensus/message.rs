//! Converts between the library's messages and ours. The library panics on messages that no correct node sends, so they end here.

use millrace_formats::types::LeaderEpoch;
use raft::eraftpb::{Message, MessageType};

use super::storage::{batch_bytes, term_of, to_entry};
use crate::batch::Batch;
use crate::log::Log;
use crate::peer_protocol::RaftMessage;
use crate::state::plausible;
use crate::voters::PeerId;

/// The types that nodes exchange. The position in this list is the number on the wire.
const KINDS: [MessageType; 10] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgTimeoutNow,
];

impl RaftMessage {
    fn message_type(&self) -> Option<MessageType> {
        KINDS.get(usize::try_from(self.kind).ok()?).copied()
    }

    pub const fn receiver(&self) -> PeerId {
        PeerId(self.to.cast_unsigned())
    }

    /// Whether it proves that messages arrive in both directions.
    pub fn is_response(&self) -> bool {
        use MessageType as T;
        matches!(
            self.message_type(),
            Some(T::MsgAppendResponse | T::MsgHeartbeatResponse | T::MsgRequestVoteResponse)
        )
    }

    /// The node that the message helps to become the leader, if it belongs to an election.
    pub fn candidate(&self, sender: PeerId) -> Option<PeerId> {
        use MessageType as T;
        match self.message_type()? {
            T::MsgRequestPreVote | T::MsgRequestVote => Some(sender),
            T::MsgRequestPreVoteResponse | T::MsgRequestVoteResponse | T::MsgTimeoutNow => {
                (!self.reject).then_some(self.receiver())
            }
            _ => None,
        }
    }

    pub fn is_snapshot(&self) -> bool {
        self.message_type() == Some(MessageType::MsgSnapshot)
    }
}

/// `log` has the first entry of a new leader, which is empty in the message.
pub fn to_wire(message: &Message, log: &Log) -> Option<RaftMessage> {
    let batches = message.entries.iter().map(|entry| match batch_bytes(entry) {
        empty if empty.is_empty() => log.get(entry.index).map(|batch| batch.bytes.clone()),
        bytes => Some(bytes.clone()),
    });
    Some(RaftMessage {
        to: message.to.cast_signed(),
        kind: i8::try_from(KINDS.iter().position(|kind| *kind == message.msg_type)?).ok()?,
        term: message.term.cast_signed(),
        log_term: message.log_term.cast_signed(),
        index: message.index.cast_signed(),
        commit: message.commit.cast_signed(),
        commit_term: message.commit_term.cast_signed(),
        reject: message.reject,
        reject_hint: message.reject_hint.cast_signed(),
        is_transfer: message.context == raft::CAMPAIGN_TRANSFER,
        batches: batches.collect::<Option<_>>()?,
    })
}

/// Returns `None` if the message is malformed, or its batches cannot continue `log`.
pub fn from_wire(from: PeerId, wire: &RaftMessage, log: &Log) -> Option<Message> {
    let mut message = Message {
        msg_type: wire.message_type()?,
        from: from.0,
        to: wire.receiver().0,
        // Term 0 marks the library's local messages.
        term: plausible(wire.term).filter(|term| (1..LeaderEpoch::MAX as u64).contains(term))?,
        log_term: plausible(wire.log_term)?,
        index: plausible(wire.index)?,
        commit: plausible(wire.commit)?,
        commit_term: plausible(wire.commit_term)?,
        reject: wire.reject,
        reject_hint: plausible(wire.reject_hint)?,
        ..Message::default()
    };
    if wire.is_transfer {
        message.context = raft::CAMPAIGN_TRANSFER.into();
    }
    match message.msg_type {
        MessageType::MsgAppend if message.log_term == 0 => return None,
        MessageType::MsgAppend => add_entries(&mut message, wire, log)?,
        MessageType::MsgAppendResponse if message.index > log.end().index => return None,
        _ => {}
    }
    Some(message)
}

fn add_entries(message: &mut Message, wire: &RaftMessage, log: &Log) -> Option<()> {
    // The library rejects the message if the log does not match here.
    let matching = log.position(message.index).filter(|at| term_of(at.epoch) == message.log_term);
    let Some(mut position) = matching else { return Some(()) };
    for bytes in &wire.batches {
        let batch = Batch::parse(bytes).ok()?;
        if !position.is_continued_by(&batch) || term_of(batch.epoch) > message.term {
            return None;
        }
        position = position.after(&batch);
        let own = log.position(position.index);
        if own.is_some_and(|own| own.epoch == position.epoch && own != position) {
            return None;
        }
        message.entries.push(to_entry(position.index, &batch));
    }
    Some(())
}
