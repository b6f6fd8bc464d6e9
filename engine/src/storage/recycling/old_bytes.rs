//! Finds where the old bytes of marked segments begin, and removes them before a log is recovered.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use millrace_base::limits::{BLOCK_BYTES, READ_BYTES_MAX};
use millrace_formats::types::Offset;
use millrace_io::memory::{align_down, align_up};
use millrace_io::{File, OpenMode};

use crate::log::end_mark::{EndMark, HeaderSignature, MARK_KEY, MarkKey};
use crate::log::file_names::{FileKind, LogFileName};
use crate::shard::event::StorageError;
use crate::storage::limits::SMALL_FILE_BYTES_MAX;
use crate::storage::{Storage, none_if_missing, read_error, storage_error};
use crate::wal::replay::RedoRecord;

/// Reads the mark of a file with this size. Returns it with the position up to which the file has no old batch header.
///
/// # Errors
/// If the file cannot be read.
pub async fn find_marked_end<F: File>(
    file: &F,
    size: u64,
    key: MarkKey,
) -> io::Result<Option<(EndMark, u64)>> {
    if size == 0 || size != align_down(size) {
        return Ok(None);
    }
    let position = size - BLOCK_BYTES as u64;
    let block = file.read_at(position, BLOCK_BYTES).await?;
    let Some(mark) = EndMark::decode(&block, key, position) else { return Ok(None) };
    let mut signature = HeaderSignature::new(key);
    for start in (align_down(mark.flushed)..mark.end).step_by(READ_BYTES_MAX.get()) {
        let len = READ_BYTES_MAX.get().min((align_up(mark.end) - start) as usize);
        let bytes = file.read_at(start, len).await?;
        let index = |at: u64| bytes.len().min(at.saturating_sub(start) as usize);
        signature.feed(&bytes[index(mark.flushed)..index(mark.end)]);
    }
    Ok(Some((mark, if signature.finish() == mark.headers { mark.end } else { mark.flushed })))
}

impl Storage {
    /// None if the directory has no usable key.
    pub(super) async fn read_mark_key(&self, dir: &Path) -> io::Result<Option<MarkKey>> {
        let read = self.env().read_file(&dir.join(MARK_KEY), SMALL_FILE_BYTES_MAX).await;
        Ok(none_if_missing(read)?.and_then(|content| MarkKey::parse(&content)))
    }

    /// Makes ordinary segments of all marked ones in a directory whose files no job has open.
    pub(crate) async fn remove_old_bytes(
        &self,
        dir: &Path,
        redo: &[RedoRecord],
        recovery_point: Option<Offset>,
    ) -> Result<(), StorageError> {
        let key = self.read_mark_key(dir).await;
        let key = key.map_err(|error| read_error("read", &dir.join(MARK_KEY), error))?;
        let Some(key) = key else { return Ok(()) };
        for base in self.list_unsealed(dir).await? {
            let path = dir.join(LogFileName::live(base, FileKind::Log).to_string());
            let find = async {
                let file = self.env().open(&path, OpenMode::ReadOnly).await?;
                find_marked_end(&file, file.size().await?, key).await
            };
            let found = find.await.map_err(|error| read_error("read", &path, error))?;
            let Some((mark, end)) = found else { continue };
            let redo = redo.iter().filter(|it| it.segment == base).map(|it| it.position..it.end());
            let end = if mark.was_flushed(redo, recovery_point) { mark.end } else { end };
            if end < mark.end {
                tracing::info!(file = %path.display(), from = end, to = mark.end, end_offset = mark.end_offset,
                    "discarding an incomplete write at the end of a recycled segment");
            }
            self.unshare(&path, end).await?;
            let cut = async {
                let file = self.env().open(&path, OpenMode::ReadWrite).await?;
                // The last write of a killed process could otherwise give way to old bytes when the mark is already gone.
                file.sync_data().await?;
                file.truncate(end).await?;
                file.sync_data().await
            };
            cut.await.map_err(|error| storage_error("truncate", &path, error))?;
        }
        Ok(())
    }

    /// The segments without a time index, which is written after a segment has been truncated.
    async fn list_unsealed(&self, dir: &Path) -> Result<Vec<Offset>, StorageError> {
        let entries = self.env().list_dir(dir).await;
        let entries = entries.map_err(|error| storage_error("list", dir, error))?;
        let bases = |kind| -> BTreeSet<Offset> {
            let files = entries.iter().filter_map(|entry| LogFileName::parse(&entry.name));
            files
                .filter(|it| *it == LogFileName::live(it.offset, kind))
                .map(|it| it.offset)
                .collect()
        };
        Ok(bases(FileKind::Log).difference(&bases(FileKind::TimeIndex)).copied().collect())
    }
}
