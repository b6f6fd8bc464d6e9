//! What readers keep of the manifest and the indexes of a segment.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use millrace_engine::log::index::{OffsetIndex, TimeIndex, TimestampOffset};
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::partition::producer_snapshot;
use millrace_formats::types::{Offset, TimestampMs};
use millrace_store::format::{ChunkIndex, Indexes};

use super::objects::SegmentIndexes;
use super::remote_log::{Extent, RemoteLog};
use super::verify::{Block, BlockStart};
use crate::TieringError;
use crate::catalog::RemoteSegment;
use crate::host::Urgency;

pub(super) struct Layout {
    pub log_key: String,
    pub chunks: ChunkIndex,
    /// Sorted by position, and never without the start of the segment. The offset index is only a hint, so reads correct this.
    starts: RefCell<Vec<BlockStart>>,
    /// The first entry of the time index in each block.
    times: Vec<TimestampOffset>,
    /// The transaction index, unless it is corrupt.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// All transactions that began before this offset are complete at the end of the segment.
    pub stable_end: Offset,
}

impl RemoteLog {
    pub async fn layout(&self, extent: &Extent) -> Result<Rc<Layout>, TieringError> {
        let (tiering, id) = (Rc::clone(&self.tiering), self.partition());
        let (topic, segment) = (Arc::clone(&extent.topic), Arc::clone(&extent.segment));
        let layout = self.tiering.reads.layouts.get(segment.id, 0, async move |claim| {
            let indexes = tiering.download_indexes(id, &topic, &segment, claim).await?;
            let block_bytes = tiering.reads.block_bytes;
            let build = move || Layout::new(&segment, indexes, block_bytes);
            let layout = tiering.host.compute(Urgency::Client, build).await?;
            let bytes = layout.memory_bytes(block_bytes);
            Ok((layout, bytes))
        });
        layout.await
    }
}

impl Layout {
    fn new(segment: &RemoteSegment, indexes: SegmentIndexes, block_bytes: usize) -> Self {
        let SegmentIndexes { log_key, chunks, files } = indexes;
        let Indexes { offset, timestamp, producer_snapshot, transaction, .. } = files;
        let starts = block_starts(segment, &offset.unwrap_or_default(), block_bytes);
        let times = sample_times(segment, &timestamp.unwrap_or_default(), &starts);
        let aborted = (transaction.unwrap_or(Some(Bytes::new())))
            .and_then(|file| AbortedTransaction::parse_index_of(&file, segment.start..segment.end));
        let producers = producer_snapshot.and_then(|file| producer_snapshot::decode(&file).ok());
        let stable_end = producers.map_or(0, |all| {
            all.iter().filter_map(|it| it.transaction_first_offset).fold(segment.end, Offset::min)
        });
        Self { log_key, chunks, starts: RefCell::new(starts), times, aborted, stable_end }
    }

    fn memory_bytes(&self, block_bytes: usize) -> usize {
        let starts = 2 * (self.segment_bytes() / block_bytes + 1) * size_of::<BlockStart>();
        let lists = size_of_val(&self.times[..]) + self.aborted.as_deref().map_or(0, size_of_val);
        size_of::<Self>() + self.log_key.len() + self.chunks.memory_bytes() + starts + lists
    }

    pub fn segment_bytes(&self) -> usize {
        self.chunks.segment_bytes() as usize
    }

    /// Where the search for an offset begins.
    pub fn start_for(&self, offset: Offset) -> BlockStart {
        let starts = self.starts.borrow();
        starts[starts.iter().rposition(|start| start.offset <= offset).unwrap_or(0)]
    }

    pub fn start_after(&self, position: usize) -> Option<BlockStart> {
        let starts = self.starts.borrow();
        starts.get(starts.partition_point(|start| start.position <= position)).copied()
    }

    /// Notes where the next block begins, or that the index is wrong about this one.
    pub fn correct(&self, block: &Block) {
        let mut starts = self.starts.borrow_mut();
        let Some(last) = block.batches.last() else {
            return starts.retain(|start| start.is_verified || start.position != block.position);
        };
        let position = block.position + block.bytes.len();
        let [from, to] = [block.position, position]
            .map(|at| starts.partition_point(|start| start.position <= at));
        starts.splice(
            from..to,
            [BlockStart { position, offset: last.offsets.end, is_verified: true }],
        );
    }

    /// All records before this offset are older than `timestamp`.
    pub fn older_end(&self, timestamp: TimestampMs) -> Offset {
        self.times.iter().rfind(|it| it.timestamp < timestamp).map_or(0, |it| it.offset)
    }
}

fn block_starts(segment: &RemoteSegment, file: &[u8], block_bytes: usize) -> Vec<BlockStart> {
    let mut starts = vec![BlockStart { position: 0, offset: segment.start, is_verified: true }];
    let Ok(index) = OffsetIndex::load(0, file, segment.bytes.into()) else { return starts };
    let mut previous = 0;
    for entry in (0..).map_while(|n| index.entry(n)) {
        let (position, offset) =
            (entry.position as usize, segment.start.saturating_add(entry.offset));
        if position / block_bytes > previous / block_bytes {
            starts.push(BlockStart { position, offset, is_verified: false });
            previous = position;
        }
    }
    starts
}

fn sample_times(
    segment: &RemoteSegment,
    file: &[u8],
    starts: &[BlockStart],
) -> Vec<TimestampOffset> {
    let Ok(index) = TimeIndex::load(segment.start, file, segment.end) else { return Vec::new() };
    let firsts = starts.iter().map(|start| index.count_below(start.offset));
    firsts.filter_map(|n| index.entry(n)).collect()
}
