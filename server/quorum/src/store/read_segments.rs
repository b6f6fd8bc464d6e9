//! Reads the batches after a snapshot from the segments.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::{Buf, BytesMut};
use millrace_engine::log::file_names::{FileKind, FileState, LogFileName};
use millrace_formats::types::Offset;
use millrace_io::{Env, File, OpenMode};

use super::segments::{Segment, segment_path};
use crate::batch::{Batch, NoBatch};
use crate::log::Position;

const READ_BYTES: usize = 1 << 20;
/// How far after invalid bytes a batch is looked for.
const SEARCH_BYTES: usize = 16 << 20;

/// What the segments contain.
#[derive(Debug, Default)]
pub(super) struct SegmentContents {
    pub segments: Vec<Segment>,
    /// The batches after the snapshot.
    pub batches: Vec<Batch>,
    /// Where each of them begins in its segment.
    pub places: BTreeMap<Offset, u64>,
    /// The offset after the last valid batch, which may be before the snapshot.
    pub end_offset: Offset,
    /// The end of the bytes other than zeros after it, which a torn write leaves; 0 without any.
    pub garbage_end: u64,
    /// Whether there is an intact batch among those bytes.
    pub has_stray_batch: bool,
    /// Whether the segments belong to a log that the snapshot has replaced.
    pub is_replaced: bool,
    /// The first segment that does not continue the log, if there is one.
    pub gap: Option<Offset>,
}

pub(super) async fn read_segments(
    env: &Env,
    dir: &Path,
    base: Position,
) -> io::Result<SegmentContents> {
    let entries = env.list_dir(dir).await?;
    let names = entries.iter().filter_map(|entry| LogFileName::parse(&entry.name));
    let logs = names.filter(|it| it.kind == FileKind::Log && it.state == FileState::Live);
    let offsets: Vec<Offset> = logs.map(|name| name.offset).collect();
    let needed = offsets.iter().rposition(|offset| *offset <= base.offset).unwrap_or(0);
    let end_offset = offsets.get(needed).map_or(base.offset, |first| base.offset.min(*first));
    let mut contents = SegmentContents { end_offset, ..SegmentContents::default() };
    for (number, base_offset) in offsets.into_iter().enumerate() {
        let file = env.open(&segment_path(dir, base_offset), OpenMode::ReadWrite).await?;
        let mut bytes = file.size().await?;
        if number >= needed && contents.gap.is_none() {
            if base_offset == contents.end_offset && contents.garbage_end == 0 {
                // A killed process may not have flushed it, and the node is about to rely on it.
                file.sync_data().await?;
                bytes = contents.read_segment(&file, base).await?;
            } else {
                contents.gap = Some(base_offset);
            }
        }
        contents.segments.push(Segment { base_offset, bytes });
    }
    Ok(contents)
}

impl SegmentContents {
    /// Returns the size of the valid batches.
    async fn read_segment(&mut self, file: &impl File, base: Position) -> io::Result<u64> {
        let mut reader = Reader { file, end: file.written_end().await?, next: 0 };
        let (mut buffer, mut valid) = (BytesMut::new(), 0);
        loop {
            match Batch::parse(&buffer) {
                Ok(batch) if self.accepts(&batch, base) => {
                    buffer.advance(batch.bytes.len());
                    let place = valid;
                    (valid, self.end_offset) =
                        (valid + batch.bytes.len() as u64, batch.next_offset);
                    if batch.offset >= base.offset && !self.is_replaced {
                        self.places.insert(batch.offset, place);
                        self.batches.push(batch);
                    }
                }
                Err(NoBatch::Incomplete) if reader.read_more(&mut buffer).await? => {}
                _ => break,
            }
        }
        let mut position = valid;
        loop {
            while buffer.len() < SEARCH_BYTES && reader.next < reader.end {
                reader.read_more(&mut buffer).await?;
            }
            if let Some(last) = buffer.iter().rposition(|byte| *byte != 0) {
                let is_stray = |at: usize| {
                    let offset =
                        buffer[at..].first_chunk().map_or(-1, |it| Offset::from_be_bytes(*it));
                    (0..1 << 24).contains(&offset.saturating_sub(self.end_offset))
                        && Batch::parse(&buffer[at..]).is_ok()
                };
                self.has_stray_batch |= (0..last).any(is_stray);
                self.garbage_end = position + last as u64 + 1;
            }
            if reader.next >= reader.end {
                return Ok(valid);
            }
            position += buffer.split().len() as u64;
        }
    }

    /// The checksum covers neither the offset nor the epoch.
    fn accepts(&mut self, batch: &Batch, base: Position) -> bool {
        if batch.offset != self.end_offset {
            return false;
        }
        let is_first = batch.offset <= base.offset && batch.next_offset > base.offset;
        self.is_replaced |= is_first && !base.is_continued_by(batch);
        self.batches.last().is_none_or(|last| last.epoch <= batch.epoch)
    }
}

struct Reader<'a, F> {
    file: &'a F,
    /// Only zeros follow this position.
    end: u64,
    next: u64,
}

impl<F: File> Reader<'_, F> {
    /// Returns false at the end of the file.
    async fn read_more(&mut self, buffer: &mut BytesMut) -> io::Result<bool> {
        let bytes = self.file.read_at(self.next, READ_BYTES).await?;
        self.next += READ_BYTES as u64;
        buffer.extend_from_slice(&bytes);
        Ok(!bytes.is_empty())
    }
}
