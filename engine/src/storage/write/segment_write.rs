//! Writes to segment files.

use std::io;

use millrace_base::inject_fault;
use millrace_base::limits::{BACKGROUND_WRITE_BYTES, BULK_WRITE_BYTES, SEGMENT_WRITE_BYTES};
use millrace_io::EnvFile;
use millrace_io::File;
use millrace_io::memory::AlignedSlice;
use millrace_io::write_progress::{RunningWrite, WriteKind};

use crate::partition::commit::SegmentWrite;
use crate::shard::event::{StorageError, WritePriority};
use crate::storage::Storage;
use crate::storage::is_full;
use crate::storage::open_files::log_path;
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;

/// What writing includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteOptions {
    /// Whether the data is flushed.
    pub fsync: bool,
    /// Whether files are truncated to the end of the write.
    pub truncate_to_content: bool,
    /// How it shares the disk.
    pub priority: WritePriority,
}

impl Storage {
    /// Writes to segments of one partition. Each segment is flushed before anything is written to the next one, so a crash
    /// cannot leave a hole in the log.
    pub(crate) async fn write_segments(
        &self,
        dir: &DirGuard,
        writes: Vec<SegmentWrite>,
        options: WriteOptions,
    ) -> Result<(), StorageError> {
        let trimmed = writes.last().filter(|_| options.truncate_to_content);
        dir.recycling.note_write(self.env().now(), trimmed.map(|write| write.end));
        let count = writes.len();
        for (i, write) in writes.into_iter().enumerate() {
            if dir.is_removed() {
                return Ok(());
            }
            let fsync = options.fsync || i + 1 < count;
            let written = self.write_segment(dir, write, WriteOptions { fsync, ..options }).await;
            written.or_else(|failure| if dir.is_removed() { Ok(()) } else { Err(failure) })?;
        }
        Ok(())
    }

    async fn write_segment(
        &self,
        dir: &PartitionDir,
        mut write: SegmentWrite,
        options: WriteOptions,
    ) -> Result<(), StorageError> {
        let SegmentWrite { segment, position, allocate, end, .. } = write;
        let running = self.begin_write(match options.priority {
            WritePriority::Urgent | WritePriority::Bulk => WriteKind::Segment,
            WritePriority::CatchUp | WritePriority::Background => WriteKind::Background,
        });
        let failed = |action| move |error| storage_error(action, &log_path(dir, segment), error);
        // Also for an empty segment: its name preserves the end of a log whose other segments are deleted.
        let mut file = self.segment_for_appends(dir, segment).await?;
        if dir.recycling.marked_file(segment).is_some() {
            // A copy may replace the file meanwhile.
            drop(file);
            // Old bytes take too long to remove here.
            let options = WriteOptions { truncate_to_content: false, ..options };
            let write_durably = async |file: &EnvFile, slices| {
                self.write_in_parts((file, running.as_ref()), position, slices, true, options).await
            };
            if Box::pin(self.write_marked(dir, &mut write, write_durably)).await? {
                return Ok(());
            }
            file = self.0.open_files.segment_or_create(dir, segment).await?;
        }
        let slices = write.slices;
        let (is_empty, bytes) = (slices.is_empty(), AlignedSlice::total_len(&slices));
        let truncates = options.truncate_to_content
            && (!is_empty || file.size().await.map_err(failed("get the size of"))? != end);
        if truncates || !is_empty {
            file = self.writable_segment(dir, segment, file).await?;
        }
        if let Some(len) = allocate {
            let needed = position + bytes;
            // On a full disk, space is not reserved ahead: other partitions wait for it.
            let wanted = if self.must_free_space() { needed } else { len };
            let reserved = reserve_space(&file, wanted, needed).await;
            reserved.map_err(failed("reserve space in"))?;
        }
        if !options.fsync {
            self.0.open_files.note_unflushed(dir, segment);
        }
        self.0.segment_bytes.update(|written| written + bytes);
        // Otherwise earlier writes may not have been flushed either.
        let flushes_parts = options.fsync && self.settings().fsync;
        let target = (&file, running.as_ref());
        let written = self.write_in_parts(target, position, slices, flushes_parts, options).await;
        written.map_err(failed(if flushes_parts { "write or flush" } else { "write" }))?;
        if truncates {
            file.truncate(end).await.map_err(failed("truncate"))?;
        }
        if options.fsync && (!flushes_parts || options.truncate_to_content || is_empty) {
            file.sync_data().await.map_err(failed("flush"))?;
        }
        Ok(())
    }

    /// Writes slices in several operations of limited size, which depends on their [`WritePriority`].
    /// `flushes_parts` is whether to flush each of them, except for the last one if the file is truncated and flushed afterwards.
    async fn write_in_parts(
        &self,
        (file, running): (&EnvFile, Option<&RunningWrite<'_>>),
        mut position: u64,
        slices: Vec<AlignedSlice>,
        flushes_parts: bool,
        options: WriteOptions,
    ) -> io::Result<()> {
        let priority = match options.priority {
            _ if self.is_stopping() => WritePriority::Urgent,
            // Small parts only serve the commits of a write-ahead log on the same volume.
            _ if self.settings().wal_dir.is_some() => WritePriority::Bulk,
            priority => priority,
        };
        let part_bytes = match priority {
            WritePriority::Urgent => SEGMENT_WRITE_BYTES.get(),
            WritePriority::Bulk | WritePriority::CatchUp => BULK_WRITE_BYTES.get(),
            WritePriority::Background => BACKGROUND_WRITE_BYTES.get(),
        };
        let mut slices = slices.into_iter().peekable();
        while slices.peek().is_some() {
            let mut room = part_bytes;
            let mut fits = |slice: &AlignedSlice| {
                room.checked_sub(slice.len()).map(|left| room = left).is_some()
            };
            // No slice is longer than a chunk, so the first one fits.
            let part: Vec<_> = std::iter::from_fn(|| slices.next_if(&mut fits)).collect();
            let bytes = AlignedSlice::total_len(&part);
            let is_flushed_later = options.truncate_to_content && slices.peek().is_none();
            if flushes_parts && !is_flushed_later && !inject_fault!(AckBeforeSegmentFlush) {
                let _turn = match priority {
                    WritePriority::Background => Some(self.0.background_writes.acquire().await),
                    WritePriority::Urgent | WritePriority::Bulk | WritePriority::CatchUp => None,
                };
                file.write_durably(position, part).await?;
            } else {
                file.write_at(position, part).await?;
            }
            position += bytes;
            running.into_iter().for_each(RunningWrite::step);
        }
        Ok(())
    }
}

/// Extends a file to the length `wanted`, or, if the disk has not enough space for that, to the length `needed`.
async fn reserve_space<F: File>(file: &F, wanted: u64, needed: u64) -> io::Result<()> {
    match file.allocate(wanted).await {
        // Some file systems cannot reserve space. Then writes allocate it.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
        // A full btrfs can refuse to reserve even the space that the file has already.
        Err(error) if is_full(&error) && file.size().await? >= needed => Ok(()),
        Err(error) if is_full(&error) && needed < wanted => file.allocate(needed).await,
        allocated => allocated,
    }
}
