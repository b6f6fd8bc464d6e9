//! What a shard has to do with the others of its log directory: they commit by one policy, and may share a write-ahead log.

use millrace_base::limits::{URGENT_RECLAIM_FLUSHES, WORK_REPORT_MS};
use millrace_formats::types::{Nanos, ShardId, TopicPartition};
use millrace_metadata::placement::LogDirs;

use super::CommitPipeline;
use super::policy::{Policy, PolicySelector, Work};
use super::shared_wal::CommitMessage;
use super::shared_wal::guest::Guest;
use super::turns::{Turn, TurnClaim, Turns};
use crate::shard::ShardSettings;
use crate::shard::event::Effect;

/// The place of a shard among those of its log directory.
#[derive(Debug)]
pub(super) enum Role {
    /// It is the first, and decides for the others.
    Host { selector: Box<PolicySelector>, turns: Turns, shard: ShardId, guests: Vec<ShardId> },
    /// It follows the first, and has last reported to it at that time.
    Guest { guest: Guest, reported: Nanos },
}

impl Role {
    pub fn new(settings: &ShardSettings, log_dirs: &LogDirs) -> Self {
        let (shard, host) = (settings.shard, log_dirs.first_shard_beside(settings.shard));
        if host != shard {
            return Self::Guest { guest: Guest::new(host), reported: Nanos::default() };
        }
        let selector = Box::new(PolicySelector::new(settings.commit_strategy, settings.shares_wal));
        let guests = log_dirs.guests_of(shard, settings.shards).collect();
        Self::Host { selector, turns: Turns::default(), shard, guests }
    }

    pub fn guest(&self) -> Option<&Guest> {
        match self {
            Self::Guest { guest, .. } => Some(guest),
            Self::Host { .. } => None,
        }
    }

    pub fn guest_mut(&mut self) -> Option<&mut Guest> {
        match self {
            Self::Guest { guest, .. } => Some(guest),
            Self::Host { .. } => None,
        }
    }
}

impl CommitPipeline {
    /// Whether small appends go to the log of the host now.
    pub(super) fn sends_parts(&self, now: Nanos) -> bool {
        self.shares_wal && self.role.guest().is_some_and(|guest| guest.is_welcome(now))
    }

    /// Whether a joint commit can start now.
    pub(super) fn can_join(&self, now: Nanos) -> bool {
        let may_pipeline = |guest: &Guest| {
            self.sends_parts(now) && !self.path.prefers_direct() && guest.may_pipeline()
        };
        self.running.is_finished()
            && !self.host.is_writing()
            && self.role.guest().is_none_or(|guest| !guest.is_waiting() || may_pipeline(guest))
    }

    /// Whether the shard writes to its own log now. When that ends, it reads the parts that guests have sent meanwhile.
    pub(in crate::shard) fn is_writing_wal(&self) -> bool {
        self.running.logged.is_some() || self.host.is_writing()
    }

    /// Counts the time that the shard has spent on the events of the last iteration, which has started then.
    pub(in crate::shard) fn count_working_time(&mut self, started: Nanos) {
        if let Role::Host { selector, .. } = &mut self.role {
            selector.add_working_time(self.iteration_ended.0.saturating_sub(started.0));
        }
    }

    /// Lets the host choose the policy, after this report of a guest or at the end of a commit of its own.
    pub(super) fn update_policy(
        &mut self,
        now: Nanos,
        report: Option<(ShardId, Work)>,
        effects: &mut Vec<Effect>,
    ) {
        let Role::Host { selector, shard, guests, .. } = &mut self.role else { return };
        if let Some((guest, work)) = report {
            selector.add(guest, work);
        }
        selector.add(*shard, self.path.take_work(now));
        let policy = selector.update(now);
        if policy != (Policy { strategy: self.path.strategy, shares_wal: self.shares_wal }) {
            let tell = |guest: &ShardId| Effect::Tell(*guest, CommitMessage::Policy(policy));
            effects.extend(guests.iter().map(tell));
            self.apply_policy(policy);
        }
    }

