//! A few neighbouring segments of a partition, packed into about 36 bytes each.
//!
//! The bytes are the number of segments (1 byte), their ids (16 bytes each), and then their other fields. Most of these are varints of
//! the difference from the previous segment. Snapshots store the same bytes.

use std::ops::Range;
use std::sync::Arc;

use millrace_engine::partition::epochs::EpochStart;
use millrace_formats::record::varint::{put_varlong, take_varlong};
use millrace_formats::types::{LeaderEpoch, Offset, TimestampMs, Uuid};

use super::record::state_of;
use super::{History, RemoteSegment};

/// A change repacks all of them, and a lookup unpacks half of them.
pub(super) const PACK_SEGMENTS_MAX: usize = 64;
const ID_BYTES: usize = 16;
/// The reference counts, and what the allocator adds.
const ALLOCATION_OVERHEAD_BYTES: usize = 32;

/// The flags with which the fields of a segment begin.
const STATE_MASK: u8 = 0b11;
const EMPTY_TRANSACTION_INDEX: u8 = 1 << 2;
const HAS_PLUGIN_DATA: u8 = 1 << 3;
/// It has one epoch, which starts with it.
const SINGLE_EPOCH: u8 = 1 << 4;

/// The other fields let most passes over a partition skip the bytes.
#[derive(Clone)]
pub(super) struct Pack {
    bytes: Arc<[u8]>,
    /// From the first start to the greatest end.
    pub offsets: Range<Offset>,
    /// The size of the finished segments.
    pub finished_bytes: u64,
    pub finished_count: u8,
    /// Set if all segments are finished, follow each other exactly, and have only this epoch.
    run_epoch: Option<LeaderEpoch>,
}

/// The segments of a pack. It ends early at malformed bytes.
#[derive(Clone)]
pub(super) struct Unpack<'a> {
    ids: std::slice::Iter<'a, [u8; ID_BYTES]>,
    rest: &'a [u8],
    previous: Previous,
}

#[derive(Clone, Default)]
struct Previous {
    end: Offset,
    max_timestamp: TimestampMs,
    epoch: i64,
}

impl Pack {
    /// `segments` are sorted, and at least one.
    pub fn new(segments: &[RemoteSegment]) -> Self {
        assert!((1..=PACK_SEGMENTS_MAX).contains(&segments.len()));
        let (mut bytes, mut previous) =
            (Vec::with_capacity(48 * segments.len()), Previous::default());
        bytes.push(segments.len() as u8);
        segments.iter().for_each(|it| bytes.extend(it.id.0.to_be_bytes()));
        segments.iter().for_each(|it| put_fields(&mut bytes, it, &mut previous));
        let finished = || segments.iter().filter(|it| it.is_finished());
        let is_run = |epoch: &LeaderEpoch| {
            let has_epoch =
                |it: &&RemoteSegment| matches!(*it.epochs, [own] if own.epoch == *epoch);
            finished().filter(has_epoch).count() == segments.len()
                && segments.is_sorted_by(|a, b| a.end == b.start)
        };
        Self {
            bytes: bytes.into(),
            offsets: segments[0].start..segments.iter().map(|it| it.end).fold(0, Offset::max),
            finished_bytes: finished().map(|it| u64::from(it.bytes)).sum(),
            finished_count: finished().count() as u8,
            run_epoch: segments[0].epochs.first().map(|it| it.epoch).filter(is_run),
        }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn count(&self) -> usize {
        self.bytes[0].into()
    }

    pub fn heap_bytes(&self) -> usize {
        self.bytes.len() + ALLOCATION_OVERHEAD_BYTES
    }

    pub fn iter(&self) -> Unpack<'_> {
        Unpack::new(&self.bytes)
    }

    pub fn ids(&self) -> impl Iterator<Item = Uuid> {
        self.iter().ids.map(|id| Uuid(u128::from_be_bytes(*id)))
    }

