//! Replays the metadata log of a log directory, as the broker does.

use std::fs;
use std::io;
use std::sync::Arc;

use millrace_engine::log::file_names::{FileKind, FileState, LogFileName, METADATA_TOPIC};
use millrace_engine::log::offset_checkpoint::CLEANER_OFFSETS;
use millrace_engine::log::offset_gaps;
use millrace_engine::log::partition_metadata::PartitionMetadata;
use millrace_engine::wal::replay::RedoByPartition;
use millrace_formats::types::{Offset, TopicId, TopicPartition};
use millrace_metadata::image::MetadataImage;
use millrace_metadata::loader::{LoadedMetadata, MetadataLoader};
use millrace_metadata::snapshot::{self, SnapshotId};

use crate::directory::{LogDirectory, PartitionFiles};
use crate::segment::{SegmentReader, segment_base_offsets};

/// Loads the newest snapshot of the metadata log and replays all batches after it. Returns none if
/// the directory has no metadata log.
///
/// # Errors
/// If a file cannot be read, or its records are invalid.
pub fn load(dir: &LogDirectory, redo: &RedoByPartition) -> io::Result<Option<LoadedMetadata>> {
    let files = dir.partitions.iter().find(|files| files.topic == METADATA_TOPIC);
    files.map(|files| load_log(files, redo)).transpose()
}

/// Like [`load`], for the directory of the metadata log.
pub(crate) fn load_log(
    files: &PartitionFiles,
    redo: &RedoByPartition,
) -> io::Result<LoadedMetadata> {
    let invalid = |error: String| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut loader = newest_snapshot(files)?.unwrap_or_default();
    let id = TopicPartition { topic_id: TopicId::METADATA_TOPIC, partition: 0 };
    let redo = redo.get(&id).map(Vec::as_slice).unwrap_or_default();
    let mut failure = None;
    for base in segment_base_offsets(files, redo) {
        let reader = SegmentReader::open(&files.file_path(base, FileKind::Log))?;
        let redo: Vec<_> = redo.iter().filter(|item| item.segment == base).collect();
        reader.scan(base, &redo, |batch| {
            if failure.is_none() {
                failure = loader.feed(batch.bytes).err();
            }
        })?;
    }
    match failure {
        Some(error) => Err(invalid(error.to_string())),
        None => Ok(loader.finish()),
    }
}

fn newest_snapshot(files: &PartitionFiles) -> io::Result<Option<MetadataLoader>> {
    let newest = files.other_files.iter().filter_map(|name| SnapshotId::from_file_name(name)).max();
    // The snapshot of a new node has the same content as the first batch of the log.
    let Some(id) = newest.filter(|id| id.end_offset > 0) else { return Ok(None) };
    let bytes = fs::read(files.path.join(id.file_name()))?;
    let snapshot = snapshot::read(id, &bytes).map_err(|error| {
        io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", id.file_name()))
    })?;
    Ok(Some(MetadataLoader::from_snapshot(id, snapshot)))
}

/// Returns the offset before which a log may have been compacted, by the same rules as the broker.
#[must_use]
pub fn gaps_end(image: Option<&MetadataImage>, files: &PartitionFiles) -> Offset {
    if may_have_gaps(image, files) {
        return Offset::MAX;
    }
    if files.topic == METADATA_TOPIC {
        return 0;
    }
    let names = fs::read_dir(&files.path).into_iter().flatten().flatten();
    let indexes = names
        .filter_map(|entry| LogFileName::parse(&entry.file_name().to_string_lossy()))
        .filter(|file| file.state == FileState::Live && file.kind != FileKind::ProducerSnapshot)
        .map(|file| file.offset);
    let metadata = files.metadata().unwrap_or(PartitionMetadata::new(TopicId::ZERO, 0));
    let recorded =
        offset_gaps::gaps_end(&metadata, &files.segments.keys().copied().collect(), indexes);
    let checkpoint =
        fs::read_to_string(files.path.with_file_name(CLEANER_OFFSETS)).unwrap_or_default();
    recorded.max(offset_gaps::cleaned_end(&checkpoint, &files.topic, files.partition))
}

/// Returns whether offsets may be missing anywhere in a log, because it is compacted or this broker has compacted it.
#[must_use]
pub fn may_have_gaps(image: Option<&MetadataImage>, files: &PartitionFiles) -> bool {
    if files.metadata().is_ok_and(|metadata| metadata.is_compacted) {
        return true;
    }
    let topic = files.topic.as_str();
    let configured = image.and_then(|image| image.configs.get_topic(topic).map(Arc::clone));
    match configured.as_deref().and_then(|configs| configs.get("cleanup.policy")) {
        Some(policy) => policy.contains("compact"),
        None => matches!(topic, "__consumer_offsets" | "__transaction_state"),
    }
}
