//! Consensus, behind a narrow interface. Only this module knows the `raft` library.
//!
//! An entry is one batch of the metadata log, and a term is a leader epoch. The library draws nothing at random here: the election timer
//! is ours. `docs/internals/decisions/0038-controllers.md` has the reasons and the risks.

mod message;
mod storage;

use std::collections::VecDeque;
use std::rc::Rc;

use millrace_base::inject_fault;
use millrace_formats::record::control::Voter;
use millrace_formats::splitmix::SplitMix64;
use millrace_formats::types::{LeaderEpoch, Offset};
use raft::eraftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, HardState, Message, MessageType, Snapshot,
};
use raft::{Config, INVALID_ID, RaftState, RawNode, SnapshotStatus, StateRole};

use self::storage::{LogStorage, batch_bytes, epoch_of, term_of};
use crate::batch::Batch;
use crate::log::{Position, SharedLog};
use crate::peer_protocol::RaftMessage;
use crate::voters::PeerId;

pub const HEARTBEAT_TICKS: usize = 3;
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
const MESSAGES_IN_FLIGHT_MAX: usize = 64;
/// How many campaigns follow each other quickly after a start, or after the leader is known to be gone.
const HURRIED_CAMPAIGNS: u32 = 10;

/// What has to be durable before the node answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ballot {
    pub term: u64,
    pub vote: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// How long followers wait for a silent leader, and a leader for a majority.
    pub lease_ticks: usize,
    /// How long an election may take.
    pub election_ticks: usize,
}

/// The log lacks batches that this node has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostEntries;

/// What the node has to do, in this order, before it calls [`Consensus::finish`].
pub struct Changes {
    pub ballot: Option<Ballot>,
    /// Whether the snapshot of the last [`Consensus::step_snapshot`] replaces the log.
    pub installs_snapshot: bool,
    ready: raft::Ready,
}

/// Messages that wait until the disk has completed this many jobs.
struct Withheld {
    jobs: u64,
    ready: u64,
    messages: Vec<RaftMessage>,
}

pub struct Consensus {
    raw: RawNode<LogStorage>,
    log: SharedLog,
    timing: Timing,
    ballot: Ballot,
    /// The number of disk jobs after which the ballot is durable, and the number that have completed.
    ballot_jobs: u64,
    completed_jobs: u64,
    withheld: VecDeque<Withheld>,
    outgoing: Vec<RaftMessage>,
    /// The last batch that is both committed and durable here.
    committed: u64,
    /// The node takes no part in elections while its log ends before this.
    known_end: Offset,
    random: SplitMix64,
    jitter: usize,
    hurried_campaigns: u32,
}

impl Consensus {
    /// Continues after a restart. `voters` are those at the start of the log. The node answers nothing before `jobs` disk jobs are complete.
    pub fn new(
        (me, log): (PeerId, &SharedLog),
        voters: &[Voter],
        (ballot, commit, known_end): (Ballot, u64, Offset),
        timing: Timing,
        (seed, jobs): (u64, u64),
    ) -> Self {
        let (start, end) = (log.borrow().start(), log.borrow().end());
        let ballot = match term_of(end.epoch) {
            term if inject_fault!(ForgetVote) => {
                Ballot { term: term.max(ballot.term), vote: INVALID_ID }
            }
            term if term > ballot.term => Ballot { term, vote: INVALID_ID },
            _ => ballot,
        };
        // A leader begins a change of the voters only when the previous one is committed. Without this, a node whose stored commit index
        // lags could campaign with voters that are two changes old.
        let implied = log.borrow().voter_changes(start.index).nth(1).map_or(0, |(index, _)| index);
        let commit = commit.max(implied).clamp(start.index, end.index);
        let Ballot { term, vote } = ballot;
        let hard_state = HardState { term, vote, commit, ..HardState::default() };
        let config = Config {
            id: me.0,
            election_tick: timing.lease_ticks,
            heartbeat_tick: HEARTBEAT_TICKS,
            min_election_tick: usize::MAX - 1,
            max_election_tick: usize::MAX,
            applied: start.index,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: MESSAGES_IN_FLIGHT_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let state = RaftState::new(hard_state, ConfState::from((ids(voters), Vec::new())));
        let silent = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, LogStorage::new(log, state), &silent);
        let mut random = SplitMix64::new(seed);
        Self {
            raw: raw.expect("the configuration is valid"),
            log: Rc::clone(log),
            timing,
            ballot,
            ballot_jobs: jobs,
            completed_jobs: 0,
            withheld: VecDeque::new(),
            outgoing: Vec::new(),
            committed: start.index,
            known_end,
            jitter: random.next_u64() as usize,
            random,
            hurried_campaigns: HURRIED_CAMPAIGNS,
        }
    }

