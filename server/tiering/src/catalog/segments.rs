//! The remote segments of one partition, and lookups by offset.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_engine::types::{Offset, Uuid};

use super::{History, RemoteSegment};

/// Segments in all states and of all histories, sorted by their first offsets. They may overlap.
#[derive(Debug, Clone, Default)]
pub struct Segments {
    topic: Arc<str>,
    list: VecDeque<Arc<RemoteSegment>>,
    /// No segment has more offsets, so lookups need not look further back.
    span_max: Offset,
    pub(crate) deleted_end: Option<Offset>,
}

impl Segments {
    /// A list of segments of the topic with this name.
    pub fn new(topic: &str, segments: impl IntoIterator<Item = RemoteSegment>) -> Self {
        let mut all = Self { topic: topic.into(), ..Self::default() };
        segments.into_iter().for_each(|segment| all.insert(segment));
        all
    }

    /// The name of the topic, which may have been deleted. Empty if there are no segments.
    #[must_use]
    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    /// All segments.
    pub fn iter(
        &self,
    ) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> + ExactSizeIterator + Clone {
        self.list.iter()
    }

    /// The finished segments that end after `offset`, of any history.
    pub fn finished_from(&self, offset: Offset) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let first =
            self.list.partition_point(|it| it.start.saturating_add(self.span_max) <= offset);
        self.list.range(first..).filter(move |it| it.is_finished() && it.end > offset)
    }

    /// A finished segment with the record of `history` at `offset`, and the offset at which a reader has to leave it. Segments that are
    /// within the history come first, and then those that reach furthest.
    #[must_use]
    pub fn find(
        &self,
        offset: Offset,
        history: History<'_>,
    ) -> Option<(&Arc<RemoteSegment>, Offset)> {
        (self.finished_from(offset).take_while(|it| it.start <= offset))
            .map(|it| (it, it.shared_with(history)))
            .filter_map(|(it, shared)| shared.contains(&offset).then_some((it, shared.end)))
            .max_by_key(|(it, end)| (it.end == *end, *end))
    }

    /// The offset up to which finished segments have the records of `history` from its start, without a gap. A segment that leaves the
    /// history counts only below `local_start`: the rest is uploaded again, because no follower can start at the end of such a segment.
    #[must_use]
    pub fn covered_end(&self, history: History<'_>, local_start: Offset) -> Offset {
        let mut covered = history.start;
        for segment in self.finished_from(history.start) {
            if segment.start > covered {
                break;
            }
            let end = segment.shared_with(history).end;
            covered = covered.max(if end == segment.end { end } else { end.min(local_start) });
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
    pub fn get(&self, start: Offset, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.list.get(self.position(start, id).ok()?)
    }

    pub(super) fn get_mut(&mut self, start: Offset, id: Uuid) -> Option<&mut RemoteSegment> {
        let index = self.position(start, id).ok()?;
        self.list.get_mut(index).map(Arc::make_mut)
    }

    pub(super) fn insert(&mut self, segment: RemoteSegment) {
        if let Err(index) = self.position(segment.start, segment.id) {
            self.span_max = self.span_max.max(segment.end.saturating_sub(segment.start));
            self.list.insert(index, Arc::new(segment));
        }
    }

    pub(super) fn remove(&mut self, start: Offset, id: Uuid) {
        if let Ok(index) = self.position(start, id) {
            self.list.remove(index);
        }
    }

    fn position(&self, start: Offset, id: Uuid) -> Result<usize, usize> {
        self.list.binary_search_by_key(&(start, id), |it| (it.start, it.id))
    }
}
