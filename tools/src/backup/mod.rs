//! Consistent backups of a broker, running or not, and their restore. See `docs/operate/backup.md`.
//!
//! The broker does not take part. The order of the reads makes the copy consistent:
//!
//! 1. The checkpoint files come first, so that none of their offsets is beyond the end of a copied log.
//! 2. `__consumer_offsets` precedes the other partitions. An offset is committed after its records were acknowledged.
//! 3. The metadata come last, so that they have every topic, leader epoch and producer id that the logs contain.
//!
//! Steps 2 and 3 read the write-ahead log before the segments. A WAL file is recycled only when the segments have its records, so one of
//! the two reads finds each record.

pub mod command;
mod copy_log;
mod manifest;
mod metadata;
mod open_log;
mod output;
mod redo;
mod restore;
mod source;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_engine::log::file_names::{METADATA_TOPIC, PartitionDirectoryName};
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::metadata::controller::topic_name::CONSUMER_OFFSETS;
use millrace_engine::types::TopicPartition;

use self::manifest::{FileName, Manifest};
use self::output::Output;
use self::redo::Redo;
pub use self::restore::{check, restore};
use self::source::Source;
use self::target::Targets;
use crate::wal_dir::read_meta;

/// How often a step is tried if the broker changes its files in a way that spoils it.
const ATTEMPTS_MAX: usize = 100;
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// How files are copied.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Limits the rate.
    pub bytes_per_second: Option<u64>,
    /// Whether to print the name of each file before it is written.
    pub is_verbose: bool,
}

/// What a backup contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Number of log directories.
    pub log_dirs: usize,
    /// Number of files.
    pub files: usize,
    /// Their total size in bytes.
    pub bytes: u64,
    /// What was corrupt or missing in the broker's directories, and is so in the backup.
    pub problems: BTreeSet<String>,
}

/// A backup that is being written.
struct Backup<'a> {
    source: &'a Source,
    output: Output<'a>,
    /// The directory of the backup.
    path: &'a Path,
    /// The partitions that were copied, by their directories.
    copied: BTreeMap<FileName, TopicPartition>,
    problems: BTreeSet<String>,
}

/// Copies all log directories of a broker, given in the order of `log.dirs`, into a new or empty directory.
///
/// # Errors
/// If the directories are not those of one broker, the target is not empty, or a file cannot be read or written. Then the target is left
/// as empty as it was.
pub fn backup(
    log_dirs: &[PathBuf],
    path: &Path,
    options: Options,
    out: &mut dyn Write,
) -> io::Result<Summary> {
    let source = Source::read(log_dirs)?;
    let top = Targets::claim(&[path.to_owned()], log_dirs)?;
    let mut write = || {
        let dirs = (0..log_dirs.len()).map(|index| manifest::log_dir_path(path, index));
        let dirs: Vec<_> = dirs.collect();
        Targets::claim(&dirs, &[])?;
        for (dir, original) in dirs.iter().zip(log_dirs) {
            target::restrict_like(dir, original)?;
        }
        let output = Output::new(dirs, options, out);
        let (copied, problems) = Default::default();
        let mut backup = Backup { source: &source, output, path, copied, problems };
        backup.copy_all()?;
        let (files, problems) = (backup.output.finish()?, backup.problems);
        let manifest = Manifest { log_dirs: log_dirs.len(), files, problems };
        manifest.write(path)?;
        Ok(manifest.summary())
    };
    write().map_err(|error| top.discard(&error))
}

impl Backup<'_> {
    fn copy_all(&mut self) -> io::Result<()> {
        for name in self.source.small_files()? {
            if name.path == META_PROPERTIES
                && let meta @ MetaProperties { wal: Some(_), .. } =
                    read_meta(&self.source.log_dirs()[name.log_dir])?
            {
                // The segments of a backup have all records, so it needs no WAL directory.
                let mut file = self.output.create(&name)?;
                file.write(MetaProperties { wal: None, ..meta }.to_text().as_bytes());
                file.finish(None)?;
            } else if let Some(file) = source::open_if_present(&self.source.path(&name))? {
                self.output.copy(&name, &file)?;
            }
        }
        self.copy_topics(|topic| topic == CONSUMER_OFFSETS)?;
        self.copy_topics(|topic| topic != CONSUMER_OFFSETS && topic != METADATA_TOPIC)?;
        self.copy_metadata()
    }

    /// Copies the partitions of some topics with at least the records that are acknowledged by now.
    fn copy_topics(&mut self, is_wanted: impl Fn(&str) -> bool) -> io::Result<()> {
        let mut names = self.source.partition_names()?;
        names.retain(|name| {
            PartitionDirectoryName::parse(name).is_some_and(|it| is_wanted(&it.topic))
        });
        let mut ids = BTreeSet::new();
        for name in &names {
            ids.extend(self.source.ids_of(name)?);
        }
        let redo = self.read_redo(&ids)?;
        names.iter().try_for_each(|name| self.copy_partition(name, &redo))
    }

    fn read_redo(&mut self, partitions: &BTreeSet<TopicPartition>) -> io::Result<Redo> {
        let mut redo = Redo::create(self.path)?;
        if !partitions.is_empty() {
            let pace = |bytes| self.output.pace(bytes);
            self.problems.extend(redo.read(self.source.log_dirs(), partitions, pace)?);
        }
        Ok(redo)
    }

    /// Copies a partition from wherever it is by now, unless it has been deleted.
    fn copy_partition(&mut self, name: &str, redo: &Redo) -> io::Result<()> {
        'attempts: for attempt in 1..=ATTEMPTS_MAX {
            let dirs = self.source.locate(name)?;
            // At the end of a move, a partition has two directories for a moment, or only its copy. If that lasts, the broker was
            // interrupted, and the restored one decides by the same rules as it would.
            let is_settled = dirs.len() < 2 && dirs.iter().all(|dir| dir.path == name);
            if !is_settled && attempt < ATTEMPTS_MAX / 4 {
                output::sleep(RETRY_DELAY);
                continue;
            }
            for dir in &dirs {
                if self.copy_log(dir, redo)?.is_none() {
                    dirs.iter().try_for_each(|dir| self.remove(dir))?;
                    output::sleep(RETRY_DELAY);
                    continue 'attempts;
                }
            }
            return Ok(());
        }
        Err(changes_too_fast(name))
    }

    /// Removes a partition's directory from the backup.
    fn remove(&mut self, dir: &FileName) -> io::Result<()> {
        self.copied.remove(dir);
        self.output.remove(dir)
    }
}

fn changes_too_fast(name: &str) -> io::Error {
    io::Error::other(format!(
        "the broker has replaced the files of {name} during each of {ATTEMPTS_MAX} attempts to copy them: try again later"
    ))
}
