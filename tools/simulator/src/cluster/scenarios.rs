//! Failures that are only dangerous in a certain order, which chance would rarely produce. Each run begins with one of these scenarios.
//! The clients continue meanwhile, and notice what is lost.

use millrace_formats::types::{NodeId, TopicPartition};
use millrace_io::sim::{Fault, FaultRule, OpKind};
use millrace_metadata::controller::topic_name::CONSUMER_OFFSETS;
use millrace_metadata::features::ELR_VERSION;
use millrace_metadata::topics::DIRECTORY_UNASSIGNED;
use millrace_protocol::ApiKey;

use super::clients::{Target, append_late};
use super::coverage::FailureKind;
use super::layout::SESSION_MS;
use super::machine::{Crash, LAG_MS_MAX, Machine, REQUEST_TIMEOUT_MS};
use super::quorum::relay::MessageFailure;
use super::{Cluster, RECOVERY_MS_MAX};

/// The number of scenarios.
pub const SCENARIOS: u64 = Scenario::ALL.len() as u64;
/// How long the clients work before a scenario. Milliseconds.
const WARM_UP_MS: u64 = 300;
/// How long a step of a scenario may take: a session ends, and a registration is repeated. Milliseconds.
pub(super) const STEP_MS_MAX: u64 = 3 * SESSION_MS;
const BACKLOG_BATCHES: usize = 16;
/// How long a broker is isolated. Leaders check their followers twice in `replica.lag.time.max.ms`.
const ISOLATION_MS: u64 = LAG_MS_MAX * 5 / 2;
/// How long a coordinator takes to read a part of its log. Milliseconds.
const LOAD_MS: u64 = 200;

/// A scenario. Its value is the first seed that runs it.
#[derive(Debug, Clone, Copy)]
pub enum Scenario {
    Isolation,
    LossDuringProposal,
    UnmountedDisk,
    MoveDuringLoad,
    LostShrink,
    PowerCutDuringStall,
    EligibleLeader,
}

impl Scenario {
    const ALL: [Self; 7] = [
        Self::Isolation,
        Self::LossDuringProposal,
        Self::UnmountedDisk,
        Self::MoveDuringLoad,
        Self::LostShrink,
        Self::PowerCutDuringStall,
        Self::EligibleLeader,
    ];
}

pub(super) const fn stall(ms: u64) -> Fault {
    Fault::Stall(ms * 1_000_000)
}

impl Cluster {
    /// Disables eligible leader replicas, except in their own scenario and in every third run of the others.
    pub fn choose_eligible_leaders(&self, seed: u64) {
        if seed % SCENARIOS != Scenario::EligibleLeader as u64 && seed / SCENARIOS % 3 != 2 {
            self.set_feature(ELR_VERSION, 0);
        }
    }

    /// Runs the scenario of a seed. Successive seeds have different ones.
    pub fn run_scenario(&self, seed: u64, targets: &[Target]) {
        let scenario = Scenario::ALL[(seed % SCENARIOS) as usize];
        self.wait(WARM_UP_MS);
        let is_settled = || {
            let partitions = self.history.partitions();
            let mut directories = partitions.iter().flat_map(|(_, it)| &it.directories);
            directories.all(|id| *id != DIRECTORY_UNASSIGNED) && !self.has_lagging_replica()
        };
        if !self.run_until(RECOVERY_MS_MAX, is_settled) {
            return self.context.fail("the cluster does not become ready without failures");
        }
        // The scenarios need controllers that work while brokers fail.
        let target = self.context.rng.choose(targets).filter(|_| !self.layout.has_combined_nodes());
        let Some(target) = target else { return };
        self.append_everywhere(targets);
        self.wait(WARM_UP_MS / 3);
        match scenario {
            Scenario::Isolation => self.isolate_broker(targets),
            Scenario::LossDuringProposal => self.lose_records_during_proposal(target.id),
            Scenario::UnmountedDisk => self.unmount_last_replica(target.id),
            Scenario::MoveDuringLoad => self.move_loading_coordinator(),
            // The first topic has `min.insync.replicas=1`.
            Scenario::LostShrink => self.lose_shrink_proposal(targets[0].id),
            Scenario::PowerCutDuringStall => self.cut_power_of_slow_follower(*target),
            // The last topic has `min.insync.replicas=2`.
            Scenario::EligibleLeader => {
                let id = targets[targets.len() - 1].id;
                if self.elect_eligible_replica(id).is_none() {
                    return self.context.fail("no eligible leader replica was elected");
                }
                self.continue_with_majority(id)
            }
        };
    }

