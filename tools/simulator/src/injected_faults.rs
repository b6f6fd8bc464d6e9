//! Injects known bugs into the broker, one at a time. The simulation must find each of them.

use std::io::{self, Write};
use std::num::NonZero;

use clap::ValueEnum;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use millrace_base::fault_injection::{InjectedFault, active_fault, set_active_fault};

use super::cluster::mirrors::{EVENTS, Event};
use super::cluster::quorum::scenarios::{QUORUM_SCENARIOS, QuorumScenario};
use super::cluster::recoveries::{RECOVERIES, Recovery};
use super::cluster::scenarios::{SCENARIOS, Scenario};
use super::command::print_failure;
use super::parallel::run_parallel;
use super::shrink::{Feature, Workload};
use super::{Outcome, RunConfig, clock, cluster, io_faults, run};

/// A kind of simulation that can detect an injected fault.
#[derive(Debug, Clone, Copy)]
enum Detector {
    Crashes,
    /// Power cuts at every change of the disk.
    PowerCuts,
    IoFaults,
    /// Crashes after few client steps, on a disk that does not fail.
    QuickRestarts,
    /// Crashes between which an operator acts. The function returns the run with a number from 1 on.
    Operator(fn(u64) -> RunConfig),
    /// Clusters of several brokers, with the seeds of this scenario.
    Clusters(Scenario),
    /// The same, with the seeds of this scenario of the controllers.
    Controllers(QuorumScenario),
    /// Clusters with a share group.
    ShareGroups,
    /// Clusters with tiered topics.
    Tiering,
    /// Clusters with an operator, with the seeds that begin with this recovery.
    Recoveries(Recovery),
    /// Pairs of clusters with a mirror, with the seeds of this event.
    Mirrors(Event),
}

/// Maximum number of runs per detector. There is no time limit, so that the result is the same on a busy machine.
const RUNS_MAX: u64 = 120;
/// Incarnations of the broker in a run, without and with power cuts at changes of the disk.
const INCARNATIONS: u64 = 20;
const POWER_CUT_INCARNATIONS: u64 = 2;
const POWER_CUTS: u64 = 1_000;
/// Maximum number of client steps per incarnation in runs with power cuts.
const POWER_CUT_STEPS: u64 = 200;
/// The same in runs with quick restarts.
const QUICK_RESTART_STEPS: u64 = 400;
/// The same in runs with an operator.
const OPERATOR_STEPS: u64 = 2_000;
const REPAIR_STEPS: u64 = 3_000;
/// One in this many disk operations fails.
const IO_FAULT_INTERVAL: usize = 7;

/// Parses the name of a fault on the command line.
pub fn injected_fault_parser() -> impl TypedValueParser<Value = InjectedFault> {
    let find = |name: String| InjectedFault::ALL.iter().copied().find(|plant| plant.name() == name);
    let names = PossibleValuesParser::new(InjectedFault::ALL.iter().map(|plant| plant.name()));
    names.try_map(move |name| find(name).ok_or("unknown fault"))
}

