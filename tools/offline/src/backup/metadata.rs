//! Copies the metadata log, and compares the copied partitions with it.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use millrace_engine::boot::METADATA_DIR;
use millrace_engine::log::file_names::{METADATA_TOPIC, directory_name};
use millrace_engine::shard::controller_host::METADATA_PARTITION;
use millrace_engine::wal::replay::RedoByPartition;
use millrace_formats::types::{LogId, Offset, TopicPartition};
use millrace_metadata::controller::topic_name::TRANSACTION_STATE;
use millrace_metadata::image::MetadataImage;
use millrace_metadata::snapshot::SnapshotId;

use super::manifest::FileName;
use super::source::{list, open_if_present};
use super::{ATTEMPTS_MAX, Backup, changes_too_fast};
use crate::directory::PartitionFiles;
use crate::quantity::quantity;

impl Backup<'_> {
    pub(super) fn copy_metadata(&mut self) -> io::Result<()> {
        let dir = FileName { log_dir: 0, path: METADATA_DIR.to_owned() };
        if self.source.has_controller {
            return self.snapshot_metadata(&dir);
        }
        let (snapshot_end, log) = self.copy_snapshots_and_log(&dir)?;
        // A broker of a cluster has only snapshots, which may be older than its partitions.
        if log.end < snapshot_end.max(1) {
            return Ok(());
        }
        let files = PartitionFiles::read(&self.output.path(&dir), METADATA_TOPIC.to_owned(), 0)?;
        match crate::metadata::load_log(&files, &RedoByPartition::new()) {
            Ok(loaded) => {
                self.remove_deleted_partitions(&loaded.image)?;
                self.report_missing_partitions(&loaded.image);
            }
            Err(error) => {
                self.problems.insert(format!("{METADATA_DIR} cannot be loaded: {error}"));
            }
        }
        Ok(())
    }

    /// Returns the end offset of the newest snapshot, and the offsets of the log.
    fn copy_snapshots_and_log(&mut self, dir: &FileName) -> io::Result<(Offset, Range<Offset>)> {
        for _ in 0..ATTEMPTS_MAX {
            // The snapshots come first, because the broker cannot use one that is ahead of its log.
            let mut snapshot_end = 0;
            for name in list(&self.source.path(dir))? {
                let Some(id) = SnapshotId::from_file_name(&name) else { continue };
                let name = dir.join(&name);
                if let Some(file) = open_if_present(&self.source.path(&name))? {
                    self.output.copy(&name, &file)?;
                    snapshot_end = id.end_offset.max(snapshot_end);
                }
            }
            let redo = self.read_redo(&BTreeSet::from([METADATA_PARTITION]))?;
            // Newer snapshots may have made the broker delete the segments that follow the copied ones.
            match self.copy_log(dir, None, &redo)? {
                Some(log) if log.start <= snapshot_end => return Ok((snapshot_end, log)),
                _ => self.remove(dir)?,
            }
        }
        Err(changes_too_fast(METADATA_DIR))
    }

    /// Removes the partitions that were deleted after they had been copied. The restored broker would quarantine them.
    fn remove_deleted_partitions(&mut self, image: &MetadataImage) -> io::Result<()> {
        let is_unknown = |(dir, id): &(&FileName, &TopicPartition)| {
            !dir.is_metadata_dir() && image.topics.partition(**id).is_none()
        };
        let unknown = self.copied.iter().filter(is_unknown);
        for (dir, id) in unknown.map(|(dir, id)| (dir.clone(), *id)).collect::<Vec<_>>() {
            // The log may be one that a broker has left when it joined a cluster, so it alone proves nothing.
            if !self.source.ids_of(&dir.path)?.contains(&id) {
                self.remove(&dir)?;
            }
        }
        Ok(())
    }

    /// A partition that was not copied is fine only if it was created after the backup began.
    fn report_missing_partitions(&mut self, image: &MetadataImage) {
        let source = self.source;
        let copied: BTreeSet<_> = self.copied.values().collect();
        let (mut elsewhere, mut lost) = (Vec::new(), Vec::new());
        for topic in image.topics.iter() {
            for partition in
                topic.partitions.iter().filter(|it| it.replicas.contains(&source.node_id))
            {
                let id = TopicPartition { topic_id: topic.id, partition: partition.index };
                let name = || directory_name(&topic.name, partition.index);
                if copied.contains(&id) {
                    continue;
                }
                if source.ids.index_for_partition(partition).is_none() {
                    elsewhere.push(name());
                } else if source.recovery_points.range(LogId::generations_of(id)).next().is_some() {
                    lost.push(name());
                } else {
                    continue;
                }
                self.lacks_decisions |= &*topic.name == TRANSACTION_STATE;
            }
        }
        for (names, reason) in [
            (elsewhere, "a directory of log.dirs was not named"),
            (lost, "the broker has lost the files"),
        ] {
            if let Some(first) = names.first() {
                let count = quantity(names.len(), "partition");
                self.problems
                    .insert(format!("the backup lacks {count}, such as {first}: {reason}"));
            }
        }
    }
}