    /// Hands every broker a batch for every partition. Only the leaders may take them.
    fn append_everywhere(&self, targets: &[Target]) {
        for client in self.brokers().iter().filter_map(Machine::client) {
            targets.iter().for_each(|to| append_late(&self.context, client.clone(), *to));
        }
    }

    /// Hands the leader so many batches at once that followers with small fetches fetch ahead of their disks.
    pub(super) fn append_backlog(&self, to: Target) -> Option<()> {
        let client = self.machine(self.history.partition(to.id)?.leader)?.client()?;
        (0..BACKLOG_BATCHES).for_each(|_| append_late(&self.context, client.clone(), to));
        Some(())
    }

    /// The leader of a partition, and the machine of one of its followers.
    pub(super) fn leader_and_follower(&self, id: TopicPartition) -> Option<(NodeId, &Machine)> {
        let partition = self.history.partition(id)?;
        let mut followers = partition.replicas.clone();
        followers.retain(|replica| *replica != partition.leader);
        Some((partition.leader, self.machine(*self.context.rng.choose(&followers)?)?))
    }

    /// Asks the controllers to let one of its replicas lead a partition.
    pub(super) fn prefer_leader(&self, id: TopicPartition, leader: NodeId) -> Option<()> {
        let mut replicas = self.history.partition(id)?.replicas;
        replicas.sort_by_key(|other| *other != leader);
        self.move_partition(id, Some(replicas), true);
        Some(())
    }

    /// Waits for the next step of a scenario. Returns `None` if it does not come, which ends the scenario.
    pub(super) fn step_when(&self, is_done: impl Fn() -> bool) -> Option<()> {
        self.run_until(STEP_MS_MAX, is_done).then_some(())
    }

    fn is_active(&self, machine: &Machine) -> bool {
        self.history.is_active(machine.id)
    }

    /// The controllers notice a killed broker at once, and a power cut when the session ends.
    pub(super) fn crash_all_but(&self, survivor: &Machine, crash: Crash) {
        let others = self.brokers().iter().filter(|machine| machine.id != survivor.id);
        others.for_each(|machine| machine.crash(crash));
    }

    /// The session of `last` ends last, so it stays wherever it is in sync.
    fn cut_power_after_others_fail(&self, last: &Machine) -> Option<()> {
        self.crash_all_but(last, Crash::Kill);
        self.wait(SESSION_MS / 2);
        last.crash(Crash::PowerCut);
        self.step_when(|| !self.is_active(last))
    }

    fn fail_links_to_brokers(&self, isolated: NodeId) {
        self.fail_links(isolated, &self.layout.brokers);
    }

    /// Lets no change of in-sync replicas reach the controller.
    fn lose_proposals(&self) {
        let (kind, api) = (FailureKind::LostRequest, Some(ApiKey::AlterPartition));
        self.relay.failure.set(Some(MessageFailure { kind, api, percent: 100 }));
    }

    /// Separates a broker from the others, but not from clients and the controller. Leaders have to continue without their followers.
    fn isolate_broker(&self, targets: &[Target]) -> Option<()> {
        let isolated = *self.context.rng.choose(&self.layout.brokers)?;
        self.note(FailureKind::Isolation, || format!("broker {isolated}"));
        self.fail_links_to_brokers(isolated);
        // As in Kafka, a follower that has every record stays in sync, and some producers pause for longer than the isolation.
        self.append_everywhere(targets);
        self.wait(ISOLATION_MS);
        for target in targets {
            let partition = self.history.partition(target.id)?;
            let is_apart = |id: &&NodeId| (**id == isolated) != (partition.leader == isolated);
            if let Some(lagging) = partition.isr.iter().find(is_apart) {
                self.context.fail(format!(
                    "broker {lagging} is still in sync although it cannot reach the leader: {:?} is {partition:?}",
                    target.key
                ));
            }
        }
        self.wire.repair_all();
        Some(())
    }

