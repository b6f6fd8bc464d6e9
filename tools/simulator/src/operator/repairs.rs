//! Corrupt records, lost WAL volumes, and partitions that are moved by hand.

use std::io;
use std::path::{Path, PathBuf};

use millrace_io::sim::{FileCopy, TreeCopy};
use millrace_offline::repair::repair_with_seed;
use millrace_offline::wal_dir::detach;

use super::Operator;
use crate::batch::{NO_BATCH, RECORDS_AT, parse_batches};
use crate::copied_files::bytes_of;
use crate::mirror::Mirror;
use crate::model::PartitionKey;

impl Operator<'_> {
    /// After a clean shutdown, a random partition that is not being moved, with its log directory and the name of its own directory.
    fn closed_partition(&self) -> Option<(PartitionKey, &'static Path, String)> {
        let key = self.context.random_partition().filter(|key| !self.context.may_move(*key))?;
        let name =
            format!("{}-{}", self.context.model.borrow().topic(key.topic).name, key.partition);
        let disk = self.disk();
        let log_dir = self.log_dirs().find(|dir| disk.contains_key(&dir.join(&name)))?;
        self.log_dirs().all(|dir| self.is_clean(dir)).then_some((key, log_dir, name))
    }

    pub(super) fn repair_flipped_bit(&self) -> io::Result<bool> {
        let Some((key, log_dir, name)) = self.closed_partition() else { return Ok(false) };
        let (rng, dir) = (&self.context.rng, log_dir.join(name));
        let mut files = self.sim.copy_tree(&dir);
        let is_segment = |path: &Path| path.extension().is_some_and(|it| it == "log");
        let segments = files.iter_mut().filter(|(path, _)| is_segment(path));
        let mut segments =
            segments.filter_map(|(_, file)| file.as_mut().filter(|it| it.size() > 0));
        // The write-ahead log has described the last ones.
        let age = usize::try_from(rng.below(5).saturating_sub(2)).unwrap_or_default();
        let Some(segment) = segments.nth_back(age) else { return Ok(false) };
        let intact = bytes_of(segment);
        let (batches, _) = parse_batches(&intact).map_err(io::Error::other)?;
        // An idempotent producer would not find its sequence number any more.
        let plain = batches.iter().filter(|it| it.id != NO_BATCH && !it.has_producer());
        let Some(lost) = rng.choose(&plain.collect::<Vec<_>>()).copied() else { return Ok(false) };
        let earlier = batches.iter().take_while(|it| it.base_offset < lost.base_offset);
        let start: usize = earlier.map(|it| it.bytes.len()).sum();
        let within = rng.between(RECORDS_AT as u64, lost.bytes.len() as u64);
        let mut corrupt = intact.clone();
        corrupt[start + usize::try_from(within).unwrap_or_default()] ^= 1;
        *segment = FileCopy::new(&corrupt);
        self.context.trace(|| format!("OPERATOR: batch {} of {key:?} is corrupt", lost.id));
        self.sim.replace_tree(&dir, &files)?;
        self.context.model.borrow_mut().lose_batch(key, lost);
        match self.repair(&Mirror::of(self.sim)?, log_dir)? {
            1 => Ok(true),
            ranges => Err(io::Error::other(format!("repair finds {ranges} corrupt ranges"))),
        }
    }

    pub(super) fn lose_wal(&self) -> io::Result<bool> {
        let Some(wal_dirs) = self.wal_dirs() else { return Ok(false) };
        let pairs: Vec<(&Path, PathBuf)> = self.log_dirs().zip(wal_dirs).collect();
        let Some((log_dir, wal_dir)) = self.context.rng.choose(&pairs) else { return Ok(false) };
        self.expect_refusal("a lost WAL volume", wal_dir, &TreeCopy::new())?;
        self.sim.replace_tree(wal_dir, &TreeCopy::new())?;
        let mirror = Mirror::of(self.sim)?;
        let is_clean = self.is_clean(log_dir);
        if !is_clean {
            self.context.model.borrow_mut().lose_wal();
        }
        if !detach(&mirror.path(log_dir), !is_clean, &mut io::sink())? {
            return Err(io::Error::other("detach-wal refuses"));
        }
        self.repair(&mirror, log_dir).map(|_| true)
    }

    /// Runs `repair --accept-loss`, and applies its changes to the simulated disk. Returns the number of corrupt ranges.
    fn repair(&self, mirror: &Mirror, log_dir: &Path) -> io::Result<usize> {
        let (seed, mut out) = (self.context.rng.below(u64::MAX), Vec::new());
        let summary = repair_with_seed(&mirror.path(log_dir), true, seed, &mut out)?;
        self.context.trace(|| String::from_utf8_lossy(&out).into_owned());
        if summary.repaired_ranges < summary.corrupt_ranges {
            return Err(io::Error::other("repair leaves corrupt ranges"));
        }
        self.sim.replace_tree(log_dir, &mirror.read(log_dir)?)?;
        Ok(summary.corrupt_ranges)
    }

    pub(super) fn move_partition(&self) -> io::Result<bool> {
        let Some((key, from, name)) = self.closed_partition() else { return Ok(false) };
        let Some(to) = self.log_dirs().find(|dir| *dir != from) else { return Ok(false) };
        let files = self.sim.copy_tree(&from.join(&name)).into_iter();
        let moved =
            files.filter_map(|(path, file)| Some((to.join(path.strip_prefix(from).ok()?), file)));
        self.sim.replace_tree(&to.join(&name), &moved.collect())?;
        self.sim.replace_tree(&from.join(&name), &TreeCopy::new())?;
        let partition = self.context.topic_partition(key);
        self.context.model.borrow_mut().moved_by_hand.extend(partition);
        Ok(true)
    }
}
