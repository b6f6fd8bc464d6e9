//! Checks that a recovery which ends a log at a hole voids the redo records behind it. They would rarely be seen otherwise: only if a later
//! crash replays them over records that were written directly to the segment.

use std::path::Path;

use millrace_engine::log::file_names::{FileKind, LogFileName};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::storage::write::wal_file::parse_wal_file_name;
use millrace_engine::wal::replay::{RedoRecord, parse_file};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::Offset;
use millrace_io::sim::{Sim, TreeCopy};

use super::context::SimContext;
use super::copied_files::{bytes_of, partition_files};

/// The disk before a start. It is empty unless unflushed records have been lost, because only that leaves holes.
pub struct DiskBeforeStart(TreeCopy);

impl DiskBeforeStart {
    pub fn of(sim: &Sim, context: &SimContext) -> Self {
        let mut model = context.model.borrow_mut();
        model.verified_ends.clear();
        Self(if model.has_lost_unflushed() {
            sim.copy_tree(Path::new("/"))
        } else {
            TreeCopy::new()
        })
    }

    /// Compares its write-ahead logs with the logs that the broker has recovered.
    pub fn check_redo(self, sim: &Sim, context: &SimContext) {
        let is_wal = |path: &Path| {
            path.file_name().and_then(|it| parse_wal_file_name(it.to_str()?)).is_some()
        };
        let files = self
            .0
            .into_iter()
            .filter(|(path, _)| is_wal(path))
            .filter_map(|(_, file)| parse_file(&bytes_of(&file?).into()).ok());
        let (redo, model) =
            (Vec::from_iter(files.flat_map(|file| file.redo)), context.model.borrow());
        for (key, end) in &model.verified_ends {
            let (id, name) = (
                context.topic_partition(*key),
                format!("{}-{}", model.topic(key.topic).name, key.partition),
            );
            for (_, record) in redo.iter().filter(|(of, _)| Some(*of) == id) {
                if let Ok(first) = BatchHeader::parse_stored(&record.bytes)
                    && first.base_offset >= *end
                    && can_be_replayed(sim, &name, *end, record)
                {
                    let offset = first.base_offset;
                    return context.fail(format!(
                        "{name} ends at {end}, but a redo record for offset {offset} is still valid"
                    ));
                }
            }
        }
    }
}

/// Whether a later start could apply a record to the log that now ends at `end`.
fn can_be_replayed(sim: &Sim, partition: &str, end: Offset, record: &RedoRecord) -> bool {
    let files = partition_files(sim, partition);
    let names = files.iter().filter_map(|(name, _)| LogFileName::parse(name));
    let mut segments = names.filter(|it| *it == LogFileName::live(it.offset, FileKind::Log));
    // A lost segment before the whole log is not created again in this generation, unless a record has its start.
    let is_gone = record.segment < end
        && record.position > 0
        && segments.all(|it| it.offset > record.segment);
    let metadata =
        files.iter().find(|(name, _)| name == PARTITION_METADATA).and_then(|(_, file)| {
            PartitionMetadata::from_text(&String::from_utf8_lossy(&bytes_of(file))).ok()
        });
    !is_gone && metadata.is_some_and(|it| it.is_redo_valid(record.generation, record.segment))
}
