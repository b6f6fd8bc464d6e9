//! Lists the directories that a broker has quarantined, and brings their records back. Nothing here changes these directories.

pub mod adopt;
mod survey;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use millrace_engine::log::file_names::{DirectoryKind, FileKind, PartitionDirectoryName};
use millrace_engine::log::quarantine_note::{QUARANTINE_NOTE, QuarantineNote};
use millrace_formats::types::{LeaderEpoch, Offset};

use crate::directory::{PartitionFiles, with_path};
use crate::segment::SegmentReader;

/// A quarantined directory.
#[derive(Debug, serde::Serialize)]
pub struct Quarantined {
    /// The directory.
    pub directory: PathBuf,
    /// The name of the topic.
    pub topic: String,
    /// The id of the topic, if the directory has one.
    pub topic_id: Option<String>,
    /// The index of the partition.
    pub partition: i32,
    /// The first offset that the directory has and that was not deleted.
    pub start_offset: Offset,
    /// The offset after the last record.
    pub end_offset: Offset,
    /// The leader epoch of the last record, or -1. The best of several copies has the highest one, and then the highest end offset.
    pub last_epoch: LeaderEpoch,
    /// The size of the segments in bytes.
    pub bytes: u64,
    /// Why it was quarantined, if that is recorded.
    pub reason: Option<String>,
    #[serde(skip)]
    files: PartitionFiles,
}

/// Describes the quarantined directories in these log directories, by topic and partition. The broker may be running.
///
/// # Errors
/// If a directory cannot be read.
pub fn list(log_dirs: &[PathBuf]) -> io::Result<Vec<Quarantined>> {
    let mut all = Vec::new();
    for log_dir in log_dirs {
        for entry in fs::read_dir(log_dir).map_err(|error| with_path(log_dir, &error))? {
            let entry = entry?;
            let name = PartitionDirectoryName::parse(&entry.file_name().to_string_lossy());
            if let Some(name) = name.filter(|name| name.kind == DirectoryKind::Stray) {
                all.push(describe(&entry.path(), name)?);
            }
        }
    }
    all.sort_by_cached_key(|it| (it.topic.clone(), it.partition, it.directory.clone()));
    Ok(all)
}

fn describe(path: &Path, name: PartitionDirectoryName) -> io::Result<Quarantined> {
    // Apache Kafka and earlier releases write no note.
    let note = fs::read_to_string(path.join(QUARANTINE_NOTE)).ok();
    let note = note.as_deref().and_then(QuarantineNote::from_text);
    let topic = note.as_ref().map_or(name.topic, |note| note.topic.clone());
    let files = PartitionFiles::read(path, topic.clone(), name.partition)?;
    let metadata = files.metadata().ok();
    let starts = [
        files.segments.keys().next().copied(),
        note.as_ref().map(|note| note.log_start),
        metadata.and_then(|metadata| metadata.log_start),
    ];
    let start_offset = starts.into_iter().flatten().max().unwrap_or(0);
    let mut last = None;
    for &base in files.segments.keys().rev() {
        let log = files.file_path(base, FileKind::Log);
        let reader = SegmentReader::open(&log).map_err(|error| with_path(&log, &error))?;
        reader.scan(base, &[], |batch| last = Some(*batch.header))?;
        if last.is_some() {
            break;
        }
    }
    Ok(Quarantined {
        directory: path.to_owned(),
        topic,
        topic_id: metadata.map(|metadata| metadata.topic_id.to_string()),
        partition: name.partition,
        start_offset,
        end_offset: last.map_or(0, |last| last.next_offset()).max(start_offset),
        last_epoch: last.map_or(-1, |last| last.partition_leader_epoch),
        bytes: files.segments.values().sum(),
        reason: note.map(|note| note.reason),
        files,
    })
}