    /// Whether its segments have all its offsets as `history` has them. It may be so although this returns false.
    pub fn is_run_of(&self, history: History<'_>) -> bool {
        self.run_epoch.is_some_and(|epoch| {
            let Range { start, end } = self.offsets;
            let epochs = [EpochStart { epoch, start_offset: start }].into();
            RemoteSegment { start, end, epochs, ..RemoteSegment::default() }.is_within(history)
        })
    }
}

fn put_fields(out: &mut Vec<u8>, segment: &RemoteSegment, previous: &mut Previous) {
    let is_single = matches!(*segment.epochs, [own] if own.start_offset == segment.start);
    let flag = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    out.push(
        segment.state as u8
            | flag(segment.is_transaction_index_empty, EMPTY_TRANSACTION_INDEX)
            | flag(segment.plugin_data.is_some(), HAS_PLUGIN_DATA)
            | flag(is_single, SINGLE_EPOCH),
    );
    let mut put = |value: i64, base: i64| put_varlong(out, value.wrapping_sub(base));
    put(segment.start, std::mem::replace(&mut previous.end, segment.end));
    put(segment.end, segment.start);
    put(segment.max_timestamp, previous.max_timestamp);
    previous.max_timestamp = segment.max_timestamp;
    put(segment.changed_ms, segment.max_timestamp);
    put(segment.bytes.into(), 0);
    put(segment.broker.into(), 0);
    if !is_single {
        put(segment.epochs.len() as i64, 0);
    }
    for it in &segment.epochs {
        put(it.epoch.into(), std::mem::replace(&mut previous.epoch, it.epoch.into()));
        if !is_single {
            put(it.start_offset, segment.start);
        }
    }
    if let Some(data) = &segment.plugin_data {
        put(data.len() as i64, 0);
        out.extend_from_slice(data);
    }
}

impl<'a> Unpack<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        let parts = bytes
            .split_first()
            .and_then(|(count, rest)| rest.split_at_checked(usize::from(*count) * ID_BYTES));
        let (ids, rest) = parts.unwrap_or_default();
        Self { ids: ids.as_chunks().0.iter(), rest, previous: Previous::default() }
    }

    fn take_value(&mut self, base: i64) -> Option<i64> {
        Some(take_varlong(&mut self.rest)?.wrapping_add(base))
    }

    fn take_epoch(&mut self) -> Option<LeaderEpoch> {
        self.previous.epoch = self.take_value(self.previous.epoch)?;
        self.previous.epoch.try_into().ok()
    }

    fn take_epochs(&mut self, flags: u8, start: Offset) -> Option<Box<[EpochStart]>> {
        if flags & SINGLE_EPOCH != 0 {
            return Some([EpochStart { epoch: self.take_epoch()?, start_offset: start }].into());
        }
        (0..self.take_value(0)?)
            .map(|_| {
                Some(EpochStart {
                    epoch: self.take_epoch()?,
                    start_offset: self.take_value(start)?,
                })
            })
            .collect()
    }
}

impl Iterator for Unpack<'_> {
    type Item = RemoteSegment;

    fn next(&mut self) -> Option<RemoteSegment> {
        let id = Uuid(u128::from_be_bytes(*self.ids.next()?));
        let flags = *self.rest.split_off_first()?;
        let start = self.take_value(self.previous.end)?;
        self.previous.end = self.take_value(start)?;
        self.previous.max_timestamp = self.take_value(self.previous.max_timestamp)?;
        Some(RemoteSegment {
            id,
            start,
            end: self.previous.end,
            max_timestamp: self.previous.max_timestamp,
            changed_ms: self.take_value(self.previous.max_timestamp)?,
            bytes: self.take_value(0)?.try_into().ok()?,
            broker: self.take_value(0)?.try_into().ok()?,
            state: state_of((flags & STATE_MASK).cast_signed())?,
            is_transaction_index_empty: flags & EMPTY_TRANSACTION_INDEX != 0,
            epochs: self.take_epochs(flags, start)?,
            plugin_data: if flags & HAS_PLUGIN_DATA == 0 {
                None
            } else {
                let length: usize = self.take_value(0)?.try_into().ok()?;
                Some(self.rest.split_off(..length)?.into())
            },
        })
    }
}