    /// A follower catches up without flushing, but the proposal to add it to the in-sync replicas is lost. The follower loses power,
    /// returns, and fetches. Then the proposal arrives, and all other brokers fail. The follower must not be elected (KIP-903).
    ///
    /// An empty disk would not do: its new directory id changes the partition epoch, which ends the proposal.
    fn lose_records_during_proposal(&self, id: TopicPartition) -> Option<()> {
        let (_, follower) = self.leader_and_follower(id)?;
        follower.crash(Crash::Kill);
        self.step_when(|| !self.is_active(follower))?;
        self.lose_proposals();
        follower.is_durable.set(false);
        self.start_node(follower.id);
        self.step_when(|| self.coverage.borrow().of(FailureKind::LostRequest) > 0)?;
        // Its other partitions catch up, too.
        self.wait(WARM_UP_MS / 3);
        follower.crash(Crash::PowerCut);
        self.step_when(|| self.is_expendable(follower.id))?;
        self.note(FailureKind::LossDuringProposal, || format!("broker {}", follower.id));
        follower.is_durable.set(true);
        self.fail_links_to_brokers(follower.id);
        self.start_node(follower.id);
        self.step_when(|| self.is_active(follower))?;
        // It opens its partitions. Then it can fetch, but not store what it gets.
        self.wait(WARM_UP_MS);
        follower.sim.add_fault(FaultRule::Every(String::new(), stall(STEP_MS_MAX + SESSION_MS)));
        self.wire.repair_all();
        self.wait(REQUEST_TIMEOUT_MS * 2);
        self.relay.failure.set(None);
        let is_admitted =
            || self.history.partition(id).is_some_and(|it| it.isr.contains(&follower.id));
        self.run_until(REQUEST_TIMEOUT_MS * 2, is_admitted);
        self.cut_power_after_others_fail(follower)
    }

    /// A leader cannot reach its followers, and its proposal to continue without them is lost. Then it fails, and one of them is elected.
    fn lose_shrink_proposal(&self, id: TopicPartition) -> Option<()> {
        let (leader, _) = self.leader_and_follower(id)?;
        self.note(FailureKind::LostShrink, || format!("broker {leader}"));
        self.lose_proposals();
        self.fail_links_to_brokers(leader);
        self.wait(ISOLATION_MS);
        let leader = self.machine(leader)?;
        leader.crash(Crash::Kill);
        self.step_when(|| !self.is_active(leader))
    }

    /// The followers shut down one after the other, and the leader takes records that it cannot commit. Then it fails. The follower
    /// that left last is not in sync, but has all committed records, so it leads when it returns (KIP-966).
    fn elect_eligible_replica(&self, id: TopicPartition) -> Option<()> {
        let partition = || self.history.partition(id);
        let before = partition()?;
        let mut followers = before.replicas.clone();
        followers.retain(|replica| *replica != before.leader);
        for follower in &followers {
            let machine = self.machine(*follower)?;
            machine.request_shutdown();
            self.step_when(|| !machine.is_running() && !self.is_active(machine))?;
        }
        self.wait(WARM_UP_MS * 2);
        let leader = self.machine(before.leader)?;
        leader.crash(Crash::Kill);
        self.step_when(|| !self.is_active(leader))?;
        followers.iter().for_each(|follower| self.start_node(*follower));
        let eligible = *followers.last()?;
        self.step_when(|| partition().is_some_and(|now| now.leader == eligible))?;
        self.wait(WARM_UP_MS);
        Some(())
    }

