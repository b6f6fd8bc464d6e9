//! Takes one sample after the other.

use std::sync::Arc;
use std::time::Duration;

use super::archive::{Event, Events};
use super::snapshot::{Broker, Snapshot};
use super::{Group, Monitor, groups};
use crate::error::ApiError;
use crate::report::Query;

/// The resolution of the history, and the shortest time over which rates mean something. Seconds.
const RECORDED_EVERY_S: f64 = 1.0;
/// How often denials and throttles are collected without a page. Seconds.
const ARCHIVED_EVERY_S: f64 = 60.0;
/// Longer than the minute between two commits of Kafka Connect. Seconds.
const STUCK_AFTER_S: f64 = 90.0;
/// A short interval between samples also asks for a quicker verdict.
const STUCK_AFTER_INTERVALS: f64 = 20.0;

pub(super) struct Sampler<'a> {
    monitor: &'a Monitor,
    /// The last two samples in the history. One that comes too soon after the last is compared with the one before.
    recorded: Arc<Snapshot>,
    earlier: Arc<Snapshot>,
    /// The last sample, whether it is in the history or not.
    latest: Arc<Snapshot>,
    archived_s: f64,
}

impl<'a> Sampler<'a> {
    pub(super) fn new(monitor: &'a Monitor) -> Self {
        Self {
            monitor,
            recorded: Arc::default(),
            earlier: Arc::default(),
            latest: Arc::default(),
            archived_s: 0.0,
        }
    }

    /// `clock_s` is monotonic. `wait` limits the wait for each answer of another broker.
    pub(super) fn sample(
        &mut self,
        clock_s: f64,
        time_ms: i64,
        wait: Duration,
    ) -> Result<Arc<Snapshot>, ApiError> {
        let monitor = self.monitor;
        let topology = monitor.inspector.host.topology()?;
        let local = topology.node_id;
        let answers = monitor.ask_all(local, &topology.brokers, &Query::Report, wait);
        let is_recorded = clock_s - self.recorded.clock_s >= RECORDED_EVERY_S;
        if is_recorded {
            // It is about to be replaced, and has a copy of all offsets.
            self.earlier = Arc::default();
        }
        let before = if is_recorded { &self.recorded } else { &self.earlier };
        let mut now = Snapshot { time_ms, ..Snapshot::join(topology, answers, clock_s, before) };
        now.notices.extend(now.brokers.iter().filter_map(Broker::recording_notice));
        let rebalances = new_rebalances(&now, &self.latest);
        let stuck_after_s =
            STUCK_AFTER_S.min(monitor.interval.as_secs_f64() * STUCK_AFTER_INTERVALS);
        groups::join(&mut now, before, &self.latest, (stuck_after_s, monitor.offsets_max), &|it| {
            monitor.inspector.ask(local, it, wait)
        });
        let is_new = |group: &Group| group.first_seen_s >= clock_s;
        if now.groups.iter().any(is_new) {
            monitor.archives.lock().rebalances.forget(&|name| now.group(name).is_some_and(is_new));
        }
        monitor.archives.lock().rebalances.add(rebalances);
        if clock_s - self.archived_s >= ARCHIVED_EVERY_S {
            self.archived_s = clock_s;
            for query in [Query::Denials, Query::Throttles] {
                monitor.archive(monitor.ask_brokers_of(&now, &query));
            }
        }
        let now = Arc::new(now);
        self.latest = Arc::clone(&now);
        if is_recorded {
            monitor.history().record(self.recorded.clock_s, &now);
            self.earlier = std::mem::replace(&mut self.recorded, Arc::clone(&now));
        }
        Ok(now)
    }
}

/// Coordinators repeat their recent rebalances in each report.
fn new_rebalances(now: &Snapshot, before: &Snapshot) -> Events {
    let mut events = Vec::new();
    for broker in &now.brokers {
        for group in broker.report.iter().flat_map(|it| &it.groups) {
            let last = before.group(&group.name).and_then(|it| it.last_rebalance);
            let new = group.rebalances.rsplit(|it| Some((it.sequence, it.time_ms)) == last).next();
            for rebalance in new.unwrap_or_default() {
                events.push((
                    broker.metadata.id,
                    Event::Rebalance(group.name.clone(), rebalance.clone()),
                ));
            }
        }
    }
    events
}
