//! The work that time triggers: fencing silent brokers, unclean elections, and returning partitions to their preferred leaders.

use millrace_formats::types::Nanos;

use super::ClusterSettings;
use super::partition_change::Election;
use super::topic_rules::UNCLEAN_ELECTION;
use crate::MetadataImage;
use crate::controller::Controller;
use crate::controller::write_batch::WriteBatch;
use crate::delta::MetadataDelta;
use crate::topics::PartitionImage;

/// The number of partitions that one tick returns to their preferred leaders. The next tick continues.
const PREFERRED_ELECTIONS_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy)]
struct Timer {
    interval_ms: u64,
    due: Nanos,
}

impl Timer {
    const fn new(interval_ms: u64, now: Nanos) -> Self {
        Self { interval_ms, due: now.plus_ms(interval_ms) }
    }

    /// Whether the timer is due, in which case it starts again.
    fn fires(&mut self, now: Nanos) -> bool {
        let is_due = now >= self.due;
        if is_due {
            *self = Self::new(self.interval_ms, now);
        }
        is_due
    }

    const fn fire_next(&mut self) {
        self.due = Nanos(0);
    }
}

impl Default for Timer {
    fn default() -> Self {
        Self::new(u64::MAX, Nanos(0))
    }
}

/// When the periodic elections are due.
#[derive(Debug, Default)]
pub struct Schedule {
    unclean: Timer,
    preferred: Timer,
}

impl Schedule {
    pub(super) fn new(settings: &ClusterSettings, now: Nanos) -> Self {
        let preferred = settings.leader_imbalance_check_ms.map(|ms| Timer::new(ms, now));
        Self {
            unclean: Timer::new(settings.unclean_election_check_ms, now),
            preferred: preferred.unwrap_or_default(),
        }
    }

    /// Lets a change of `unclean.leader.election.enable` take effect with the next tick.
    pub fn on_change(&mut self, before: &MetadataImage, delta: &MetadataDelta) {
        let has_changed = delta.configs.iter().any(|(resource, after)| {
            before.configs.get(resource).and_then(|values| values.get(UNCLEAN_ELECTION))
                != after.as_ref().and_then(|values| values.get(UNCLEAN_ELECTION))
        });
        if has_changed {
            self.unclean.fire_next();
        }
    }
}

impl Controller {
    pub(in crate::controller) fn tick(&mut self, batch: &mut WriteBatch) {
        let now = self.cluster.now;
        self.cluster.sessions.tick(now);
        self.end_sessions(batch);
        let has_news = self.cluster.take_news_of_logs(batch.image());
        if self.cluster.schedule.unclean.fires(now) || has_news {
            self.elect_missing_leaders(batch);
        }
        if self.cluster.schedule.preferred.fires(now)
            && self.elect_preferred_leaders(batch) == PREFERRED_ELECTIONS_MAX
        {
            self.cluster.schedule.preferred.fire_next();
        }
    }

    fn elect_preferred_leaders(&self, batch: &mut WriteBatch) -> usize {
        let can_return = |partition: &PartitionImage| {
            let preferred = partition.replicas.first();
            preferred.is_some_and(|id| *id != partition.leader && partition.isr.contains(id))
        };
        let partitions =
            self.change_partitions(batch, PREFERRED_ELECTIONS_MAX, can_return, |mut target| {
                target.election = Election::Preferred;
                target.into_record()
            });
        if partitions > 0 {
            tracing::info!(partitions, "returning partitions to their preferred leaders");
        }
        partitions
    }
}
