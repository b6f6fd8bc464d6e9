//! Voids the entries of WAL files that segments no longer need.
//!
//! An entry names a position in a segment. After a clean shutdown, Apache Kafka, a repair or an operator may change the segments, and a
//! later recovery must not apply the entry to them.

use std::io;
use std::path::Path;

use millrace_base::limits::BLOCK_BYTES;
use millrace_io::join_all::join_all;
use millrace_io::{Env, File, OpenMode};

use crate::storage::Storage;
use crate::storage::write::wal_file::wal_file_path;
use crate::wal::allocator::WalFileId;
use crate::wal::format::{FORMAT_VERSION, Superblock, VOID_SHARD, write_superblock};

/// Begins a WAL file again without entries. None of its entries may have `file_sequence`. Returns false, and changes nothing, if the file
/// has another name.
pub(crate) async fn void_wal_file(env: &Env, path: &Path, file_sequence: u64) -> io::Result<bool> {
    let file = env.open(path, OpenMode::ReadWrite).await?;
    if file.link_count()? > 1 {
        return Ok(false);
    }
    // The first entry is erased too, because it would stand in for a corrupt superblock.
    let mut blocks = env.pool().buffer(2 * BLOCK_BYTES);
    blocks.as_mut_slice().fill(0);
    let superblock =
        Superblock { format_version: FORMAT_VERSION, shard: VOID_SHARD, file_sequence };
    write_superblock(&superblock, blocks.as_mut_slice().split_at_mut(BLOCK_BYTES).0);
    file.write_durably(0, vec![blocks.into_aligned_slice()]).await?;
    Ok(true)
}

impl Storage {
    /// Voids the shard's WAL files at the end of a clean shutdown. The next start deals with those for which that fails.
    pub(crate) async fn void_wal_files(&self, files: &[WalFileId], sequence: u64) {
        let voids = files.iter().map(|file| async move {
            let path = wal_file_path(self.settings(), *file);
            if let Err(error) = self.in_turn(void_wal_file(self.env(), &path, sequence)).await {
                tracing::warn!(path = %path.display(), %error, "cannot void a write-ahead log file");
            }
        });
        join_all(voids).await;
    }
}
