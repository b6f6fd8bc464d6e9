//! The broker of one side of the table. Successive rows share it if they would start it in the same way.
//!
//! millrace starts quickly, but deletes large files slowly, to protect its other clients. So it gets one topic for a whole row, and is
//! then replaced.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;

use super::row::SidePlan;
use super::steady_state::{self, Departures, Retention, Unsteadiness};
use crate::cli::load::LoadArgs;
use crate::cli::target::{RunningTarget, StartArgs, TargetSpec};
use crate::client::setup::{self, REQUEST_TIMEOUT};
use crate::clock::{Clock, sleep};
use crate::command_error::CommandError;
use crate::report::scenario_table;
use crate::restart::{self, RestartRow};
use crate::result::RunResult;
use crate::result::rates::batch_bytes_per_s;
use crate::sys::{self, CpuSet};
use crate::target::broker::BrokerProcess;
use crate::target::loop_volume::{FileSystem, LoopVolume};
use crate::target::start_error::{StartError, io_error};
use crate::terminal;
use crate::wire::cluster_offsets::ClusterOffsets;
use crate::wire::{self, TOPIC_PREFIX};
use crate::workload::ReadFrom;

/// A JVM that has served other rows has compiled most of its code, and gets this part of `--initial-warmup`.
const REUSED_WARMUP_DIVISOR: u32 = 8;
/// millrace only has to allocate its memory, its cache of appends and its write-ahead log.
const MILLRACE_WARMUP_MAX: Duration = Duration::from_secs(4);
/// The run that creates a topic cannot be left out.
const WARMUP_MIN: Duration = Duration::from_millis(100);
/// A longer warm-up is split, so that its topic needs no more space than that of a measured run.
const WARMUP_RUN_MAX: Duration = Duration::from_secs(4);
/// A millrace that has stored more than this in the topic of a row is replaced before the next run. Kafka would lose its warm-up.
const ROW_TOPIC_BYTES_MAX: f64 = 8e9;
/// Creating and deleting a topic with this many replicas takes longer than a run.
const EXPENSIVE_REPLICAS_MIN: i32 = 100;
/// Removing the files of this many partitions can take minutes, so it waits until the table is complete.
const LEFTOVER_PARTITIONS_MIN: i32 = 1000;
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a broker gets after a run to remove the files of expired segments.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(300);
/// An image on the disk of the data would count against the limit of that disk.
const WAL_IMAGE_DIRECTORY: &str = "/dev/shm/millrace-bench";
const WAL_VOLUME_BYTES: u64 = 640 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Side {
    name: String,
    /// How many brokers this side has started. One that fails to start leaves its directory behind.
    started: usize,
    running: Option<RunningTarget>,
    /// Identifies the target and the flags that `running` was started with.
    configuration: String,
    /// The topic of all runs of the current row, if it is too expensive to create one for each.
    row_topic: Option<String>,
    row_topic_bytes: f64,
    has_many_files: bool,
    /// Directories of brokers that had many files.
    leftovers: Vec<PathBuf>,
    /// The cores of this program. A run pins it, and a broker would inherit that.
    cores: CpuSet,
    /// Of the current row, if it is in the headline table.
    pub departures: Departures,
    /// Of the runs of that row that do not count.
    earlier_speeds: Vec<f64>,
}

impl Side {
    pub fn new(name: &str) -> Result<Self, StartError> {
        let cores = sys::thread_affinity().map_err(io_error("cannot read the CPU affinity"))?;
        let configuration = String::new();
        Ok(Self {
            name: name.to_owned(),
            started: 0,
            running: None,
            configuration,
            row_topic: None,
            row_topic_bytes: 0.0,
            has_many_files: false,
            leftovers: Vec::new(),
            cores,
            departures: Departures::default(),
            earlier_speeds: Vec::new(),
        })
    }

