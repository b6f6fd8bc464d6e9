//! Reads a file in chunks, also one that is open for direct I/O.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use millrace_base::limits::BLOCK_BYTES;
use millrace_io::memory::{align_down, align_up};

const READ_BYTES: usize = 1024 * 1024;

/// Reads a range of a file until `each` returns false or the file ends. Every read has whole blocks and aligned memory.
pub(crate) fn read_chunks(
    file: &File,
    path: &Path,
    Range { start: mut position, end }: Range<u64>,
    mut each: impl FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let limited = |bytes: u64| usize::try_from(bytes).unwrap_or(READ_BYTES).min(READ_BYTES);
    let len = limited(align_up(end).saturating_sub(align_down(position)));
    let mut memory = vec![0; len + BLOCK_BYTES];
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK_BYTES;
    let buffer = &mut memory[start..start + len];
    while position < end {
        let block = align_down(position);
        let read = file.read_at(buffer, block).map_err(|error| {
            io::Error::new(error.kind(), format!("{} at {position}: {error}", path.display()))
        })?;
        let wanted = limited(position - block)..read.min(limited(end - block));
        let chunk = buffer.get(wanted).unwrap_or_default();
        if chunk.is_empty() || !each(chunk) {
            break;
        }
        position += chunk.len() as u64;
    }
    Ok(())
}
