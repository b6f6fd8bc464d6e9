//! Finds the segments that make up the remote part of one replica's log.

use std::rc::Rc;
use std::sync::Arc;

use millrace_engine::shard::tiering::RemoteRead;
use millrace_formats::types::{Offset, TopicPartition};

use crate::catalog::{self, History, RemoteSegment};
use crate::{Tiering, TieringError};

/// The remote part of a log, as one read sees it.
#[derive(Clone)]
pub(super) struct RemoteLog {
    pub tiering: Rc<Tiering>,
    pub replica: Arc<RemoteRead>,
    pub start: Offset,
    /// The offset after the last record to read.
    pub end: Offset,
}

/// Offsets at which a segment has the records of the log. After an unclean election, the segment may continue with other records.
#[derive(Clone)]
pub(super) struct Extent {
    pub topic: Arc<str>,
    pub segment: Arc<RemoteSegment>,
    pub start: Offset,
    pub end: Offset,
}

impl RemoteLog {
    pub fn partition(&self) -> TopicPartition {
        self.replica.log.partition
    }

    /// The extent from `offset` on, if this broker knows it already.
    pub fn known_extent(&self, offset: Offset) -> Option<Extent> {
        let segments = self.tiering.catalog.cached(self.partition())?;
        let history =
            History { epochs: self.replica.epochs.starts(), start: self.start, end: Offset::MAX };
        let (segment, end) = segments.find(offset, history).filter(|_| offset < self.end)?;
        let (topic, segment) = (Arc::clone(segments.topic()), Arc::new(segment));
        Some(Extent { topic, segment, start: offset, end: end.min(self.end) })
    }

    /// The extent from `offset` on. A segment extends to the start of the next one even after compaction, so an offset without a
    /// segment is never skipped.
    pub async fn extent(&self, offset: Offset) -> Result<Extent, TieringError> {
        if let Some(extent) = self.known_extent(offset) {
            return Ok(extent);
        }
        let (log, id) = (self.clone(), self.partition());
        let missing =
            move || TieringError::Unavailable(format!("no remote segment has offset {offset}"));
        let refreshed = self.tiering.reads.misses.get((id, offset), 0, async move |_| {
            log.tiering.catalog.current(id).await?;
            if log.known_extent(offset).is_none() {
                catalog::recover(&log.tiering, id, offset..log.end);
            }
            Err(missing())
        });
        let error = refreshed.await.err();
        self.known_extent(offset).ok_or_else(|| error.unwrap_or_else(missing))
    }
}
