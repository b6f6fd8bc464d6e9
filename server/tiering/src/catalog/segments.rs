//! The remote segments of one partition, and lookups by offset.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use millrace_formats::types::{Offset, Uuid};

use super::packed::{PACK_SEGMENTS_MAX, Pack};
use super::{History, RemoteSegment};

/// Segments in all states and of all histories, sorted by their first offsets. They may overlap.
///
/// They are packed, so lookups return copies.
#[derive(Clone, Default)]
pub struct Segments {
    topic: Arc<str>,
    packs: VecDeque<Pack>,
    count: usize,
    heap_bytes: usize,
    /// No segment has more offsets, so lookups need not look further back.
    span_max: Offset,
    /// The index of the pack that has changed last. Records have only ids, but they mostly concern neighbours.
    changed: usize,
    pub(crate) deleted_end: Option<Offset>,
}

const fn order(segment: &RemoteSegment) -> (Offset, Uuid) {
    (segment.start, segment.id)
}

impl Segments {
    /// A list of segments of the topic with this name.
    pub fn new(topic: &str, segments: impl IntoIterator<Item = RemoteSegment>) -> Self {
        let mut sorted = Vec::from_iter(segments);
        sorted.sort_by_key(order);
        sorted.dedup_by_key(|it| order(it));
        let mut all = Self { topic: topic.into(), ..Self::default() };
        all.insert_packs(0, &sorted);
        all
    }

