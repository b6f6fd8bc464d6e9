//! An operator who works on a single node between its incarnations, as the manual describes it, and with the tools that users run.
//!
//! * `repairs`: corrupt records, lost WAL volumes, and changes of the log directories.
//! * `copies`: backups and copies of volumes.

mod copies;
mod repairs;

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_io::sim::{Sim, TreeCopy};

use self::copies::SavedCopy;
use super::broker::LOG_DIRS;
use super::context::{DiskFault, SimContext};
use super::incarnation::{self, RunStats, Termination};
use super::shrink::Feature;

/// The operator of every fourth seed also changes `millrace.durability`.
const DURABILITY_SEED_INTERVAL: u64 = 4;

/// What an operator does during or after an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Finds a flipped bit after a clean shutdown, and gives up its batch.
    Repair,
    /// Loses a WAL volume after a crash, detaches it, and accepts the loss.
    LoseWal,
    /// Moves the directory of a partition to the other log directory.
    MovePartition,
    AddLogDir,
    ChangeDurability,
    /// Copies all volumes.
    CopyVolumes,
    /// Backs up a broker that has stopped or crashed.
    Backup,
    /// Backs up a broker while its clients work.
    LiveBackup,
    /// Restores the last copy or backup. One volume of it beside a newer one must be refused.
    Restore,
    /// Tries a snapshot of the data volume from the current run, which must be refused.
    OldSnapshot,
}

impl Action {
    pub const ALL: [Self; 10] = [
        Self::Repair,
        Self::LoseWal,
        Self::MovePartition,
        Self::AddLogDir,
        Self::ChangeDurability,
        Self::CopyVolumes,
        Self::Backup,
        Self::LiveBackup,
        Self::Restore,
        Self::OldSnapshot,
    ];
}

/// Runs the incarnations of a broker, and acts between them.
pub(super) struct Operator<'a> {
    sim: &'a Sim,
    context: &'a Rc<SimContext>,
    changes_durability: bool,
    saved: Option<SavedCopy>,
    /// Whether the next incarnation crashes for certain, because the last one was followed by an action.
    crashes_next: bool,
}

impl<'a> Operator<'a> {
    pub fn new(sim: &'a Sim, context: &'a Rc<SimContext>, seed: u64) -> Self {
        let changes_durability = seed.is_multiple_of(DURABILITY_SEED_INTERVAL);
        Self { sim, context, changes_durability, saved: None, crashes_next: false }
    }

    /// Runs one incarnation, and perhaps an action.
    pub fn run_incarnation(&mut self, stats: &mut RunStats) {
        let (sim, context, rng) = (self.sim, self.context, &self.context.rng);
        let mut end = Termination::random(rng);
        if !context.workload.has(Feature::Operator) {
            incarnation::run_incarnation(sim, context, end, stats, || {});
            return;
        }
        if self.changes_durability && rng.chance_percent(40) {
            self.act(Action::ChangeDurability, &mut stats.actions);
        }
        let action = match std::mem::take(&mut self.crashes_next) {
            true => None,
            false => self.choose_action(),
        };
        match action {
            None if end == Termination::CleanStop => end = Termination::Kill,
            Some(Action::Repair | Action::MovePartition) => end = Termination::CleanStop,
            _ => {}
        }
        let (live, later) = match action {
            Some(Action::LiveBackup | Action::OldSnapshot) => (action, None),
            _ => (None, action),
        };
        let mut actions = stats.actions;
        let has_served = incarnation::run_incarnation(sim, context, end, stats, || {
            if let Some(action) = live.filter(|_| context.disk_fault.get() == DiskFault::None) {
                self.act(action, &mut actions);
            }
        });
        stats.actions = actions;
        self.saved.iter_mut().for_each(|saved| saved.is_outdated |= has_served && live.is_none());
        if !has_served {
            return;
        }
        if let Some(action) = later {
            self.act(action, &mut stats.actions);
        }
        if matches!(action, Some(Action::Backup | Action::LiveBackup)) && rng.chance_percent(70) {
            self.act(Action::Restore, &mut stats.actions);
        }
    }

