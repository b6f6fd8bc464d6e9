//! Failures that hit tiered topics while uploads run at full speed. Random failures leave them little time for that.

use std::rc::Rc;

use millrace_formats::types::TopicPartition;
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;

use super::super::Cluster;
use super::super::coverage::FailureKind;
use super::super::failures::choose_replicas;
use super::super::layout::SESSION_MS;
use super::super::machine::Crash;
use super::TieredRun;
use super::situations::Situation;
use super::topics::Policy;

/// In this time, a segment is filled, uploaded and deleted from the disks. Milliseconds.
const UPLOAD_MS: u64 = 1_500;

impl Cluster {
    /// Runs all scenarios, beginning with any of them.
    pub(super) fn run_tiering_scenarios(&self, run: &Rc<TieredRun>) {
        let mut scenarios = [
            Self::cut_power_during_outage,
            Self::replace_disk_and_lead,
            Self::elect_lagging_replica,
            Self::delete_topic_during_upload,
            Self::move_replicas,
        ];
        let first = self.context.rng.below(scenarios.len() as u64) as usize;
        scenarios.rotate_left(first);
        self.wait(UPLOAD_MS);
        for scenario in scenarios {
            scenario(self, run);
            run.bucket.fault.set(None);
            self.recover();
            self.wait(self.context.rng.below(UPLOAD_MS));
        }
    }

    fn partition_with(&self, policy: Policy) -> Option<TopicPartition> {
        self.partitions_of(&policy.topic()).pop()
    }

    /// The requests of the failed uploads arrive after other leaders have repeated them.
    fn cut_power_during_outage(&self, run: &Rc<TieredRun>) -> Option<()> {
        let fault =
            *self.context.rng.choose(&[(Situation::Refused, 100), (Situation::Late, 40)])?;
        run.bucket.fault.set(Some(fault));
        self.wait(UPLOAD_MS);
        run.bucket.fault.set(None);
        self.wait(self.context.rng.below(UPLOAD_MS / 5));
        self.note(FailureKind::TotalPowerCut, || "all brokers".to_owned());
        self.brokers().iter().for_each(|machine| machine.crash(Crash::PowerCut));
        Some(())
    }

    /// A broker copies only the local records, and then has to know the producers of the others.
    fn replace_disk_and_lead(&self, run: &Rc<TieredRun>) -> Option<()> {
        let log = run
            .log(self.partition_with(Policy::Kept)?)
            .filter(|_| !self.layout.has_combined_nodes())?;
        let (leader, follower) = self.leader_and_follower(log.id)?;
        follower.crash(Crash::Kill);
        self.step_when(|| self.is_expendable(follower.id) && log.local_start(leader) > 0)?;
        self.note(FailureKind::EmptyDisk, || format!("broker {}", follower.id));
        follower.replace_disk();
        self.recover();
        if !self.has_lagging_replica() {
            run.count(Situation::Rebuilt);
        }
        for log in run.logs() {
            self.prefer_leader(log.id, follower.id);
        }
        self.wait(UPLOAD_MS / 3);
        Some(())
    }

    /// A replica that lacks uploaded records leads, and gives their offsets to others (KAFKA-15241).
    fn elect_lagging_replica(&self, _: &Rc<TieredRun>) -> Option<()> {
        let id =
            self.partition_with(Policy::Unclean).filter(|_| !self.layout.has_combined_nodes())?;
        let (_, lagging) = self.leader_and_follower(id)?;
        self.note(FailureKind::Kill, || format!("broker {}, and then all others", lagging.id));
        lagging.crash(Crash::Kill);
        self.wait(UPLOAD_MS + SESSION_MS);
        self.crash_all_but(lagging, Crash::Kill);
        self.start_node(lagging.id);
        self.step_when(|| self.history.partition(id).is_some_and(|it| it.leader == lagging.id))?;
        self.wait(self.context.rng.below(UPLOAD_MS));
        Some(())
    }

    /// The leader dies while its topic is deleted, and its requests arrive again afterwards.
    fn delete_topic_during_upload(&self, run: &Rc<TieredRun>) -> Option<()> {
        run.bucket.fault.set(Some((Situation::Repeated, 50)));
        self.wait(UPLOAD_MS);
        run.bucket.fault.set(None);
        let (leader, _) = self.leader_and_follower(self.partition_with(Policy::Replaced)?)?;
        let operator = Rc::clone(run);
        self.clients.env.spawn(async move { operator.replace_topic().await });
        self.wait(self.context.rng.log_uniform(UPLOAD_MS / 5));
        self.note(FailureKind::PowerCut, || format!("broker {leader}"));
        self.machine(leader)?.crash(Crash::PowerCut);
        Some(())
    }

    /// Replicas change their log directories and brokers, and a deposed leader continues to upload.
    fn move_replicas(&self, run: &Rc<TieredRun>) -> Option<()> {
        let mut partitions = self.partitions_of(REMOTE_LOG_METADATA);
        partitions.extend(run.logs().iter().filter(|log| run.exists(log)).map(|log| log.id));
        run.bucket.fault.set(Some((Situation::Slow, 20)));
        self.change_log_dirs(&partitions);
        for _ in 0..2 {
            self.wait(UPLOAD_MS / 3);
            self.note(FailureKind::Reassignment, || "all tiered partitions".to_owned());
            partitions
                .iter()
                .for_each(|id| self.move_partition(*id, Some(choose_replicas(self)), true));
        }
        self.isolate_leader(&partitions);
        Some(())
    }
}
