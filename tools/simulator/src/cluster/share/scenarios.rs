//! Failures that hit a share group while it works at full speed. Random failures leave it little time for that.

use std::rc::Rc;

use millrace_formats::types::TopicPartition;
use millrace_io::sim::FaultRule;
use millrace_metadata::controller::topic_name::SHARE_GROUP_STATE;

use super::super::Cluster;
use super::super::clients::{ALL_REPLICAS, Route};
use super::super::coverage::FailureKind;
use super::super::layout::SESSION_MS;
use super::super::machine::{Crash, REQUEST_TIMEOUT_MS};
use super::super::scenarios::{STEP_MS_MAX, stall};
use super::queues::Removal;
use super::{LOCK_MS, ShareClients};

/// How many batches idle members get.
const LONE_BATCHES: usize = 6;
/// A member may have to join the group again first. Milliseconds.
const DELIVERY_MS_MAX: u64 = 3 * LOCK_MS;

impl Cluster {
    /// Runs all scenarios, beginning with any of them.
    pub(super) fn run_share_scenarios(&self, group: &ShareClients) {
        let (rng, queues) = (&self.context.rng, Vec::from_iter(group.queues.keys().copied()));
        let mut scenarios: [&dyn Fn(); 5] = [
            &|| self.change_leaders(&queues),
            &|| self.cut_power_of_stalled_brokers(),
            &|| self.change_leaders(&self.partitions_of(SHARE_GROUP_STATE)),
            &|| self.isolate_leader(&queues),
            &|| {
                self.change_log_dirs(
                    &[&queues[..], &self.partitions_of(SHARE_GROUP_STATE)].concat(),
                )
            },
        ];
        let first = rng.below(scenarios.len() as u64) as usize;
        scenarios.rotate_left(first);
        // The first one may hit the group while it initializes its partitions.
        self.wait(if rng.chance_percent(40) { rng.log_uniform(30) } else { LOCK_MS });
        for scenario in scenarios {
            scenario();
            self.recover();
            self.wait(rng.between(LOCK_MS / 2, LOCK_MS * 2));
        }
    }

    /// Appends one batch at a time while all members wait. Only the commit of that batch can wake them.
    pub(super) fn feed_idle_members(&self, group: &Rc<ShareClients>) -> Option<()> {
        let queues = group.queues.values().filter(|queue| queue.removal == Removal::Never);
        for queue in queues.cycle().take(LONE_BATCHES) {
            // The timer for the locks of the last batch would wake them too.
            self.wait(LOCK_MS);
            let (clients, id, batch) = (Rc::clone(&self.clients), queue.id, group.random_batch());
            let append =
                async move { clients.append(&mut Route::default(), id, batch, ALL_REPLICAS).await };
            let Some(Ok(offset)) = self.finish(append)? else { continue };
            if !self
                .run_until(DELIVERY_MS_MAX, || queue.history.borrow().events.contains_key(&offset))
            {
                group.report(format!(
                    "the members that wait for {queue} do not get offset {offset}"
                ));
                return None;
            }
        }
        Some(())
    }

    fn change_leaders(&self, partitions: &[TopicPartition]) {
        for id in partitions {
            if let Some((_, follower)) = self.leader_and_follower(*id) {
                self.note(FailureKind::Election, || format!("{id:?} to broker {}", follower.id));
                self.prefer_leader(*id, follower.id);
            }
        }
    }

    /// No acknowledgement may be confirmed while no disk works.
    fn cut_power_of_stalled_brokers(&self) {
        for machine in self.brokers() {
            machine.sim.add_fault(FaultRule::Every(String::new(), stall(STEP_MS_MAX)));
        }
        self.wait(REQUEST_TIMEOUT_MS / 2);
        self.note(FailureKind::PowerCutDuringStall, || "all brokers".to_owned());
        self.brokers().iter().for_each(|machine| machine.crash(Crash::PowerCut));
    }

    /// A leader does not learn that it has a successor, and still reaches the members and the share coordinators.
    pub(in super::super) fn isolate_leader(&self, queues: &[TopicPartition]) {
        let chosen = self.context.rng.choose(queues).and_then(|id| self.history.partition(*id));
        let Some(leader) = chosen.map(|it| it.leader).filter(|id| *id >= 0) else { return };
        self.note(FailureKind::LinkFailure, || format!("broker {leader} and the controllers"));
        self.fail_links(leader, &self.layout.controllers);
        self.wait(SESSION_MS + LOCK_MS);
    }

    /// The partitions change their shards, but not their leader epochs.
    pub(in super::super) fn change_log_dirs(&self, partitions: &[TopicPartition]) {
        for machine in self.brokers() {
            self.note(FailureKind::LogDirMove, || format!("broker {}", machine.id));
            partitions.iter().for_each(|id| machine.move_partition(*id, &self.context.rng));
        }
    }
}