    /// The name of the topic, which may have been deleted. Empty if there are no segments.
    #[must_use]
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// The number of all segments.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.count
    }

    /// All segments.
    pub fn iter(&self) -> impl Iterator<Item = RemoteSegment> + Clone {
        self.packs.iter().flat_map(Pack::iter)
    }

    /// The segments whose upload or deletion is under way.
    pub fn unfinished(&self) -> impl Iterator<Item = RemoteSegment> {
        let packs = self.packs.iter().filter(|it| usize::from(it.finished_count) < it.count());
        packs.flat_map(Pack::iter).filter(|it| !it.is_finished())
    }

    /// The number and the size of the finished segments.
    #[must_use]
    pub fn finished_totals(&self) -> (u64, u64) {
        self.packs.iter().fold((0, 0), |(count, bytes), it| {
            (count + u64::from(it.finished_count), bytes + it.finished_bytes)
        })
    }

    /// The finished segments that end after `offset`, of any history.
    pub fn finished_from(&self, offset: Offset) -> impl Iterator<Item = RemoteSegment> {
        let all = self.packs_from(offset).flat_map(Pack::iter);
        all.filter(move |it| it.is_finished() && it.end > offset)
    }

    fn packs_from(&self, offset: Offset) -> impl Iterator<Item = &Pack> {
        let later = self
            .packs
            .partition_point(|it| it.offsets.start.saturating_add(self.span_max) <= offset);
        self.packs.range(later.saturating_sub(1)..).filter(move |it| it.offsets.end > offset)
    }

    /// A finished segment with the record of `history` at `offset`, and the offset at which a reader has to leave it. Segments that are
    /// within the history come first, and then those that reach furthest. Among these, the latest upload counts: a restored
    /// backup has abort markers where the segments of its original have commits or records.
    #[must_use]
    pub fn find(&self, offset: Offset, history: History<'_>) -> Option<(RemoteSegment, Offset)> {
        (self.finished_from(offset).take_while(|it| it.start <= offset))
            .map(|it| (it.shared_with(history), it))
            .filter_map(|(shared, it)| shared.contains(&offset).then_some((it, shared.end)))
            .max_by_key(|(it, end)| (it.end == *end, *end, it.changed_ms))
    }

    /// The offset up to which finished segments have the records of `history` from its start, without a gap. A segment that leaves the
    /// history counts only below `local_start`: the rest is uploaded again, because no follower can start at the end of such a segment.
    #[must_use]
    pub fn covered_end(&self, history: History<'_>, local_start: Offset) -> Offset {
        let mut covered = history.start;
        for pack in self.packs_from(history.start) {
            if pack.offsets.start <= covered && pack.is_run_of(history) {
                covered = covered.max(pack.offsets.end);
                continue;
            }
            for segment in pack.iter().filter(|it| it.is_finished() && it.end > history.start) {
                if segment.start > covered {
                    return covered;
                }
                let end = segment.shared_with(history).end;
                covered = covered.max(if end == segment.end { end } else { end.min(local_start) });
            }
        }
        covered
    }

    /// The greatest end of a finished segment, of any history, whose deletion has started.
    #[must_use]
    pub const fn deleted_end(&self) -> Option<Offset> {
        self.deleted_end
    }

    /// The segment with this first offset and id.
    #[must_use]
    pub fn get(&self, start: Offset, id: Uuid) -> Option<RemoteSegment> {
        self.packs.get(self.pack_for((start, id)))?.iter().find(|it| order(it) == (start, id))
    }

    pub(super) fn by_id(&self, id: Uuid) -> Option<RemoteSegment> {
        let (near, count) = (self.changed, self.packs.len());
        let outwards = (0..=count).flat_map(|step| [near + step, near.wrapping_sub(step + 1)]);
        let mut packs = outwards.filter_map(|index| self.packs.get(index));
        packs.find_map(|pack| pack.iter().nth(pack.ids().position(|own| own == id)?))
    }

    /// Adds a segment, or replaces the one with its first offset and id.
    pub(super) fn put(&mut self, segment: RemoteSegment) {
        self.change(order(&segment), |list, position| match position {
            Ok(index) => list[index] = segment,
            Err(index) => list.insert(index, segment),
        });
    }

    pub(super) fn remove(&mut self, start: Offset, id: Uuid) {
        self.change((start, id), |list, position| drop(position.map(|index| list.remove(index))));
        if self.packs.len() < self.packs.capacity() / 4 {
            self.packs.shrink_to_fit();
        }
    }

    /// Adds segments at the end, unless they are out of order.
    pub(super) fn append(&mut self, segments: &[RemoteSegment]) -> Option<()> {
        let last = self.packs.back().and_then(|pack| pack.iter().last());
        let is_sorted = last.iter().chain(segments).is_sorted_by(|a, b| order(a) < order(b));
        is_sorted.then(|| self.insert_packs(self.packs.len(), segments))
    }

    pub(super) fn packs(&self) -> impl ExactSizeIterator<Item = &Pack> {
        self.packs.iter()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.topic.len() + self.heap_bytes + self.packs.capacity() * size_of::<Pack>()
    }

    /// The index of the pack to which a segment belongs.
    fn pack_for(&self, key: (Offset, Uuid)) -> usize {
        let is_earlier = |it: &Pack| (it.offsets.start, it.ids().next()) <= (key.0, Some(key.1));
        self.packs.partition_point(is_earlier).saturating_sub(1)
    }

    fn change(
        &mut self,
        key: (Offset, Uuid),
        edit: impl FnOnce(&mut Vec<RemoteSegment>, Result<usize, usize>),
    ) {
        let (index, mut list) = (self.pack_for(key), Vec::with_capacity(PACK_SEGMENTS_MAX + 1));
        if let Some(old) = self.packs.remove(index) {
            list.extend(old.iter());
            self.count -= old.count();
            self.heap_bytes -= old.heap_bytes();
        }
        let position = list.binary_search_by_key(&key, order);
        edit(&mut list, position);
        // The last pack fills up completely. Another one leaves room in both halves.
        if list.len() > PACK_SEGMENTS_MAX && index < self.packs.len() {
            self.insert_packs(index, &list.split_off(PACK_SEGMENTS_MAX / 2));
        }
        self.insert_packs(index, &list);
        self.changed = index;
    }

    fn insert_packs(&mut self, first: usize, sorted: &[RemoteSegment]) {
        for (index, some) in (first..).zip(sorted.chunks(PACK_SEGMENTS_MAX)) {
            let (pack, spans) =
                (Pack::new(some), some.iter().map(|it| it.end.saturating_sub(it.start)));
            self.span_max = spans.fold(self.span_max, Offset::max);
            self.count += some.len();
            self.heap_bytes += pack.heap_bytes();
            self.packs.insert(index, pack);
        }
    }
}

impl fmt::Debug for Segments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, deleted up to {:?}: ", self.topic, self.deleted_end)?;
        f.debug_list().entries(self.iter()).finish()
    }
}
