//! Backups and copies of volumes, and what happens when they are restored.

use std::io::{self, Write};
use std::path::Path;

use millrace_engine::log::file_names::METADATA_TOPIC;
use millrace_engine::shard::event::CheckpointFile;
use millrace_engine::storage::write::checkpoint_files::offsets_file_name;
use millrace_io::sim::{FileCopy, TreeCopy};
use millrace_offline::backup::{self, Options, Summary};

use super::Operator;
use crate::broker::LOG_DIRS;
use crate::incarnation::run_steps;
use crate::mirror::Mirror;
use crate::model::Model;
use crate::wal_dirs::WAL_DIRS;

/// How long the broker may work during a backup, and between two of its files. Simulation steps.
const STEPS_PER_BACKUP_MAX: u64 = 5_000;
const STEPS_PER_FILE_MAX: u64 = 1_000;
/// How often to look whether the recovery points have been written, and after how many steps.
const SNAPSHOT_LOOKS: usize = 6;
const STEPS_PER_LOOK: u64 = 1_500;
/// After this time they are due. The machine is suspended meanwhile, because clients would take many steps for it.
const CHECKPOINT_MS: u64 = 60_000;

/// The volumes of a broker at an earlier time, or what a restore makes of a backup.
pub(super) struct SavedCopy {
    files: TreeCopy,
    has_wal_dirs: bool,
    log_dir_count: usize,
    /// What a broker has to find in it.
    model: Model,
    /// Whether the broker has been started since.
    pub is_outdated: bool,
}

/// The output of a backup that names each file. The broker works between the files.
struct Progress<'a> {
    operator: &'a Operator<'a>,
    mirror: &'a mut Mirror,
    /// None are left once the metadata are reached, so that they are those of the model.
    steps_left: u64,
    result: io::Result<()>,
}

impl Write for Progress<'_> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let Operator { sim, context, .. } = self.operator;
        if self.result.is_err() || String::from_utf8_lossy(text).contains(METADATA_TOPIC) {
            self.steps_left = 0;
        }
        if self.steps_left > 0 && text.ends_with(b"\n") && context.rng.chance_percent(30) {
            let steps = context.rng.log_uniform(STEPS_PER_FILE_MAX);
            self.steps_left = self.steps_left.saturating_sub(steps);
            run_steps(sim, context, steps);
            self.result = self.mirror.update(sim);
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Operator<'_> {
    fn save(&mut self, files: TreeCopy, has_wal_dirs: bool, model: Model) {
        let log_dir_count = self.context.log_dir_count.get();
        self.saved =
            Some(SavedCopy { files, has_wal_dirs, log_dir_count, model, is_outdated: false });
    }

    fn expect_no_problems(&self, summary: &Summary) -> io::Result<()> {
        let model = self.context.model.borrow();
        // A power failure leaves holes in logs that are not flushed. The restored broker ends them there.
        let is_explained = |text: &String| {
            (model.has_lost_unflushed() && text.ends_with("missing"))
                || (model.transactions.is_abandoned && text.contains("transactions may be"))
        };
        let problem = summary.problems.iter().find(|text| !is_explained(text));
        problem.map_or(Ok(()), |text| Err(io::Error::other(text.clone())))
    }

    pub(super) fn copy_volumes(&mut self) -> bool {
        let model = self.context.model.borrow().clone();
        self.save(self.disk(), true, model);
        true
    }

    /// Runs `backup` and `restore`, and keeps the result.
    pub(super) fn back_up(&mut self, is_live: bool) -> io::Result<bool> {
        let (mut source, target) = (Mirror::of(self.sim)?, Mirror::new()?);
        let [from, to] = [&source, &target]
            .map(|it| self.log_dirs().map(|dir| it.path(dir)).collect::<Vec<_>>());
        let (before, path) = (self.context.model.borrow().clone(), target.path("backup"));
        let steps_left = if is_live { STEPS_PER_BACKUP_MAX } else { 0 };
        let mut progress =
            Progress { operator: self, mirror: &mut source, steps_left, result: Ok(()) };
        let options = Options { is_verbose: true, ..Options::default() };
        let summary = backup::backup(&from, &path, options, &mut progress);
        progress.result?;
        self.expect_no_problems(&summary?)?;
        self.expect_no_problems(&backup::restore(
            &path,
            &to,
            Options::default(),
            &mut io::sink(),
        )?)?;
        let mut model = self.context.model.borrow().clone();
        if is_live {
            model.lose_since(&before);
            // The backup may have a move that began and ended meanwhile.
            let moving = model.live_partitions().into_iter().filter(|_| from.len() > 1);
            model.moving_partitions.extend(moving.map(|key| (key, 1)));
        }
        let mut files = TreeCopy::new();
        for dir in self.log_dirs() {
            files.extend(target.read(dir)?);
        }
        self.save(files, false, model);
        Ok(true)
    }

    pub(super) fn restore(&self) -> io::Result<bool> {
        let Some(saved) = &self.saved else { return Ok(false) };
        if let Some(wal_dirs) = self.wal_dirs()
            && (saved.is_outdated || !saved.has_wal_dirs)
        {
            self.expect_refusal("an old data volume", Path::new(LOG_DIRS[0]), &saved.files)?;
            self.expect_refusal("an old WAL volume", &wal_dirs[0], &saved.files)?;
        }
        for dir in LOG_DIRS.into_iter().chain(WAL_DIRS.into_iter().flatten()) {
            self.sim.replace_tree(Path::new(dir), &saved.files)?;
        }
        self.context.log_dir_count.set(saved.log_dir_count);
        self.context.model.borrow_mut().return_to(&saved.model);
        Ok(true)
    }

    /// Takes a snapshot of the data volume, and lets the broker work until it has certainly completed newer recovery points.
    pub(super) fn try_old_snapshot(&self) -> io::Result<bool> {
        if self.wal_dirs().is_none() {
            return Ok(false);
        }
        let dir = Path::new(LOG_DIRS[0]);
        let points = dir.join(offsets_file_name(CheckpointFile::RecoveryPoints, 0));
        let version = |tree: &TreeCopy| tree.get(&points)?.as_ref().map(FileCopy::fingerprint);
        let snapshot = self.sim.copy_tree(dir);
        let mut versions = vec![version(&snapshot)];
        for _ in 0..SNAPSHOT_LOOKS {
            self.sim.suspend_until(self.sim.now().plus_ms(CHECKPOINT_MS));
            run_steps(self.sim, self.context, STEPS_PER_LOOK);
            versions.push(version(&self.sim.copy_tree(dir)));
            versions.dedup();
            if versions.len() > 2 {
                let what = "a snapshot of the data volume from the last run";
                return self.expect_refusal(what, dir, &snapshot).map(|()| true);
            }
        }
        Ok(false)
    }
}