    pub fn epoch(&self) -> LeaderEpoch {
        epoch_of(self.raw.raft.term)
    }

    pub fn leader(&self) -> Option<PeerId> {
        Some(PeerId(self.raw.raft.leader_id)).filter(|id| id.0 != INVALID_ID)
    }

    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub fn is_candidate(&self) -> bool {
        matches!(self.raw.raft.state, StateRole::Candidate | StateRole::PreCandidate)
    }

    /// Whether [`Self::propose`] may be called.
    pub fn accepts_proposals(&self) -> bool {
        self.is_leader() && self.raw.raft.lead_transferee.is_none()
    }

    /// Whether a proposal may change the voters.
    pub fn accepts_voters(&self) -> bool {
        self.accepts_proposals() && !self.raw.raft.has_pending_conf()
    }

    /// The index of the last batch that the node has to apply.
    pub const fn committed(&self) -> u64 {
        self.committed
    }

    /// Whether a majority has stored batches that this node has not.
    pub fn is_outrun(&self) -> bool {
        self.raw.raft.raft_log.committed > self.raw.raft.raft_log.persisted
    }

    /// On the leader, the index of the last batch that a node has stored. `None` if the leader does not send it any.
    pub fn matched(&self, peer: PeerId) -> Option<u64> {
        self.raw.raft.prs().get(peer.0).map(|progress| progress.matched)
    }

    pub fn tick(&mut self) {
        self.raw.tick();
        let Timing { lease_ticks, election_ticks } = self.timing;
        let due = match (self.leader(), self.hurried_campaigns) {
            (Some(_), _) => lease_ticks + self.jitter % election_ticks,
            (None, 0) => election_ticks / 2 + self.jitter % election_ticks + 1,
            (None, _) => 2 + self.jitter % 2,
        };
        if self.raw.raft.election_elapsed >= due {
            self.campaign();
        }
    }

    /// Asks for votes. This cannot depose a leader that a majority still hears.
    pub fn campaign(&mut self) {
        if self.is_leader() || !self.raw.raft.promotable() || !self.is_settled() {
            return;
        }
        self.raw.raft.election_elapsed = 0;
        self.jitter = self.random.next_u64() as usize;
        self.hurried_campaigns = self.hurried_campaigns.saturating_sub(1);
        self.raw.campaign().expect("a campaign is never refused");
    }

    /// Makes the leader stand for the epoch after a later one than its own. As in a hand-over, the voters do not wait for its lease.
    pub fn campaign_after(&mut self, epoch: LeaderEpoch) {
        if self.accepts_proposals() && self.is_settled() && epoch > self.epoch() {
            self.raw.raft.become_follower(term_of(epoch), INVALID_ID);
            let start = Message { msg_type: MessageType::MsgTimeoutNow, ..Message::default() };
            self.raw.raft.step(start).expect("a campaign is never refused");
        }
    }

    /// The library requires this of a node that may become the leader.
    fn is_settled(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.withheld.is_empty()
            && self.log.borrow().end().offset >= self.known_end
            && log.persisted == log.last_index()
            && log.applied >= self.committed
    }

    /// The leader's process is known to be gone: votes for others at once, and campaigns soon.
    pub fn forget_leader(&mut self) {
        if !self.is_leader() {
            (self.raw.raft.leader_id, self.raw.raft.election_elapsed) = (INVALID_ID, 0);
            self.hurried_campaigns = HURRIED_CAMPAIGNS;
        }
    }

    /// Processes a message other than a snapshot.
    pub fn step(&mut self, from: PeerId, wire: &RaftMessage) -> Result<(), LostEntries> {
        let Some(message) = self.accept(from, wire) else { return Ok(()) };
        let end = self.log.borrow().end();
        match message.msg_type {
            MessageType::MsgHeartbeat if message.commit > end.index => {
                // A node without a log may get messages for its former self.
                return if end == Position::NONE { Ok(()) } else { Err(LostEntries) };
            }
            MessageType::MsgTimeoutNow if !self.is_settled() => {}
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
                if end.offset < self.known_end => {}
            MessageType::MsgSnapshot => {}
            // It fails for responses of nodes that have been removed.
            _ => drop(self.raw.step(message)),
        }
        Ok(())
    }

