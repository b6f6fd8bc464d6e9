//! The partitions of a wide fetch take turns, with one block each. Otherwise a slow consumer of many partitions would fill the queue
//! and the memory with downloads that it does not collect, and all other readers would wait for these to expire.

use millrace_formats::types::Offset;

use super::remote_log::RemoteLog;
use crate::Tiering;

/// The state of the download for an offset, in the order in which a fetch waits for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    /// It is running, or in memory.
    Taken,
    Needed,
    /// It has failed, or there is nothing to download.
    NotNeeded,
}

impl Tiering {
    /// How many partitions of a fetch download at the same time. A fetch of more partitions is wide.
    pub(super) fn turns_max(&self) -> usize {
        let blocks = self.reads.blocks.capacity / self.reads.block_bytes;
        (blocks * 2 / 3).min(2 * self.host.settings().downloads_max).max(1)
    }
}

impl RemoteLog {
    /// Starts no download.
    pub fn turn(&self, offset: Offset) -> Turn {
        let Some(extent) = self.known_extent(offset) else { return Turn::NotNeeded };
        let (reads, id) = (&self.tiering.reads, extent.segment.id);
        reads.layouts.turn(id, |layout| match layout.start_for(offset).position {
            position if position >= layout.segment_bytes() => Turn::NotNeeded,
            position => reads.blocks.turn((id, position), |_| Turn::Taken),
        })
    }
}
