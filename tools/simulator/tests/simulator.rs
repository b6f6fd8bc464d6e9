//! Simulations with fixed seeds for the test suite.

use std::collections::BTreeSet;

use millrace_simulator::operator::Action;
use millrace_simulator::shrink::{Feature, Workload};
use millrace_simulator::{RunConfig, cluster, io_faults, run};

const INCARNATIONS: u64 = 6;

fn run_config(seed: u64, incarnations: u64) -> RunConfig {
    RunConfig::new(seed, incarnations, 0)
}

/// Runs a seed twice. Both runs must pass and be identical.
fn check_run_is_deterministic(config: RunConfig) {
    let outcome = run(config);
    let replay = config.replay_arguments(&outcome);
    if let Some(failure) = outcome.failure {
        panic!("seed {}: {failure}\nreplay: {replay}", config.seed);
    }
    let again = run(config);
    assert_eq!(outcome.trace_hash, again.trace_hash, "two runs differ: {replay}");
}

#[test]
fn acknowledged_records_survive_crashes() {
    let workload = Workload::default().without(Feature::Operator);
    for seed in 1..=6 {
        check_run_is_deterministic(RunConfig { workload, ..run_config(seed, INCARNATIONS) });
    }
}

/// These seeds have WAL volumes and change the durability. Short runs continue until each action has happened.
#[test]
fn acknowledged_records_survive_each_action_of_an_operator() {
    let mut missing = BTreeSet::from(Action::ALL);
    for seed in (0..20).flat_map(|round| [12, 4].map(|first| first + 20 * round)) {
        let workload = Workload::new(300).without(Feature::DiskFaults);
        let config = RunConfig { workload, ..run_config(seed, 2 * INCARNATIONS) };
        let outcome = run(config);
        assert_eq!(outcome.failure, None, "replay: {}", config.replay_arguments(&outcome));
        for action in outcome.actions() {
            missing.remove(&action);
        }
        if missing.is_empty() {
            return check_run_is_deterministic(config);
        }
    }
    panic!("the operator never completes {missing:?}");
}

#[test]
fn acknowledged_records_survive_power_cuts_at_any_disk_change() {
    let config = RunConfig::new(7, INCARNATIONS, 60);
    let outcome = run(config);
    assert_eq!((&outcome.failure, outcome.power_cuts), (&None, 60));
    let again = run(config);
    assert_eq!((outcome.trace_hash, outcome.replay_fork), (again.trace_hash, again.replay_fork));
    assert_eq!(outcome.disk_states, again.disk_states);
}

/// Many forks have the same disk state before the first reply. They count as one power cut.
#[test]
fn repeated_disk_states_are_not_counted_as_power_cuts() {
    let workload = Workload::default().without(Feature::Operator);
    // Some seeds crash the broker before it has changed the disk.
    let mut outcomes =
        (4..12).map(|seed| run(RunConfig { workload, ..RunConfig::new(seed, 1, 40) }));
    let outcome = outcomes.find(|outcome| outcome.power_cuts < outcome.replay_fork);
    let outcome = outcome.expect("fewer power cuts than forks");
    assert!(outcome.disk_states.len() as u64 <= outcome.power_cuts);
    // Most disk states must be distinct, or the test covers too little.
    assert!(outcome.disk_states.len() as u64 * 2 > outcome.power_cuts);
}

#[test]
fn acknowledged_records_survive_failed_and_short_writes() {
    let points = io_faults::io_fault_points(2);
    let every = points.len() / 12;
    assert!(every > 0);
    for point in points.into_iter().step_by(every) {
        assert_eq!(
            io_faults::run_with_io_fault(point, false).failure,
            None,
            "{}",
            io_faults::replay_arguments(point)
        );
    }
}

/// With a single topic, a stop may have to write a thousand segments. That takes long but is not a
/// failure.
#[test]
fn workload_without_administration_passes() {
    for seed in [2, 5] {
        let workload =
            Workload::default().without(Feature::Administration).without(Feature::Operator);
        check_run_is_deterministic(RunConfig { workload, ..run_config(seed, 3) });
    }
}

