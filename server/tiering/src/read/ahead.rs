//! Downloads blocks before their readers need them. The distance grows with what a reader has read, so that a single lookup costs little.

use std::collections::BTreeMap;
use std::rc::Rc;

use millrace_engine::shard::call::Isolation;
use millrace_formats::types::{Nanos, Offset, TopicPartition};

use super::layout::Layout;
use super::remote_log::{Extent, RemoteLog};
use super::{PROTECTION_MS, if_cached};

/// The greatest distance, in blocks and in segments.
const DISTANCE_MAX: usize = 32;
const READERS_MAX: usize = 4_096;

/// The recent readers, by the offsets at which they continue.
#[derive(Default)]
pub(super) struct Readers {
    /// How many bytes each has read, and when it is forgotten.
    progress: BTreeMap<(TopicPartition, Offset), (usize, Nanos)>,
    next_sweep: Nanos,
}

impl Readers {
    /// Moves a reader. Returns how much it has read altogether.
    fn advance(
        &mut self,
        now: Nanos,
        id: TopicPartition,
        (from, to): (Offset, Offset),
        bytes: usize,
    ) -> usize {
        let expires = now.plus_ms(PROTECTION_MS);
        if now >= self.next_sweep {
            self.next_sweep = expires;
            self.progress.retain(|_, (_, until)| *until > now);
        }
        // A reader continues at an earlier offset if it has used only a part of the result.
        let known = self.progress.range((id, from)..=(id, to)).next().map(|(key, _)| *key);
        let total = bytes + known.and_then(|key| self.progress.remove(&key)).map_or(0, |it| it.0);
        if self.progress.len() < READERS_MAX {
            self.progress.insert((id, to), (total, expires));
        }
        total
    }
}

impl RemoteLog {
    /// Starts downloads for a reader that has got `bytes` between two offsets.
    pub fn read_ahead(&self, (from, to): (Offset, Offset), bytes: usize, isolation: Isolation) {
        let (reads, now) = (&self.tiering.reads, self.tiering.host.now());
        let total = reads.readers.borrow_mut().advance(now, self.partition(), (from, to), bytes);
        let share = reads.blocks.capacity / 4 * 3 / reads.readers.borrow().progress.len();
        let wanted = (reads.block_bytes * 5 / 2 + 4 * total).min(DISTANCE_MAX * reads.block_bytes);
        let window = wanted.min(share);
        let (mut offset, mut distance) = (to, 0);
        // A layout takes two requests in a row, so layouts are loaded further ahead than blocks.
        for _ in 0..if total == 0 { 1 } else { DISTANCE_MAX } {
            let Some(extent) = self.known_extent(offset).filter(|_| distance < 3 * window) else {
                return;
            };
            if !reads.layouts.allows_read_ahead(extent.segment.id, 0) {
                return;
            }
            let mut position = 0;
            if let Some(Ok(layout)) = if_cached(self.layout(&extent)) {
                position = layout.start_for(offset).position;
                self.start_blocks(&extent, &layout, window.saturating_sub(distance));
                if isolation == Isolation::Committed
                    && layout.stable_end < extent.end
                    && distance < window
                {
                    if_cached(self.aborted_after(extent.end));
                }
            }
            distance += extent.segment.bytes as usize - position;
            offset = extent.end;
        }
    }

    /// Starts the first blocks of an extent, as far as they fit into `window`, and keeps them in memory.
    fn start_blocks(&self, extent: &Extent, layout: &Rc<Layout>, mut window: usize) {
        let blocks = &self.tiering.reads.blocks;
        let first = Some(layout.start_for(extent.start));
        for start in std::iter::successors(first, |it| layout.start_after(it.position)) {
            let (key, bytes) =
                ((extent.segment.id, start.position), self.download_bytes(layout, start));
            if start.offset >= extent.end
                || !(1..=window).contains(&bytes)
                || !blocks.allows_read_ahead(key, bytes)
            {
                return;
            }
            window -= bytes;
            if_cached(self.block(extent, layout, start));
            // A block with a huge batch would otherwise keep out the blocks before it for ever.
            if !blocks.has_queue() {
                blocks.protect(key);
            }
        }
    }
}