    pub(super) fn apply_policy(&mut self, policy: Policy) {
        (self.path.strategy, self.shares_wal) = (policy.strategy, policy.shares_wal);
    }

    /// Whether there is a turn to end or to grant.
    pub(super) fn has_turns(&self) -> bool {
        self.turn != Turn::None
            || matches!(&self.role, Role::Host { turns, .. } if !turns.is_empty())
    }

    /// Ends the shard's turn if its writes have ended, and asks for the next one if there is a `request`. Returns whether these
    /// partitions may be written now, which they have to be if the shard `can_join`.
    pub(super) fn take_turn(
        &mut self,
        request: Option<TurnClaim>,
        can_join: bool,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let request = request.filter(|_| self.shares_wal);
        if request.is_none() && !self.has_turns() {
            return true;
        }
        let is_changed = match self.turn {
            Turn::None => request.is_some(),
            Turn::Requested | Turn::Granted => request.is_none(),
            Turn::Running => !self.is_committing(),
        };
        if is_changed {
            self.turn = request.map_or(Turn::None, |_| Turn::Requested);
            match &mut self.role {
                Role::Host { turns, shard, .. } => turns.replace(*shard, request),
                Role::Guest { guest, .. } => {
                    guest.tell_host(CommitMessage::TurnWanted(request), effects)
                }
            }
        }
        while let Role::Host { turns, shard, .. } = &mut self.role
            && let Some(next) = turns.grant()
        {
            match next == *shard {
                true => self.grant_turn(),
                false => effects.push(Effect::Tell(next, CommitMessage::TurnGranted)),
            }
        }
        let begins = self.turn == Turn::Granted && can_join;
        if begins {
            self.turn = Turn::Running;
        }
        begins || request.is_none()
    }

    /// The shard may have withdrawn its request meanwhile.
    pub(super) fn grant_turn(&mut self) {
        if self.turn == Turn::Requested {
            self.turn = Turn::Granted;
        }
    }

    /// A guest has ended its turn or withdrawn its request, and may ask for the next one.
    pub(super) fn on_turn_wanted(&mut self, guest: ShardId, request: Option<TurnClaim>) {
        if let Role::Host { turns, .. } = &mut self.role {
            turns.replace(guest, request);
        }
    }

    /// Lets a guest tell its host which files it does not need any more. Returns whether there are new ones.
    pub(super) fn release_shared_files(&mut self, effects: &mut Vec<Effect>) -> bool {
        self.role.guest_mut().is_some_and(|guest| guest.release(&self.wal, effects))
    }

    /// Lets a guest tell its host what it has committed.
    pub(super) fn report_to_host(&mut self, now: Nanos, effects: &mut Vec<Effect>) {
        let Role::Guest { guest, reported } = &mut self.role else { return };
        if now.ms_since(*reported) >= WORK_REPORT_MS.get() {
            let work = self.path.take_work(now);
            if work != Work::default() {
                *reported = now;
                guest.tell_host(CommitMessage::Work(work), effects);
            }
        }
    }

    /// Whether [`Self::take_reclaims`] can find anything.
    pub(super) fn may_reclaim(&self) -> bool {
        self.wal.flush_pressure() > 0
            || self.role.guest().is_some_and(|it| it.pins_wanted_file(&self.wal))
    }

    /// The partitions to flush now so that files can be reused. The fuller a log, the more of them; commits keep priority on the disk.
    pub(super) fn take_reclaims(&mut self, effects: &mut Vec<Effect>) -> Vec<TopicPartition> {
        let mut ids = self.wal.oldest_pinned_by(self.wal.flush_pressure());
        match self.role.guest() {
            Some(guest) => ids.extend(guest.to_reclaim(&self.wal)),
            None => self.host.reclaim(&self.wal, ids.len(), effects),
        }
        ids
    }

    /// Whether flushes in the background would not free files in time.
    pub(super) fn is_reclaim_urgent(&self) -> bool {
        self.wal.flush_pressure() >= URGENT_RECLAIM_FLUSHES
            || self.role.guest().is_some_and(|guest| guest.is_reclaim_urgent(&self.wal))
    }
}
