//! Samples all brokers, and keeps the latest snapshot and the history of the cluster. Nothing here is filtered by ACLs.

mod archive;
mod forecast;
mod groups;
mod history;
mod inspector;
mod lag;
mod pace;
mod rates;
mod sampler;
mod series;
mod snapshot;
mod store;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Condvar, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millrace_client::clock;

pub(crate) use self::archive::Event;
use self::archive::{Archive, Events};
pub(crate) use self::forecast::Trend;
pub(crate) use self::groups::{Group, OFFSETS_TOPIC};
use self::history::{Chart, History};
pub(crate) use self::inspector::Answers;
use self::inspector::{Inspector, LONG_WAIT, SHORT_WAIT};
pub(crate) use self::lag::Lag;
use self::pace::Pace;
pub(crate) use self::rates::Traffic;
use self::sampler::Sampler;
pub(crate) use self::snapshot::{Broker, Snapshot, Topic};
use crate::error::ApiError;
use crate::host::Host;
use crate::report::{self, Query, Rebalance};
use crate::sync::{self, Lock};

const MIB: usize = 1 << 20;
/// A page counts as open for this long after its last request.
const WATCHED_FOR: Duration = Duration::from_secs(12);
/// How long a page waits for a sample if the latest one is only old, and if it is missing or lacks a change.
const STALE_WAIT: Duration = Duration::from_millis(850);
const INVALID_WAIT: Duration = Duration::from_secs(5);
/// A sample that is this late means that the sampler hangs, as on a disk that does not respond, or that it has panicked.
const OVERDUE: Duration = Duration::from_secs(60);
/// How long denials and throttles are listed.
const LISTED_MS: i64 = 24 * 3_600_000;

pub(crate) struct Monitor {
    inspector: Inspector,
    interval: Duration,
    /// For how many committed offsets a snapshot has the lag.
    offsets_max: usize,
    started: Instant,
    state: Lock<State>,
    changed: Condvar,
    history: Lock<History>,
    archives: Lock<Archives>,
}

/// Times count from `Monitor::started`.
#[derive(Default)]
struct State {
    latest: Option<Result<Arc<Snapshot>, ApiError>>,
    /// When the latest sample began.
    sampled: Duration,
    /// When something was last changed through the console.
    invalidated: Duration,
    /// Pages wait for a sample that begins at this time or later.
    wanted: Duration,
    watched_until: Duration,
    pace: Pace,
    is_stopped: bool,
}

struct Archives {
    rebalances: Archive,
    denials: Archive,
    throttles: Archive,
}

impl Default for Archives {
    fn default() -> Self {
        Self {
            rebalances: Archive::new(2 * MIB),
            denials: Archive::new(MIB),
            throttles: Archive::new(MIB),
        }
    }
}

impl Monitor {
    pub(crate) fn new(host: Arc<dyn Host>, interval: Duration, lag_bytes_max: usize) -> Self {
        Self {
            inspector: Inspector::new(host),
            interval,
            offsets_max: lag_bytes_max / groups::OFFSET_BYTES,
            started: sync::now(),
            state: Lock::default(),
            changed: Condvar::new(),
            history: Lock::default(),
            archives: Lock::default(),
        }
    }

    /// Takes samples until [`stop`](Self::stop).
    pub(crate) fn run(&self) {
        let mut sampler = Sampler::new(self);
        let mut state = self.state.lock();
        while !state.is_stopped {
            let now = self.started.elapsed();
            let due = state.sampled + state.pace.interval(self.interval, now < state.watched_until);
            let is_wanted = state.wanted > state.sampled;
            if now < due && !is_wanted {
                state = self.wait(state, due - now);
                continue;
            }
            drop(state);
            let used = pace::thread_time();
            let wait = if is_wanted { SHORT_WAIT } else { LONG_WAIT };
            let snapshot = sampler.sample(now.as_secs_f64(), clock::unix_ms(), wait);
            let cost = pace::thread_time().zip(used).map(|(after, before)| after - before);
            state = self.state.lock();
            state.pace.charge(cost.unwrap_or_else(|| pace::estimate(snapshot.as_deref().ok())));
            (state.latest, state.sampled) = (Some(snapshot), now);
            self.changed.notify_all();
        }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_all();
    }

    /// Makes the next page wait for a new sample.
    pub(crate) fn invalidate(&self) {
        self.state.lock().invalidated = self.started.elapsed();
    }

