//! Divides the result of a read into offsets that can be delivered and offsets that cannot.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::types::{Offset, ProducerId};

/// The offsets of one batch, or those between two.
#[derive(Debug)]
pub(super) struct Span {
    pub first: Offset,
    pub last: Offset,
    /// The number of offsets in the batch, including those before the read.
    pub whole_offsets: i64,
    /// Its position in the read. `None` for markers, aborted batches and what compaction has removed.
    pub bytes: Option<Range<usize>>,
}

/// The batches of a read.
#[derive(Debug)]
pub struct Spans<'a> {
    slices: &'a [Bytes],
    /// The position after each slice.
    ends: Vec<usize>,
    pub(super) spans: Vec<Span>,
}

impl<'a> Spans<'a> {
    /// `slices` are the whole batches that the log has for `offsets`. `aborted` has the first offsets of transactions to leave out.
    #[must_use]
    pub fn new(
        slices: &'a [Bytes],
        offsets: Range<Offset>,
        mut aborted: Vec<(ProducerId, Offset)>,
    ) -> Self {
        let ends = slices.iter().scan(0, |end, slice| {
            *end += slice.len();
            Some(*end)
        });
        let mut own = Self { slices, ends: ends.collect(), spans: Vec::new() };
        aborted.sort_unstable_by_key(|(_, first)| std::cmp::Reverse(*first));
        let (mut next, mut position, mut aborting) = (offsets.start, 0, BTreeSet::new());
        while let Some(header) = own.header(position) {
            while let Some((producer, _)) =
                aborted.pop_if(|(_, first)| *first <= header.last_offset())
            {
                aborting.insert(producer);
            }
            if header.is_control() {
                aborting.remove(&header.producer_id);
            }
            let is_hidden = header.is_control()
                || (header.record_count == 0 && !header.is_legacy())
                || (header.is_transactional() && aborting.contains(&header.producer_id));
            let bytes = position..position + header.size_bytes();
            position = bytes.end;
            let first = header.first_offset_min().max(next);
            own.push(next..first, 0, None);
            next = first.max(header.next_offset());
            own.push(
                first..next,
                i64::from(header.last_offset_delta) + 1,
                (!is_hidden).then_some(bytes),
            );
        }
        if slices.is_empty() {
            own.push(offsets, 0, None);
        }
        own
    }

    /// The mean size of a record, or 0 without any.
    #[must_use]
    pub fn bytes_per_offset(&self) -> usize {
        let offsets: i64 = self.spans.iter().map(|span| span.whole_offsets).sum();
        self.ends
            .last()
            .map_or(0, |bytes| bytes.div_ceil(usize::try_from(offsets).unwrap_or(0).max(1)))
    }

    fn push(&mut self, offsets: Range<Offset>, whole_offsets: i64, bytes: Option<Range<usize>>) {
        if !offsets.is_empty() {
            self.spans.push(Span {
                first: offsets.start,
                last: offsets.end - 1,
                whole_offsets,
                bytes,
            });
        }
    }

    fn header(&self, position: usize) -> Option<BatchHeader> {
        let (mut head, mut filled) = ([0; HEADER_BYTES], 0);
        for (slice, range) in self.parts(position..position + HEADER_BYTES) {
            head[filled..][..range.len()].copy_from_slice(&slice[range.clone()]);
            filled += range.len();
        }
        BatchHeader::parse_stored(&head[..filled]).ok()
    }

    /// The slices that overlap some positions, each with its part of them.
    pub(super) fn parts(
        &self,
        bytes: Range<usize>,
    ) -> impl Iterator<Item = (&Bytes, Range<usize>)> {
        let first = self.ends.partition_point(|end| *end <= bytes.start);
        self.slices[first..].iter().zip(&self.ends[first..]).map_while(move |(slice, end)| {
            let start = end - slice.len();
            (start < bytes.end)
                .then(|| (slice, bytes.start.saturating_sub(start)..bytes.end.min(*end) - start))
        })
    }
}