    /// Processes the message that comes with a complete snapshot, which ends at `end` and has these voters.
    pub fn step_snapshot(
        &mut self,
        from: PeerId,
        wire: &RaftMessage,
        end: Position,
        voters: &[Voter],
    ) {
        let Some(mut message) = self.accept(from, wire).filter(|_| wire.is_snapshot()) else {
            return;
        };
        let (voters, me) = (ids(voters), self.raw.raft.id);
        // The library ignores a snapshot that does not name the node.
        let observers = if voters.contains(&me) { Vec::new() } else { vec![me] };
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (end.index, term_of(end.epoch));
        let is_valid =
            !voters.is_empty() && end.index > 0 && (1..=message.term).contains(&metadata.term);
        metadata.set_conf_state(ConfState::from((voters, observers)));
        message.set_snapshot(snapshot);
        if is_valid {
            drop(self.raw.step(message));
        }
    }

    fn accept(&self, from: PeerId, wire: &RaftMessage) -> Option<Message> {
        let me = self.raw.raft.id;
        message::from_wire(from, wire, &self.log.borrow()).filter(|it| it.to == me && it.from != me)
    }

    pub fn propose(&mut self, batch: &Batch) {
        let proposed = if batch.voters.is_some() {
            assert!(self.accepts_voters(), "the library would replace the entry");
            // The library only counts such entries. `set_voters` makes the change.
            let nothing = change(ConfChangeType::AddNode, self.raw.raft.id);
            self.raw.propose_conf_change(batch.bytes.to_vec(), nothing)
        } else {
            let entry = Entry { data: batch.bytes.clone(), ..Entry::default() };
            let (msg_type, from) = (MessageType::MsgPropose, self.raw.raft.id);
            let entries = vec![entry].into();
            self.raw.raft.step(Message { msg_type, from, entries, ..Message::default() })
        };
        proposed.expect("the caller has checked that this node accepts proposals");
    }