    /// A recent snapshot. Samples are more frequent for a while.
    pub(crate) fn snapshot(&self) -> Result<Arc<Snapshot>, ApiError> {
        let mut state = self.state.lock();
        let now = self.started.elapsed();
        if now >= state.watched_until {
            let fresh = state.pace.interval(self.interval, true).min(pace::WATCHED_INTERVAL);
            if state.sampled + fresh < now {
                state.wanted = now;
            }
            self.changed.notify_all();
        }
        state.watched_until = now + WATCHED_FOR;
        let mut deadline = state.wanted + STALE_WAIT;
        let has_snapshot = matches!(state.latest, Some(Ok(_)));
        if !has_snapshot || state.sampled < state.invalidated {
            if state.wanted <= state.sampled.max(state.invalidated) {
                state.wanted = now;
                self.changed.notify_all();
            }
            deadline = now + INVALID_WAIT;
        }
        let wanted = state.wanted;
        while state.sampled < wanted
            && !state.is_stopped
            && let Some(left) = deadline.checked_sub(self.started.elapsed())
        {
            state = self.wait(state, left);
        }
        if now > state.sampled + state.pace.interval(self.interval, false) + OVERDUE {
            return Err(ApiError::unavailable("This broker has stopped sampling the cluster.")
                .remedy("Check its disks and its log, and open the console of another broker."));
        }
        state.latest.clone().unwrap_or_else(|| {
            Err(ApiError::unavailable("The console has no sample yet.").remedy("Try again."))
        })
    }

    /// The sampler waits while the history is locked, so take the snapshot first.
    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// The lag of a group in the selected topics.
    pub(crate) fn lag_history(
        &self,
        group: &Group,
        range_s: u32,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Chart {
        self.history().lag(group, range_s, is_selected)
    }

    /// The newest is first.
    pub(crate) fn rebalances(&self, group: &str) -> Vec<Rebalance> {
        self.archives.lock().rebalances.rebalances(group)
    }

    /// Asks all brokers now.
    pub(crate) fn inspect(&self, query: &Query) -> Result<Answers, ApiError> {
        Ok(self.ask_brokers_of(&*self.snapshot()?, query))
    }

    /// The denials or the throttles of the last day with their brokers, and what is missing.
    pub(crate) fn events(&self, query: &Query) -> Result<(Events, Vec<String>), ApiError> {
        let mut notices = self.archive(self.inspect(query)?);
        let archives = self.archives.lock();
        let archive =
            if *query == Query::Denials { &archives.denials } else { &archives.throttles };
        let since_ms = clock::unix_ms() - LISTED_MS;
        if archive.dropped_ms > Some(since_ms) {
            notices.push("The oldest rows of the users with the most rows are left out.".into());
        }
        Ok((archive.since(since_ms), notices))
    }

    /// Keeps the denials and throttles of the answers, and returns their notices.
    fn archive(&self, answers: Answers) -> Vec<String> {
        let (mut denials, mut throttles) = (Vec::new(), Vec::new());
        for (broker, answer) in answers.by_broker {
            denials.extend(answer.denials.into_iter().map(|it| (broker, Event::Denial(it))));
            throttles.extend(answer.throttles.into_iter().map(|it| (broker, Event::Throttle(it))));
        }
        let mut archives = self.archives.lock();
        archives.denials.add(denials);
        archives.throttles.add(throttles);
        answers.notices
    }

    fn ask_brokers_of(&self, snapshot: &Snapshot, query: &Query) -> Answers {
        let brokers: Vec<_> = snapshot.brokers.iter().map(|it| it.metadata.clone()).collect();
        let mut answers = self.ask_all(snapshot.node_id, &brokers, query, SHORT_WAIT);
        answers.notices.extend(snapshot.brokers.iter().filter_map(Broker::recording_notice));
        answers
    }

    fn ask_all(
        &self,
        local: i32,
        brokers: &[report::Broker],
        query: &Query,
        wait: Duration,
    ) -> Answers {
        let (mut answers, mut queries) = (Answers::default(), Vec::new());
        for broker in brokers {
            if broker.is_fenced && broker.id != local {
                answers.add(broker.id, Err("it is down or fenced".to_owned()));
            } else {
                queries.push((broker.id, query.clone()));
            }
        }
        for ((node, _), outcome) in queries.iter().zip(self.inspector.ask(local, &queries, wait)) {
            answers.add(*node, outcome);
        }
        answers
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, time: Duration) -> MutexGuard<'a, State> {
        self.changed.wait_timeout(state, time).unwrap_or_else(PoisonError::into_inner).0
    }
}