/// Returns the detectors that are expected to find a fault.
fn detectors(injected: InjectedFault) -> &'static [Detector] {
    use InjectedFault as Fault;
    match injected {
        Fault::AckBeforeFlush
        | Fault::AckBeforeSegmentFlush
        | Fault::NoDirectoryFlush
        | Fault::SkipCrc => &[Detector::PowerCuts, Detector::Crashes],
        Fault::IgnoreFailedFlush => &[Detector::IoFaults, Detector::Crashes],
        Fault::ReuseOffset
        | Fault::IgnoreProducerSnapshots
        | Fault::ReplayStaleWalEntries
        | Fault::LoseCommittedOffset
        | Fault::DropLastPartialBlock
        | Fault::IgnoreLeaderEpoch
        | Fault::LoseConsumerWakeUp
        | Fault::ReorderWhileOpening
        | Fault::UnorderedSharedWal
        | Fault::ReleaseSharedWalEarly
        | Fault::OvertakeForwardedCalls
        | Fault::KeepEndMark
        | Fault::SwapBeforeFlush => &[Detector::Crashes, Detector::PowerCuts],
        Fault::ReleaseLockEarly => &[Detector::QuickRestarts],
        Fault::KeepWalAfterShutdown => &[Detector::Operator(with_repairs)],
        Fault::BackupWithoutCut => &[Detector::Operator(with_transactions)],
        Fault::KeepGeneration => &[Detector::Operator(with_unflushed_records)],
        Fault::RecoverBySetting => &[Detector::Operator(with_unflushed_power_cuts)],
        Fault::AcceptOldLogDir | Fault::MetadataInWal => &[Detector::Operator(with_wal_volumes)],
        Fault::KeepLaggingInSync
        | Fault::MissLogStart
        | Fault::LoseFollowerWakeUp
        | Fault::AppendAsFollower
        | Fault::MoveWithoutProducers
        | Fault::LoseMarker
        | Fault::WriteMarkerTwice
        | Fault::AdvanceLastStableEarly
        | Fault::SkipProducerFencing => &[Detector::Clusters(Scenario::Isolation)],
        Fault::MoveBeforeFlush
        | Fault::RetryWithNewBrokerEpoch
        | Fault::JoinInSyncEarly
        | Fault::AdmitIneligibleReplica => &[Detector::Clusters(Scenario::LossDuringProposal)],
        Fault::ReplaceBeforeRegistration => &[Detector::Clusters(Scenario::UnmountedDisk)],
        Fault::ReplayCancelledLoad => &[Detector::Clusters(Scenario::MoveDuringLoad)],
        Fault::KeepDivergingRecords
        | Fault::AdvanceHighWatermarkEarly
        | Fault::AssumeInSyncChange => &[Detector::Clusters(Scenario::LostShrink)],
        Fault::ReplicateBeforeFlush | Fault::CountUnflushedOffsets => {
            &[Detector::Clusters(Scenario::PowerCutDuringStall)]
        }
        Fault::ElectIncompleteReplica => &[Detector::Clusters(Scenario::LostShrink)],
        Fault::ForgetVote => &[Detector::Controllers(QuorumScenario::SecondVote)],
        Fault::ReplicateMetadataBeforeFlush
        | Fault::ReplyBeforeCommit
        | Fault::ServeBeforeApplying
        | Fault::SkipMetadataRecord => &[Detector::Controllers(QuorumScenario::SlowVoters)],
        Fault::VoteWithEmptyDisk => &[Detector::Controllers(QuorumScenario::EmptyVoter)],
        Fault::AnswerAcknowledgementEarly
        | Fault::AcquireHeldRecords
        | Fault::LoseShareWakeUp
        | Fault::SkipUnstoredRecords => &[Detector::ShareGroups],
        Fault::DeleteBeforeUpload
        | Fault::ForgetRemoteStart
        | Fault::RebuildWithoutProducers
        | Fault::TrustUnfinishedUpload
        | Fault::IgnoreRemoteEpochs
        | Fault::DeleteObjectsOnce
        | Fault::KeepDeletedTopic
        | Fault::SkipRemoteCrc
        | Fault::MissLaterAborts => &[Detector::Tiering],
        Fault::DeleteUnlistedReplica | Fault::DropCommittedRecords => {
            &[Detector::Recoveries(Recovery::LostQuorum)]
        }
        Fault::UploadMissingRecords => &[Detector::Recoveries(Recovery::LostSegment)],
        Fault::TrustAnyPrefix => &[Detector::Recoveries(Recovery::MistypedPrefix)],
        Fault::DeleteOtherHistory => &[Detector::Recoveries(Recovery::LostCluster)],
        Fault::ObeyRecoveredCopy | Fault::ShareBucketWithCopy => {
            &[Detector::Recoveries(Recovery::Drill)]
        }
        Fault::KeepSourceProducerIds | Fault::WriteToMirror => &[Detector::Mirrors(Event::Switch)],
        Fault::KeepMirroredTransactions => &[Detector::Mirrors(Event::Failover)],
        Fault::TrustMirrorSource => &[Detector::Mirrors(Event::SourceLoss)],
        Fault::TrustLastLeader => &[Detector::Recoveries(Recovery::OldBrokerDisk)],
        Fault::BelieveAnyCaller => &[Detector::Recoveries(Recovery::ReusedAddress)],
        Fault::JoinSecondCluster => &[Detector::Recoveries(Recovery::EmptyControllers)],
        Fault::ForgetRemoteProducers => &[Detector::Recoveries(Recovery::LostSnapshots)],
        Fault::FillWithoutAborts | Fault::ForgetLostEnd => {
            &[Detector::Recoveries(Recovery::LostPartition)]
        }
    }
}

