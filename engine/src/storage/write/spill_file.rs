//! The temporary file in which a cleaning stores sorted runs of keys.
//!
//! The file loses its name before anything is written to it. Its space is therefore freed however the broker ends, and no other
//! program finds it. If a crash leaves the name behind, the next start removes it like any `.tmp` file.

use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, SEGMENT_WRITE_BYTES};
use millrace_io::{EnvFile, File, OpenMode};

use crate::compaction::key_sorter::{ENTRY_BYTES, Entry};
use crate::shard::event::StorageError;
use crate::storage::recovery::segment_scan::read_chunk;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::{Storage, corruption_error, none_if_missing, storage_error};

const NAME: &str = "millrace-cleaner-keys.tmp";

struct Run {
    /// The positions that have not been read yet.
    unread: Range<u64>,
    written_crc: u32,
    read_crc: u32,
}

/// Runs are written one after the other, and then each is read once.
pub(super) struct SpillFile<'a> {
    storage: &'a Storage,
    path: PathBuf,
    file: EnvFile,
    runs: Vec<Run>,
    bytes: u64,
}

impl<'a> SpillFile<'a> {
    pub async fn create(storage: &'a Storage, dir: &PartitionDir) -> Result<Self, StorageError> {
        let (env, path) = (storage.env(), dir.path.join(NAME));
        let remove = async || {
            let removed = none_if_missing(env.remove_file(&path).await);
            removed.map_err(|error| storage_error("remove", &path, error))
        };
        remove().await?;
        let created = env.open(&path, OpenMode::CreateNew).await;
        let file = created.map_err(|error| storage_error("create", &path, error))?;
        remove().await?;
        Ok(Self { storage, path, file, runs: Vec::new(), bytes: 0 })
    }

    /// Whether the failure concerns such a file, and not the log.
    pub fn has_caused(failure: &StorageError) -> bool {
        failure.path.ends_with(NAME)
    }

    pub const fn runs(&self) -> usize {
        self.runs.len()
    }

    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Begins a run, and splits its entries into the parts to [`Self::append`].
    pub fn begin_run<'e>(&mut self, entries: &'e [Entry]) -> std::slice::Chunks<'e, Entry> {
        self.runs.push(Run { unread: self.bytes..self.bytes, written_crc: 0, read_crc: 0 });
        entries.chunks(SEGMENT_WRITE_BYTES.get() / ENTRY_BYTES)
    }

    /// Writes the next part of the last run.
    pub async fn append(&mut self, part: &[Entry]) -> Result<(), StorageError> {
        let len = size_of_val(part);
        let padded_len = len.next_multiple_of(BLOCK_BYTES);
        let mut buffer = self.storage.env().pool().buffer(padded_len);
        let (content, padding) = buffer.as_mut_slice().split_at_mut(len);
        for (target, entry) in content.as_chunks_mut::<ENTRY_BYTES>().0.iter_mut().zip(part) {
            *target = entry.to_be_bytes();
        }
        padding.fill(0);
        if let Some(run) = self.runs.last_mut() {
            run.written_crc = crc32c::crc32c_append(run.written_crc, content);
            run.unread.end += len as u64;
        }
        // Flushed one by one, so that commits do not wait for many of them.
        let written = self.file.write_durably(self.bytes, vec![buffer.into_aligned_slice()]).await;
        written.map_err(|error| storage_error("write or flush", &self.path, error))?;
        self.bytes += padded_len as u64;
        Ok(())
    }

    /// Reads the next part of a run. At its end, verifies the checksum of the whole run and returns no bytes.
    pub async fn read(&mut self, run: usize, bytes_max: usize) -> Result<Bytes, StorageError> {
        match self.runs.get_mut(run) {
            Some(Run { unread, read_crc, .. }) if unread.start < unread.end => {
                let end = unread.end.min(unread.start + bytes_max as u64);
                let bytes = read_chunk(&self.file, &self.path, unread.start, end).await?;
                unread.start += bytes.len() as u64;
                *read_crc = crc32c::crc32c_append(*read_crc, &bytes);
                Ok(bytes)
            }
            Some(run) if run.read_crc == run.written_crc => Ok(Bytes::new()),
            _ => Err(corruption_error("read", &self.path, "the checksum is wrong")),
        }
    }

    /// Frees the space step by step, or at once if `is_urgent` returns true.
    pub async fn close(self, is_urgent: impl Fn() -> bool) {
        // Closing the file frees whatever is left.
        drop(self.storage.shrink(&self.file, is_urgent).await);
    }
}