    /// Applies a committed change of at most one voter. A leader that it removes hands over to another voter.
    pub fn set_voters(&mut self, voters: &[Voter]) {
        let (wanted, current) = (ids(voters), self.voter_ids());
        for id in wanted.iter().filter(|id| !current.contains(id)) {
            self.apply_change(ConfChangeType::AddNode, *id);
        }
        for id in current.iter().filter(|id| !wanted.contains(id)) {
            self.apply_change(ConfChangeType::RemoveNode, *id);
        }
        if self.is_leader() && !self.raw.raft.promotable() {
            if let Some(successor) = self.best_voter(|_| true) {
                self.raw.raft.send_timeout_now(successor.0);
            }
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, INVALID_ID);
        }
    }

    /// Makes the leader send the log to a node that is no voter, as if it had never done so. Other nodes need not know of it.
    pub fn add_observer(&mut self, peer: PeerId) {
        if !self.voter_ids().contains(&peer.0) {
            self.remove_observer(peer);
            self.apply_change(ConfChangeType::AddLearnerNode, peer.0);
        }
    }

    pub fn remove_observer(&mut self, peer: PeerId) {
        if self.raw.raft.prs().conf().learners().contains(&peer.0) {
            self.apply_change(ConfChangeType::RemoveNode, peer.0);
        }
    }

    fn apply_change(&mut self, kind: ConfChangeType, id: u64) {
        self.raw
            .apply_conf_change(&change(kind, id))
            .expect("one node changes, and a voter remains");
    }

    fn voter_ids(&self) -> Vec<u64> {
        self.raw.raft.prs().conf().to_conf_state().voters
    }

    /// The other voter with the longest log.
    fn best_voter(&self, is_alive: impl Fn(PeerId) -> bool) -> Option<PeerId> {
        let others = self.voter_ids().into_iter().filter(|id| *id != self.raw.raft.id).map(PeerId);
        others.filter(|id| is_alive(*id)).max_by_key(|id| (self.matched(*id), *id))
    }

    /// Begins to hand the leadership to a live voter. Returns whether there is one.
    pub fn resign(&mut self, is_alive: impl Fn(PeerId) -> bool) -> bool {
        let successor = self.best_voter(is_alive).filter(|_| self.is_leader());
        successor.inspect(|id| self.raw.transfer_leader(id.0)).is_some()
    }

    /// Messages to a node may have been lost.
    pub fn report_unreachable(&mut self, peer: PeerId) {
        self.raw.report_unreachable(peer.0);
    }

    pub fn report_snapshot(&mut self, peer: PeerId, has_arrived: bool) {
        let status = if has_arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(peer.0, status);
    }

    /// What the last call has changed. The node has to handle it before it makes another call.
    pub fn take_changes(&mut self) -> Option<Changes> {
        let ready = self.raw.has_ready().then(|| self.raw.ready())?;
        let now = Ballot { term: self.raw.raft.term, vote: self.raw.raft.vote };
        let ballot = (std::mem::replace(&mut self.ballot, now) != now).then_some(now);
        if ballot.is_some() || self.leader().is_some() {
            self.hurried_campaigns = 0;
        }
        Some(Changes { ballot, installs_snapshot: !ready.snapshot().is_empty(), ready })
    }

    /// Puts the new entries into the log, and returns them. They may replace its end. `first_of_epoch` creates the batch with which this
    /// node begins to lead.
    pub fn append(
        &self,
        changes: &Changes,
        first_of_epoch: impl Fn(Offset, LeaderEpoch) -> Batch,
    ) -> Vec<Batch> {
        let mut log = self.log.borrow_mut();
        let append = |entry: &Entry| {
            log.truncate(entry.index - 1);
            let batch = match batch_bytes(entry) {
                empty if empty.is_empty() => first_of_epoch(log.end().offset, epoch_of(entry.term)),
                bytes => Batch::parse(bytes).expect("it was verified when it arrived"),
            };
            log.append(batch.clone());
            batch
        };
        changes.ready.entries().iter().map(append).collect()
    }

    /// The changes are durable after `jobs` disk jobs, and the ballot among them after `ballot_jobs`.
    pub fn finish(
        &mut self,
        Changes { ballot, mut ready, .. }: Changes,
        ballot_jobs: u64,
        jobs: u64,
    ) {
        if ballot.is_some() {
            self.ballot_jobs = ballot_jobs;
        }
        let mut messages = Vec::new();
        let of_leader = ready.take_messages().into_iter().map(|message| (message, true));
        let others = ready.take_persisted_messages().into_iter().map(|message| (message, false));
        for (message, is_of_leader) in of_leader.chain(others) {
            // A slow disk must not delay heartbeats. But the only voter leads before its vote is durable, and could lead that term again.
            let is_early = (is_of_leader || message.msg_type == MessageType::MsgHeartbeatResponse)
                && self.ballot_jobs <= self.completed_jobs;
            let is_early = is_early
                || (inject_fault!(ReplicateMetadataBeforeFlush)
                    && message.msg_type == MessageType::MsgAppendResponse);
            let wire = message::to_wire(&message, &self.log.borrow());
            if is_early { &mut self.outgoing } else { &mut messages }.extend(wire);
        }
        self.committed = ready.committed_entries().last().map_or(self.committed, |it| it.index);
        self.withheld.push_back(Withheld { jobs, ready: ready.number(), messages });
        self.raw.advance_append_async(ready);
    }

    /// Notes how many disk jobs are complete, and the index of the last batch that the node has applied.
    pub fn on_progress(&mut self, completed_jobs: u64, applied: u64) {
        self.completed_jobs = completed_jobs;
        while let Some(done) = self.withheld.pop_front_if(|it| it.jobs <= completed_jobs) {
            self.raw.on_persist_ready(done.ready);
            self.outgoing.extend(done.messages);
        }
        let log = &self.raw.raft.raft_log;
        if applied > log.applied && applied <= log.persisted {
            self.raw.advance_apply_to(applied);
        }
        self.committed = self.committed.max(applied);
    }

    pub fn take_messages(&mut self) -> Vec<RaftMessage> {
        std::mem::take(&mut self.outgoing)
    }
}

fn ids(voters: &[Voter]) -> Vec<u64> {
    let mut ids: Vec<_> = voters.iter().map(|voter| PeerId::from(voter.key).0).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

fn change(change_type: ConfChangeType, node_id: u64) -> ConfChange {
    ConfChange { change_type, node_id, ..ConfChange::default() }
}