fn operator_run(seed: u64, steps: u64, without: &[Feature]) -> RunConfig {
    let all = Workload::new(steps).without(Feature::DiskFaults);
    let workload = without.iter().fold(all, |workload, feature| workload.without(*feature));
    RunConfig { workload, ..RunConfig::new(seed, INCARNATIONS, 0) }
}

/// The operator only repairs, and one shard fills several WAL files with the records of few partitions.
fn with_repairs(number: u64) -> RunConfig {
    let needed = [Feature::Appends, Feature::Operator];
    let mut without = Feature::value_variants().to_vec();
    without.retain(|feature| !needed.contains(feature));
    operator_run(4 * number - 2, REPAIR_STEPS, &without)
}

/// These seeds lose no records, so their transactional producer never stops.
fn with_transactions(number: u64) -> RunConfig {
    operator_run(20 * number - 14, OPERATOR_STEPS, &[])
}

/// These seeds change the durability, and have two log directories.
fn with_unflushed_records(number: u64) -> RunConfig {
    operator_run(12 * number, OPERATOR_STEPS, &[Feature::Backups, Feature::Transactions])
}

/// The fork recovers with `fsync`. Few power cuts leave a hole, so the search begins with one that does.
fn with_unflushed_power_cuts(number: u64) -> RunConfig {
    let config = operator_run(
        1_364 + 12 * number,
        OPERATOR_STEPS,
        &[Feature::Backups, Feature::Transactions],
    );
    RunConfig { incarnations: 3, power_cuts_max: 1, ..config }
}

fn with_wal_volumes(number: u64) -> RunConfig {
    operator_run(10 * number - 8, OPERATOR_STEPS, &[Feature::Backups, Feature::Transactions])
}

/// A failure that does not occur without the injected fault.
struct Detection {
    detected_by: &'static str,
    outcome: Outcome,
    /// Arguments that reproduce the failure.
    replay_arguments: String,
    replayed_outcome: Outcome,
}

/// A run that failed with an injected fault.
enum FailedRun {
    Detection(Box<Detection>),
    /// It fails without the fault too. Says how, and how to reproduce it.
    Unrelated(String),
}

/// Returns the argument that injects a fault.
pub fn injected_fault_argument(injected: InjectedFault) -> String {
    format!(" --inject {}", injected.name())
}

struct SearchResult {
    fault: InjectedFault,
    detection: Option<Box<Detection>>,
    unrelated_failures: Vec<String>,
    seconds: f64,
}

/// Injects these faults in turn, several in parallel, and prints which detector found it and how to
/// reproduce that. Returns the number of faults that were not found, or not found again in the
/// replay, and of runs that failed without a fault.
///
/// # Errors
/// If nothing can be written to `out`.
pub fn detect_all(
    faults: &[InjectedFault],
    threads: NonZero<usize>,
    out: &mut dyn Write,
) -> io::Result<u64> {
    let (mut missed, mut table) = (0, String::new());
    run_parallel(threads, faults.iter().copied(), search, |result| {
        let SearchResult { fault, detection, unrelated_failures, seconds } = result;
        writeln!(out, "{}:", fault.name())?;
        for failure in &unrelated_failures {
            writeln!(out, "FAILED without the fault: {failure}")?;
        }
        missed += unrelated_failures.len() as u64;
        let by = match &detection {
            Some(detection) => {
                print_failure(
                    &detection.outcome,
                    &format!("{}{}", detection.replay_arguments, injected_fault_argument(fault)),
                    out,
                )?;
                let (once, again) = (&detection.outcome, &detection.replayed_outcome);
                let is_same = once.trace_hash == again.trace_hash && once.failure == again.failure;
                if is_same { detection.detected_by } else { "NOTHING in the replay" }
            }
            None => "NOTHING",
        };
        missed += u64::from(by.starts_with("NOTHING"));
        table += &format!("| {} | {by} | {seconds:.1} |\n", fault.name());
        Ok::<_, io::Error>(true)
    })?;
    write!(out, "\n| fault | detected by | seconds |\n|---|---|---|\n{table}")?;
    Ok(missed)
}