    /// Starts a broker unless the running one fits, and warms it up.
    pub fn begin_row(&mut self, plan: &SidePlan) -> Result<(), CommandError> {
        let is_reused = self.ensure_broker(plan)?;
        let (mut load, initial) = (plan.args.load.clone(), plan.args.initial_warmup);
        let needed = Duration::from_secs(plan.section.kafka_warmup_s.into());
        let time = match plan.target {
            TargetSpec::Kafka(_) if is_reused => needed.max(initial / REUSED_WARMUP_DIVISOR),
            TargetSpec::Kafka(_) => needed.max(initial),
            _ => initial.min(MILLRACE_WARMUP_MAX),
        };
        let runs = time.as_millis().div_ceil(WARMUP_RUN_MAX.as_millis()).max(1) as u32;
        load.set_warmup_only((time / runs).max(WARMUP_MIN));
        (load.prefill, load.await_writes) = (plan.args.load.prefill, false);
        if plan.section.footprint_only {
            // Only the topic is needed, and forming many groups takes longer than a run.
            load.groups = load.groups.min(1);
        }
        (self.row_topic_bytes, self.departures, self.earlier_speeds) = Default::default();
        let deletes_slowly =
            matches!(plan.target, TargetSpec::Millrace(_)) && !plan.section.small_disk;
        self.has_many_files = load.partitions >= Some(LEFTOVER_PARTITIONS_MIN);
        let replicas = load.partitions.unwrap_or(1).saturating_mul(load.replication_factor.into());
        let is_expensive =
            load.prefill != repeated_prefill(&load) || replicas >= EXPENSIVE_REPLICAS_MIN;
        if deletes_slowly || is_expensive || load.topic.is_some() || plan.retention.is_some() {
            self.row_topic = Some(load.topic_spec().name);
        }
        for _ in 0..runs {
            self.run_load(plan, load.clone())?;
            load.prefill = repeated_prefill(&load);
        }
        // Such a broker would be replaced before it has settled.
        let fills_disk = deletes_slowly
            && plan.retention.is_none()
            && (load.producers > 0 || load.prefill.is_some());
        if plan.args.headline && !fills_disk { self.settle(plan, load) } else { Ok(()) }
    }

    /// Repeats the warm-up until the broker has stopped improving, and retention has begun if there is any.
    fn settle(&mut self, plan: &SidePlan, mut load: LoadArgs) -> Result<(), CommandError> {
        load.duration = (plan.args.load.measured_duration() / 2).max(WARMUP_MIN);
        let mut speeds = Vec::new();
        for _ in 0..steady_state::WARMUP_RUNS_MAX {
            self.departures = Departures::default();
            let result = match plan.retention {
                Some(retention) => self.run_with_retention(plan, load.clone(), retention)?,
                None => self.run_load(plan, load.clone())?,
            };
            terminal::print_line(&scenario_table::format_run(&result));
            speeds.extend(steady_state::speed(&result));
            if steady_state::has_settled(&speeds) && self.departures.runs_without_retention == 0 {
                break;
            }
        }
        let unsteadiness = (!steady_state::has_settled(&speeds)).then_some(Unsteadiness::Improving);
        self.departures = Departures { unsteadiness, ..Departures::default() };
        self.earlier_speeds = speeds;
        Ok(())
    }

    /// Notes whether these measured runs understate the broker. For later ones, they count as a warm-up.
    pub fn judge(&mut self, runs: &[RunResult]) -> Option<Unsteadiness> {
        let speeds = Vec::from_iter(runs.iter().filter_map(steady_state::speed));
        self.departures.unsteadiness = Unsteadiness::of(&self.earlier_speeds, &speeds);
        self.earlier_speeds.extend(speeds);
        self.departures.unsteadiness
    }

    /// Returns whether the broker has served an earlier row.
    fn ensure_broker(&mut self, plan: &SidePlan) -> Result<bool, StartError> {
        let start = plan.args.start.clone().for_target(&plan.target);
        // The disk limit can change while a JVM stays warm. millrace chooses its commit strategy for the disk that it sees.
        let (start, late_limit) = match plan.target {
            TargetSpec::Kafka(_) => start.without_disk_limit(),
            _ => (start, None),
        };
        let configuration = format!("{:?} {start:?} {}", plan.target, plan.has_wal_volume());
        let is_reused = self.running.is_some() && self.configuration == configuration;
        if !is_reused {
            self.discard();
            self.start(plan, start)?;
            self.configuration = configuration;
        }
        if matches!(plan.target, TargetSpec::Kafka(_)) {
            let broker = self.broker()?;
            broker.lift_disk_limit();
            late_limit.map_or(Ok(()), |limit| broker.limit_disk(limit))?;
        }
        Ok(is_reused)
    }

