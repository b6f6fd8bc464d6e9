//! Loads the metadata: the newest snapshot, and the records after it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use millrace_formats::types::Offset;
use millrace_io::Env;
use millrace_metadata::loader::{LoadedMetadata, MetadataLoader};
use millrace_metadata::snapshot::{self, SnapshotId};

use super::error::BootError;
use crate::partition::RecoveredLog;
use crate::shard::controller_host::METADATA_PARTITION;
use crate::shard::event::{Event, Job};
use crate::storage::Storage;

/// Maximum size of a snapshot. Bytes.
const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

pub(super) async fn load_metadata_log(
    env: &Env,
    storage: &Storage,
    dir: &Arc<Path>,
    recovered: &RecoveredLog,
) -> Result<LoadedMetadata, BootError> {
    let active = (recovered.active.base_offset, recovered.active.bytes());
    let log_start = recovered.sealed.first().map_or(active.0, |first| first.base_offset);
    let log_end = recovered.active.next_offset;
    let loader = load_snapshot(env, dir, log_start, log_end).await?;
    let next_offset = loader.next_offset();
    let sealed = recovered.sealed.iter().filter(|segment| segment.next_offset > next_offset);
    let sealed = sealed.map(|segment| (segment.base_offset, segment.bytes));
    let segments = sealed.chain([active]).filter(|(_, bytes)| *bytes > 0).collect();
    let loader = RefCell::new(loader);
    let failure: RefCell<Option<BootError>> = RefCell::default();
    let emit = |event| match event {
        Event::CoordinatorLogRead { result: Ok(Some(batches)), .. } => {
            match loader.borrow_mut().feed(&batches) {
                Ok(taken) if taken == batches.len() => {}
                Ok(_) => {
                    let error = BootError::MetadataLog("a batch is truncated".to_owned());
                    *failure.borrow_mut() = Some(error);
                }
                Err(error) => {
                    *failure.borrow_mut() = Some(BootError::MetadataLog(error.to_string()));
                }
            }
        }
        Event::CoordinatorLogRead { result: Err(error), .. } => {
            *failure.borrow_mut() = Some(BootError::Storage(error));
        }
        _ => {}
    };
    let (partition, dir, recent) = (METADATA_PARTITION, Arc::clone(dir), BTreeMap::new());
    let job = Job::ReadCoordinatorLog { partition, dir, segments, recent };
    storage.run(job, &emit).await;
    match failure.into_inner() {
        Some(failure) => Err(failure),
        None => Ok(loader.into_inner().finish()),
    }
}

/// Loads the newest snapshot that can be read. Without any, the log must be complete.
pub(super) async fn load_snapshot(
    env: &Env,
    dir: &Path,
    log_start: Offset,
    log_end: Offset,
) -> Result<MetadataLoader, BootError> {
    let entries = env.list_dir(dir).await;
    let entries = entries.map_err(|source| BootError::Io { path: dir.to_owned(), source })?;
    let mut ids: Vec<_> =
        entries.iter().filter_map(|entry| SnapshotId::from_file_name(&entry.name)).collect();
    ids.sort_unstable();
    let mut after_end = Vec::new();
    let mut loaded = None;
    // The log has everything that the bootstrap snapshot has.
    for id in ids.into_iter().rev().filter(|id| id.end_offset >= log_start.max(1)) {
        let path = dir.join(id.file_name());
        if id.end_offset > log_end {
            after_end.push(path);
            continue;
        }
        let bytes = env.read_file(&path, SNAPSHOT_BYTES_MAX).await;
        let read = bytes
            .map_err(|error| error.to_string())
            .and_then(|bytes| snapshot::read(id, &bytes).map_err(|error| error.to_string()));
        match read {
            Ok(snapshot) => {
                loaded = Some(MetadataLoader::from_snapshot(id, snapshot));
                break;
            }
            Err(error) => tracing::warn!(path = %path.display(), error,
                "cannot read a snapshot of the metadata: using an older one"),
        }
    }
    if loaded.is_none() && log_start > 0 {
        let reason = format!(
            "it begins at offset {log_start}, and there is no readable snapshot of the records before that"
        );
        return Err(BootError::MetadataLog(reason));
    }
    // A power failure can only take records from the log if they were not flushed (`millrace.durability=written`). The log is about to
    // get other records at their offsets.
    for path in after_end {
        tracing::warn!(path = %path.display(), log_end, "deleting a metadata snapshot of records that the log has lost");
        let removed = env.remove_file(&path).await;
        removed.map_err(|source| BootError::Io { path, source })?;
    }
    Ok(loaded.unwrap_or_default())
}