fn search(fault: InjectedFault) -> SearchResult {
    set_active_fault(Some(fault));
    let began = clock::now();
    let (mut detection, mut unrelated_failures) = (None, Vec::new());
    for detector in detectors(fault) {
        detection = (1..=RUNS_MAX).find_map(|seed| match run_detector(*detector, seed)? {
            FailedRun::Detection(detection) => Some(detection),
            FailedRun::Unrelated(failure) => {
                unrelated_failures.push(failure);
                None
            }
        });
        if detection.is_some() {
            break;
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    SearchResult { fault, detection, unrelated_failures, seconds }
}

/// Runs one detector with one seed. Returns none if nothing fails.
fn run_detector(detector: Detector, seed: u64) -> Option<FailedRun> {
    match detector {
        Detector::Crashes => detect_with_run("crashes", RunConfig::new(seed, INCARNATIONS, 0)),
        Detector::Operator(config) => detect_with_run("an operator", config(seed)),
        Detector::PowerCuts => {
            let workload = Workload::new(POWER_CUT_STEPS);
            let config = RunConfig::new(seed, POWER_CUT_INCARNATIONS, POWER_CUTS);
            detect_with_run("power cuts", RunConfig { workload, ..config })
        }
        Detector::QuickRestarts => {
            let workload = Workload::new(QUICK_RESTART_STEPS).without(Feature::DiskFaults);
            let config = RunConfig { workload, ..RunConfig::new(seed, INCARNATIONS, 0) };
            detect_with_run("crashes", config)
        }
        Detector::Clusters(scenario) => {
            detect_with_cluster(&cluster::RUNS, scenario as u64 + (seed - 1) * SCENARIOS)
        }
        Detector::Controllers(scenario) => {
            detect_with_cluster(&cluster::RUNS, scenario as u64 + (seed - 1) * QUORUM_SCENARIOS)
        }
        Detector::ShareGroups => detect_with_cluster(&cluster::share::RUNS, seed),
        Detector::Tiering => detect_with_cluster(&cluster::tiering::RUNS, seed),
        Detector::Recoveries(first) => {
            detect_with_cluster(&cluster::recoveries::RUNS, first as u64 + (seed - 1) * RECOVERIES)
        }
        Detector::Mirrors(event) => {
            detect_with_cluster(&cluster::mirrors::RUNS, event as u64 + (seed - 1) * EVENTS)
        }
        Detector::IoFaults => {
            let points = io_faults::io_fault_points(seed).into_iter().step_by(IO_FAULT_INTERVAL);
            points.into_iter().find_map(|point| {
                let run = || io_faults::run_with_io_fault(point, false);
                detect("I/O faults", run, |_| (io_faults::replay_arguments(point), run()))
            })
        }
    }
}

fn detect_with_cluster<K>(runs: &cluster::Runs<K>, seed: u64) -> Option<FailedRun> {
    let run = || (runs.run)(seed, false).0;
    detect("clusters", run, |_| ((runs.replay_arguments)(seed), run()))
}

fn detect_with_run(detected_by: &'static str, config: RunConfig) -> Option<FailedRun> {
    let replay =
        |outcome: &Outcome| (config.replay_arguments(outcome), run(config.replay_config(outcome)));
    detect(detected_by, || run(config), replay)
}

/// Executes a run. If it fails, it is repeated without the injected fault, and replayed with it. `replay` returns the arguments that
/// reproduce an outcome, and the outcome of the replay.
fn detect(
    detected_by: &'static str,
    run: impl Fn() -> Outcome,
    replay: impl FnOnce(&Outcome) -> (String, Outcome),
) -> Option<FailedRun> {
    let outcome = run();
    outcome.failure.as_ref()?;
    let fault = active_fault();
    set_active_fault(None);
    let without_fault = run();
    set_active_fault(fault);
    let (replay_arguments, replayed_outcome) = replay(&outcome);
    Some(match without_fault.failure {
        Some(failure) => FailedRun::Unrelated(format!("{failure} ({replay_arguments})")),
        None => FailedRun::Detection(Box::new(Detection {
            detected_by,
            outcome,
            replay_arguments,
            replayed_outcome,
        })),
    })
}