    fn choose_action(&self) -> Option<Action> {
        let has_two = self.context.log_dir_count.get() > 1;
        let is_possible = |action: &Action| match action {
            Action::ChangeDurability => false,
            Action::LoseWal | Action::OldSnapshot => self.context.has_wal_dirs,
            Action::MovePartition => has_two,
            Action::AddLogDir => !has_two && self.context.workload.has(Feature::LogDirs),
            Action::Restore => self.saved.is_some(),
            Action::Repair => true,
            Action::CopyVolumes | Action::Backup | Action::LiveBackup => {
                self.context.workload.has(Feature::Backups)
            }
        };
        let possible: Vec<_> = Action::ALL.into_iter().filter(is_possible).collect();
        self.context.rng.choose(&possible).copied()
    }

    fn act(&mut self, action: Action, counts: &mut [u64]) {
        let context = self.context;
        if context.failure().is_some() {
            return;
        }
        context.trace(|| format!("OPERATOR: {action:?}"));
        match self.try_to(action) {
            Ok(false) => context.trace(|| "OPERATOR: not possible now".to_owned()),
            Ok(true) => counts[action as usize] += 1,
            Err(error) => context.fail(format!("the operator fails: {action:?}: {error}")),
        }
    }

    /// Returns false if the state of the broker does not allow the action.
    fn try_to(&mut self, action: Action) -> io::Result<bool> {
        // A log directory that has failed during its first start is not a part of the broker yet.
        let is_complete = self.metas().len() == self.context.log_dir_count.get();
        let is_changed = match action {
            Action::ChangeDurability => {
                self.context.fsync.update(|fsync| !fsync);
                return Ok(true);
            }
            _ if !is_complete => false,
            Action::CopyVolumes => return Ok(self.copy_volumes()),
            Action::Backup => return self.back_up(false),
            Action::LiveBackup => return self.back_up(true),
            Action::OldSnapshot => return self.try_old_snapshot(),
            Action::Repair => self.repair_flipped_bit()?,
            Action::LoseWal => self.lose_wal()?,
            Action::MovePartition => self.move_partition()?,
            Action::Restore => self.restore()?,
            Action::AddLogDir => self.context.log_dir_count.replace(2) == 1,
        };
        self.crashes_next = is_changed;
        Ok(is_changed)
    }

    fn log_dirs(&self) -> impl Iterator<Item = &'static Path> + use<> {
        LOG_DIRS.into_iter().take(self.context.log_dir_count.get()).map(Path::new)
    }

    fn disk(&self) -> TreeCopy {
        self.sim.copy_tree(Path::new("/"))
    }

    fn is_clean(&self, log_dir: &Path) -> bool {
        self.sim.copy_tree(log_dir).contains_key(&log_dir.join(CLEAN_SHUTDOWN))
    }

    fn metas(&self) -> Vec<MetaProperties> {
        let disk = self.disk();
        let files =
            self.log_dirs().filter_map(|dir| disk.get(&dir.join(META_PROPERTIES))?.as_ref());
        files.filter_map(|file| MetaProperties::from_bytes(&file.written_bytes()).ok()).collect()
    }

    /// The WAL directories, if each log directory has one.
    fn wal_dirs(&self) -> Option<Vec<PathBuf>> {
        self.metas().into_iter().map(|meta| Some(meta.wal?.path)).collect()
    }

    /// Fails if a broker starts after a crash, with one directory replaced by that of a copy.
    fn expect_refusal(&self, what: &str, dir: &Path, copy: &TreeCopy) -> io::Result<()> {
        let Some(wal_dirs) = self.wal_dirs() else { return Ok(()) };
        let seed = self.context.rng.below(u64::MAX);
        let fork = self.sim.fork(seed);
        fork.power_cut();
        fork.replace_tree(dir, copy)?;
        match incarnation::is_start_refused(&fork, &self.context.fork(seed, true), wal_dirs) {
            true => Ok(()),
            false => Err(io::Error::other(format!("the broker starts with {what}"))),
        }
    }
}