    /// All brokers fail, and the last one stays away. The others have flushed their records, so one of them leads.
    fn continue_with_majority(&self, id: TopicPartition) -> Option<()> {
        self.repair();
        self.run_until(RECOVERY_MS_MAX, || !self.has_lagging_replica()).then_some(())?;
        let replicas = self.history.partition(id).filter(|it| it.replicas.len() >= 3)?.replicas;
        let machines = replicas.iter().filter_map(|id| self.machine(*id));
        let last = machines.min_by_key(|machine| machine.is_durable.get())?;
        // A heartbeat between the fencing of the other two would rightly make the first of them a stale replica.
        last.suspended_until.set(self.now().plus_ms(SESSION_MS / 6 + SESSION_MS / 2));
        self.wait(SESSION_MS / 6);
        self.cut_power_after_others_fail(last)?;
        let others = self.layout.brokers.iter().filter(|other| **other != last.id);
        others.for_each(|other| self.start_node(*other));
        if !self.run_until(RECOVERY_MS_MAX, || {
            self.history.partition(id).is_some_and(|it| it.leader >= 0)
        }) {
            self.context
                .fail(format!("a majority has no leader: {:?}", self.history.partition(id)));
        }
        self.wait(WARM_UP_MS);
        Some(())
    }

    /// The disk of a follower stalls, the other brokers fail, and the follower loses power as the last in-sync replica.
    fn cut_power_of_slow_follower(&self, target: Target) -> Option<()> {
        let (_, follower) = self.leader_and_follower(target.id)?;
        self.note(FailureKind::PowerCutDuringStall, || format!("broker {}", follower.id));
        follower.sim.add_fault(FaultRule::Every(String::new(), stall(STEP_MS_MAX)));
        self.append_backlog(target);
        self.wait(LAG_MS_MAX / 2);
        self.cut_power_after_others_fail(follower)
    }

    /// All other brokers fail, and the last one is restarted without its disk before the controller notices any of that. The others must
    /// keep their records until an operator mounts the disk.
    fn unmount_last_replica(&self, id: TopicPartition) -> Option<()> {
        let (_, last) = self.leader_and_follower(id)?;
        self.crash_all_but(last, Crash::PowerCut);
        self.wait(SESSION_MS / 2);
        self.note(FailureKind::UnmountedDisk, || format!("broker {}", last.id));
        last.crash(Crash::PowerCut);
        last.unmount_disk();
        self.start_node(last.id);
        // It may refuse to start.
        last.has_disk_fault.set(true);
        self.step_when(|| !self.is_active(last));
        self.step_when(|| self.is_active(last) || !last.is_running());
        let others = self.layout.brokers.iter().filter(|id| **id != last.id);
        others.for_each(|id| self.start_node(*id));
        self.wait(SESSION_MS);
        last.crash(Crash::Kill);
        self.step_when(|| !self.is_active(last));
        last.mount_disk();
        self.start_node(last.id);
        // Random failures would start before the controller knows where the replicas are.
        self.run_until(RECOVERY_MS_MAX, || !self.has_lagging_replica()).then_some(())
    }

    /// A partition of `__consumer_offsets` moves to a broker that reads it slowly, away, and back. The end of the first load must not
    /// count for the second one, because offsets were committed in between.
    fn move_loading_coordinator(&self) -> Option<()> {
        // Until then, the log is only in memory.
        self.wait(WARM_UP_MS * 2);
        let topic_id = self.history.image().topics.id_of(CONSUMER_OFFSETS)?;
        for partition in 0..super::admin::OFFSETS_PARTITIONS {
            let id = TopicPartition { topic_id, partition };
            let (leader, slow) = self.leader_and_follower(id)?;
            self.note(FailureKind::MoveDuringLoad, || format!("{id:?} on broker {}", slow.id));
            let path = format!("{CONSUMER_OFFSETS}-{partition}/");
            let read = FaultRule::Next(OpKind::Read, path, stall(LOAD_MS));
            (0..2).for_each(|_| slow.sim.add_fault(read.clone()));
            for (next, ms) in
                [(slow.id, LOAD_MS / 10), (leader, LOAD_MS / 2), (slow.id, LOAD_MS * 2)]
            {
                self.prefer_leader(id, next)?;
                self.wait(ms);
            }
        }
        Some(())
    }
}