#[test]
fn replicas_are_identical_after_failures_of_a_cluster() {
    for seed in [1, cluster::layout::FIRST_COMBINED_SEED] {
        let [outcome, again] = [0, 1].map(|_| cluster::run(seed, false));
        assert_eq!(outcome.failure, None, "replay: {}", cluster::replay_arguments(seed));
        assert_eq!(outcome.trace_hash, again.trace_hash, "two runs of seed {seed} differ");
    }
}

#[test]
fn eligible_leader_replica_is_elected_with_all_acknowledged_records() {
    let seed = cluster::scenarios::Scenario::EligibleLeader as u64;
    assert_eq!(cluster::run(seed, false).failure, None, "{}", cluster::replay_arguments(seed));
}

/// `millrace-simulator --share-groups` also requires the rare situations. With this seed, empty replicas copy a compacted log.
#[test]
fn share_group_finishes_each_record_once() {
    use cluster::share::situations::Situation::{Accepted, DeadLetter, Renewed, TakenOver};
    let (outcome, situations) = cluster::share::run(3, false);
    assert_eq!(outcome.failure, None, "replay: {}", cluster::share::replay_arguments(3));
    for situation in [Accepted, Renewed, DeadLetter, TakenOver] {
        assert!(situations.of(situation) > 0, "no {situation:?} in {situations}");
    }
}

/// `millrace-simulator --tiered` also requires the rare situations.
#[test]
fn tiered_topics_keep_their_records_and_leave_no_objects() {
    use cluster::tiering::situations::Situation::{
        Diverged, FailedUpload, Rebuilt, RemoteRead, TopicDeleted,
    };
    // Any change of the broker's timing changes what a seed does.
    let mut missing = vec![Diverged, FailedUpload, Rebuilt, RemoteRead, TopicDeleted];
    for seed in 7..13 {
        let (outcome, situations) = cluster::tiering::run(seed, false);
        assert_eq!(outcome.failure, None, "replay: {}", cluster::tiering::replay_arguments(seed));
        missing.retain(|situation| situations.of(*situation) == 0);
        if missing.is_empty() {
            return;
        }
    }
    panic!("no run has {missing:?}");
}

#[test]
fn mirrors_keep_records_through_switches_failovers_and_losses_of_the_source() {
    for seed in 0..cluster::mirrors::EVENTS {
        let (outcome, _) = cluster::mirrors::run(seed, false);
        assert_eq!(outcome.failure, None, "replay: {}", cluster::mirrors::replay_arguments(seed));
    }
}

#[test]
fn last_copies_survive_the_recoveries_of_an_operator() {
    use cluster::recoveries::{self, Recovery};
    // The last seed starts old backups before the restore.
    let (first_seeds, last) = (
        [Recovery::LostQuorum, Recovery::OldBrokerDisk, Recovery::Drill],
        (Recovery::LostCluster, 21),
    );
    for (first, seed) in first_seeds.map(|first| (first, first as u64)).into_iter().chain([last]) {
        let (outcome, passed) = recoveries::run(seed, false);
        assert_eq!(outcome.failure, None, "replay: {}", recoveries::replay_arguments(seed));
        assert!(passed.of(first) > 0, "{passed}");
    }
}

/// `millrace-simulator --inject-all` tries all faults.
#[test]
#[cfg(any(debug_assertions, feature = "injected_faults"))]
fn injected_faults_are_found() {
    use millrace_base::fault_injection::{InjectedFault, set_active_fault};
    for fault in [
        InjectedFault::AckBeforeFlush,
        InjectedFault::LoseCommittedOffset,
        InjectedFault::LoseConsumerWakeUp,
    ] {
        set_active_fault(Some(fault));
        let is_found = (1..=20).any(|seed| run(run_config(seed, INCARNATIONS)).failure.is_some());
        set_active_fault(None);
        assert!(is_found, "{fault:?}");
    }
}

#[test]
fn different_seeds_give_different_runs() {
    assert_ne!(run(run_config(99, 3)).trace_hash, run(run_config(101, 3)).trace_hash);
}
