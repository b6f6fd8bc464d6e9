//! Finds and downloads the blocks of a segment.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Nanos, Offset, Uuid};
use millrace_io::join_all::join_all;
use millrace_store::format::Span;

use super::BlockKey;
use super::cache::{Claim, Loaded};
use super::layout::Layout;
use super::remote_log::{Extent, RemoteLog};
use super::verify::{Block, BlockStart, Unverified};
use crate::TieringError;
use crate::catalog::RemoteSegment;
use crate::host::Urgency;

/// How long a block stays protected after a reader has taken a part of it.
const NEXT_FETCH_MS: u64 = 250;

impl RemoteLog {
    /// The first block with records from `offset` on, and an extent that has the first of these.
    pub async fn next_block(
        &self,
        mut offset: Offset,
    ) -> Result<Option<(Extent, Rc<Block>)>, TieringError> {
        while offset < self.end {
            let extent = self.extent(offset).await?;
            if let Some(block) = self.block_for(&extent, offset).await? {
                return Ok(Some((extent, block)));
            }
            offset = extent.end;
        }
        Ok(None)
    }

    /// The block with the first batch that ends after `offset`. `None` if compaction has removed the rest of the extent.
    pub async fn block_for(
        &self,
        extent: &Extent,
        offset: Offset,
    ) -> Result<Option<Rc<Block>>, TieringError> {
        let layout = self.layout(extent).await?;
        loop {
            let start = layout.start_for(offset);
            if offset >= extent.end || start.position >= layout.segment_bytes() {
                return Ok(None);
            }
            let block = self.block(extent, &layout, start).await?;
            layout.correct(&block);
            if block.batches.is_empty() {
                self.tiering.reads.blocks.remove((extent.segment.id, start.position));
            } else if block.next_offset() > offset {
                return Ok(Some(block).filter(|it| !it.batches_in(offset..extent.end).is_empty()));
            } else {
                self.release(extent, &block, offset);
            }
        }
    }

    /// Notes that a reader continues at `offset`. Blocks that were read completely are evicted before those that were not.
    pub fn release(&self, extent: &Extent, block: &Block, offset: Offset) {
        let (reads, now) = (&self.tiering.reads, self.tiering.host.now());
        let is_finished = offset >= block.next_offset().min(extent.end);
        let until = if is_finished { Nanos(now.0 / 2) } else { now.plus_ms(NEXT_FETCH_MS) };
        reads.blocks.release_at((extent.segment.id, block.position), until);
        if offset >= extent.end {
            reads.layouts.release_at(extent.segment.id, until);
        }
    }

    /// The size of the download for a block. It includes the header of the following batch.
    pub fn download_bytes(&self, layout: &Layout, start: BlockStart) -> usize {
        let next = layout.start_after(start.position).map_or(usize::MAX, |next| next.position);
        let bytes = (next - start.position).min(2 * self.tiering.reads.block_bytes);
        (bytes + HEADER_BYTES).min(layout.segment_bytes() - start.position)
    }

    pub async fn block(
        &self,
        extent: &Extent,
        layout: &Rc<Layout>,
        start: BlockStart,
    ) -> Result<Rc<Block>, TieringError> {
        let (key, bytes) =
            ((extent.segment.id, start.position), self.download_bytes(layout, start));
        let download = Download {
            log: self.clone(),
            segment: Arc::clone(&extent.segment),
            layout: Rc::clone(layout),
            start,
        };
        self.tiering
            .reads
            .blocks
            .get(key, bytes, async move |claim| download.run(bytes, claim).await)
            .await
    }
}

struct Download {
    log: RemoteLog,
    segment: Arc<RemoteSegment>,
    layout: Rc<Layout>,
    start: BlockStart,
}

impl Download {
    async fn run(&self, mut bytes: usize, claim: &mut Claim<BlockKey, Block>) -> Loaded<Block> {
        let (tiering, start, id) = (&self.log.tiering, self.start, self.segment.id);
        loop {
            let range = start.position as u64..(start.position + bytes) as u64;
            let chunks = self.chunks(&range);
            let pieces = if chunks.is_empty() {
                vec![tiering.download(&self.layout.log_key, range).await?]
            } else {
                let copies = chunks.iter().map(|chunk| self.copy_from(chunk, &range));
                join_all(copies).await.into_iter().collect::<Result<_, _>>()?
            };
            let (segment, replica) = (Arc::clone(&self.segment), Arc::clone(&self.log.replica));
            let verify = move || {
                let bytes =
                    if let [only] = &pieces[..] { only.clone() } else { pieces.concat().into() };
                Block::verify(&bytes, start, &segment, &replica.epochs)
            };
            match tiering.host.compute(Urgency::Client, verify).await? {
                Ok(block) => {
                    // The reader finds the block only through the layout.
                    tiering.reads.layouts.protect(id);
                    let memory = block.pinned_bytes + size_of_val(&block.batches[..]);
                    return Ok((block, memory));
                }
                Err(Unverified::Incomplete(needed)) => {
                    bytes = needed;
                    claim.resize(bytes).await;
                }
                Err(Unverified::Corrupt(field)) => {
                    chunks
                        .iter()
                        .for_each(|chunk| tiering.reads.chunks.remove(chunk_key(id, chunk)));
                    let key = tiering.config.describe(&self.layout.log_key);
                    let BlockStart { position, offset, .. } = start;
                    return Err(TieringError::Corrupt(format!(
                        "{key}: the batch for offset {offset} at position {position} has a wrong {field}"
                    )));
                }
            }
        }
    }

    /// The compressed parts of the object that contain `range`. Small chunks are downloaded together.
    fn chunks(&self, range: &Range<u64>) -> Vec<Span> {
        let Some(chunk) = self.layout.chunks.compressed_chunk_bytes() else { return Vec::new() };
        let size = chunk * (self.log.tiering.reads.block_bytes as u64 / chunk).max(1);
        let numbers = range.start / size..range.end.div_ceil(size);
        numbers.map(|n| self.layout.chunks.span(n * size..(n + 1) * size)).collect()
    }

    /// The part of `range` that is in a chunk. A slice would pin more memory than the block has claimed.
    async fn copy_from(&self, chunk: &Span, range: &Range<u64>) -> Result<Bytes, TieringError> {
        let (tiering, Range { start, end }) = (&self.log.tiering, chunk.original.clone());
        let (own, key, span) = (Rc::clone(tiering), self.layout.log_key.clone(), chunk.clone());
        let memory = (end - start + chunk.stored.end - chunk.stored.start) as usize;
        let whole =
            tiering.reads.chunks.get(chunk_key(self.segment.id, chunk), memory, async move |_| {
                let stored = own.download(&key, span.stored.clone()).await?;
                let decoded =
                    own.host.compute(Urgency::Client, move || span.decode(stored)).await?;
                let decoded = decoded.map_err(|error| {
                    TieringError::Corrupt(format!("{}: {error}", own.config.describe(&key)))
                })?;
                Ok((decoded, (end - start) as usize))
            });
        let whole = whole.await?;
        let [from, to] = [range.start, range.end].map(|at| (at.clamp(start, end) - start) as usize);
        let part = whole.slice(from..to);
        tiering.host.compute(Urgency::Client, move || Bytes::copy_from_slice(&part)).await
    }
}

const fn chunk_key(segment: Uuid, chunk: &Span) -> BlockKey {
    (segment, chunk.original.start as usize)
}