    fn start(&mut self, plan: &SidePlan, mut start: StartArgs) -> Result<(), StartError> {
        self.started += 1;
        let name = format!("{}{}", self.name, self.started);
        let mut wal_volume = None;
        if plan.has_wal_volume() {
            let (kind, parent) = (FileSystem::Ext4NoJournal, Path::new(WAL_IMAGE_DIRECTORY));
            let volume = LoopVolume::create(kind, WAL_VOLUME_BYTES, parent, &name)?;
            start.wal_volume = Some(volume.path().to_owned());
            wal_volume = Some(volume);
        }
        self.running = Some(start.open(&plan.target, &name)?);
        self.broker()?.volumes.extend(wal_volume);
        Ok(())
    }

    pub fn run(&mut self, plan: &SidePlan) -> Result<RunResult, CommandError> {
        let load =
            LoadArgs { prefill: repeated_prefill(&plan.args.load), ..plan.args.load.clone() };
        if let Some(retention) = plan.retention {
            return self.run_with_retention(plan, load, retention);
        }
        let is_full = self.row_topic.is_some() && self.row_topic_bytes > ROW_TOPIC_BYTES_MAX;
        if is_full && matches!(plan.target, TargetSpec::Millrace(_)) {
            self.discard();
            self.begin_row(plan)?;
        }
        self.run_load(plan, load)
    }

    /// Records whether retention has deleted records and removed their files. A backlog of files must not grow from run to run.
    fn run_with_retention(
        &mut self,
        plan: &SidePlan,
        load: LoadArgs,
        Retention { disk_bytes_max }: Retention,
    ) -> Result<RunResult, CommandError> {
        let topic = self.row_topic.clone().unwrap_or_default();
        self.resume(plan)?;
        let before = self.start_offsets()?;
        let result = self.measure(plan, load)?;
        let deleted = self.start_offsets()?.growth_since(&before, |name| name == topic);
        let produced = result.produce.as_ref().map_or(0, |produce| produce.traffic.records);
        self.departures.runs_without_retention +=
            usize::from(!steady_state::retention_keeps_up(deleted, produced));
        let broker = self.broker()?;
        let disk_bytes = broker.topic_disk_bytes(&topic);
        terminal::print_line(&format!(
            "  {produced} records produced, {deleted} deleted, {} MB on disk",
            disk_bytes / 1_000_000
        ));
        if !wait_until(REMOVAL_TIMEOUT, || broker.topic_disk_bytes(&topic) <= disk_bytes_max) {
            return Err(CommandError::Incomplete(
                "the files of expired segments were not removed".into(),
            ));
        }
        if disk_bytes > disk_bytes_max {
            let most = &mut self.departures.excessive_disk_bytes;
            *most = Some(disk_bytes).max(*most);
        }
        self.pause(plan)?;
        Ok(result)
    }

    fn start_offsets(&mut self) -> Result<ClusterOffsets, CommandError> {
        let address = &self.broker()?.address;
        setup::retry(|| ClusterOffsets::starts(address)).map_err(|error| {
            CommandError::Incomplete(format!("cannot read the log start offsets: {error}"))
        })
    }

    fn run_load(&mut self, plan: &SidePlan, load: LoadArgs) -> Result<RunResult, CommandError> {
        let copied_s = load.total_duration().as_secs_f64() * f64::from(load.replication_factor);
        self.row_topic_bytes += repeated_prefill(&load).unwrap_or(0) as f64;
        self.resume(plan)?;
        let result = self.measure(plan, load)?;
        let produced = result.produce.as_ref().map(|produce| &produce.traffic);
        self.row_topic_bytes += produced.map_or(0.0, batch_bytes_per_s) * copied_s;
        self.pause(plan)?;
        Ok(result)
    }

    /// Leaves nothing for the disk to do during the next run, and suspends the broker.
    fn pause(&mut self, plan: &SidePlan) -> Result<(), StartError> {
        self.await_idle_disk();
        if !plan.args.no_pause {
            self.broker()?.suspend().map_err(io_error("cannot suspend a broker"))?;
        }
        Ok(())
    }

