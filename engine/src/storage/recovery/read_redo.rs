//! Reads the bytes of redo records from the WAL files of the previous run.

use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_base::limits::BLOCK_BYTES;
use millrace_io::join_all::join_all;
use millrace_io::{Env, File, OpenMode};

use crate::shard::event::StorageError;
use crate::storage::limits::CONCURRENT_REDO_READS_MAX;
use crate::storage::{corruption_error, read_error};
use crate::wal::extents::{OldWalFile, WalExtents};
use crate::wal::replay::RedoRecord;

type ReadExtents = dyn Fn(Arc<WalExtents>) -> BoxedLocal<Result<Bytes, StorageError>>;

/// Gets the bytes of redo records. The default is for segments without any, which `millrace-tools` scans without an [`Env`].
#[derive(Clone, Default)]
pub struct RedoReader(Option<Rc<ReadExtents>>);

impl RedoReader {
    pub fn new(env: &Env) -> Self {
        let env = env.clone();
        Self(Some(Rc::new(move |extents| {
            let env = env.clone();
            Box::pin(async move { read_extents(&env, &extents).await })
        })))
    }

    /// All bytes of a record.
    pub async fn read(&self, record: &RedoRecord) -> Result<Bytes, StorageError> {
        let Some(extents) = &record.extents else { return Ok(record.bytes.clone()) };
        self.0.as_ref().expect("a segment with redo records has a reader")(Arc::clone(extents))
            .await
    }
}

async fn read_extents(env: &Env, extents: &WalExtents) -> Result<Bytes, StorageError> {
    let mut bytes = Vec::with_capacity(extents.bytes());
    let ranges: Vec<_> = extents.ranges().collect();
    for in_one_file in ranges.chunk_by(|a, b| std::ptr::eq(a.0, b.0)) {
        let Some((file, _)) = in_one_file.first() else { continue };
        let read = read_ranges(env, file, in_one_file, &mut bytes).await;
        read.map_err(|error| read_error("read", &file.path, error))?;
    }
    match ranges.first() {
        Some((file, _)) if !extents.matches(&bytes) => {
            let reason = "the write-ahead log has returned other bytes than at the start";
            Err(corruption_error("read", &file.path, reason))
        }
        _ => Ok(bytes.into()),
    }
}

/// Appends ranges of one file to `bytes`.
async fn read_ranges(
    env: &Env,
    file: &OldWalFile,
    ranges: &[(&OldWalFile, Range<usize>)],
    bytes: &mut Vec<u8>,
) -> io::Result<()> {
    if let Some(content) = file.cached.get() {
        for (_, range) in ranges {
            bytes.extend_from_slice(content.get(range.clone()).unwrap_or_default());
        }
        return Ok(());
    }
    let file = &env.open(&file.path, OpenMode::ReadOnly).await?;
    for concurrent in ranges.chunks(CONCURRENT_REDO_READS_MAX) {
        let reads = concurrent.iter().map(|(_, range)| {
            let start = range.start - range.start % BLOCK_BYTES;
            file.read_at(start as u64, range.end.next_multiple_of(BLOCK_BYTES) - start)
        });
        for ((_, range), blocks) in concurrent.iter().zip(join_all(reads).await) {
            let start = range.start % BLOCK_BYTES;
            bytes.extend_from_slice(blocks?.get(start..start + range.len()).unwrap_or_default());
        }
    }
    Ok(())
}