    fn resume(&mut self, plan: &SidePlan) -> Result<(), StartError> {
        plan.args.start.security.apply_to_started()?;
        self.broker()?.resume().map_err(io_error("cannot resume a broker"))
    }

    fn measure(&mut self, plan: &SidePlan, load: LoadArgs) -> Result<RunResult, CommandError> {
        let load = LoadArgs { topic: self.row_topic.clone(), ..load };
        let running = self.running.as_ref().ok_or_else(not_running)?;
        let measured = running.session(&load, plan.args.client_core).measure(|_| ());
        sys::set_thread_affinity(&self.cores)
            .map_err(io_error("cannot restore the CPU affinity"))?;
        let result = measured?.result;
        if let Some(reason) = &result.incomplete_reason {
            return Err(CommandError::Incomplete(format!("a run ended early: {reason}")));
        }
        if result.acknowledged_nothing() {
            return Err(CommandError::Incomplete("no record was acknowledged".into()));
        }
        Ok(result)
    }

    /// Replaces the broker by one that has only these partitions.
    pub fn measure_restarts(
        &mut self,
        plan: &SidePlan,
        partitions: i32,
    ) -> Result<RestartRow, CommandError> {
        self.discard();
        self.start(plan, plan.args.start.for_restarts())?;
        self.has_many_files = partitions >= LEFTOVER_PARTITIONS_MIN;
        let measured = restart::measure(self.running.as_mut().ok_or_else(not_running)?, partitions);
        self.discard();
        measured
    }

    /// Deletes the topic of the row. A broker that cannot delete it quickly is not used again.
    pub fn finish_row(&mut self, plan: &SidePlan) {
        let Some(topic) = self.row_topic.take() else { return };
        if matches!(plan.target, TargetSpec::Millrace(_)) || self.has_many_files {
            return self.discard();
        }
        let Ok(broker) = self.broker() else { return };
        let is_deleted = broker.resume().is_ok()
            && BlockingClient::connect(&broker.address, &wire::settings(REQUEST_TIMEOUT))
                .and_then(|mut client| client.delete_topic(&topic))
                .is_ok();
        if is_deleted {
            self.await_idle_disk();
        }
        if !is_deleted || self.broker().is_ok_and(|broker| broker.suspend().is_err()) {
            self.discard();
        }
    }

    /// Waits until the files of deleted topics are gone, because their dirty pages then need not be written.
    fn await_idle_disk(&mut self) {
        if self.row_topic.is_none()
            && let Ok(broker) = self.broker()
        {
            wait_until(DELETION_TIMEOUT, || !broker.has_partitions(TOPIC_PREFIX));
        }
        sys::sync_disks();
    }

    /// Ends the broker and removes its data.
    pub fn discard(&mut self) {
        self.row_topic = None;
        if let Some(mut broker) = self.running.take().and_then(|running| running.broker) {
            if std::mem::take(&mut self.has_many_files) {
                self.leftovers.push(broker.keep_directory());
            }
            broker.kill();
            sys::sync_disks();
        }
    }

    fn broker(&mut self) -> Result<&mut BrokerProcess, StartError> {
        self.running.as_mut().and_then(|running| running.broker.as_mut()).ok_or_else(not_running)
    }
}

impl Drop for Side {
    fn drop(&mut self) {
        self.discard();
        for directory in &self.leftovers {
            terminal::print_line(&format!("removing {}", directory.display()));
            fs::remove_dir_all(directory).ok();
        }
    }
}

/// Returns false after the timeout or an interrupt.
fn wait_until(timeout: Duration, is_done: impl Fn() -> bool) -> bool {
    let clock = Clock::start();
    while !is_done() {
        if Duration::from_nanos(clock.now_ns()) >= timeout || sys::is_interrupted() {
            return false;
        }
        sleep(POLL_INTERVAL);
    }
    true
}

/// Only the first run of a row prefills its topic, unless the consumers need records that have never been read.
fn repeated_prefill(load: &LoadArgs) -> Option<u64> {
    load.prefill.filter(|_| load.read_from == ReadFrom::Prefill)
}

fn not_running() -> StartError {
    StartError::Usage("the broker has not been started".into())
}
