//! How far a partition has been read for a page.

use std::ops::Range;

use millrace_client::admin::OffsetSpec;

use super::cursor::END;

/// Where reading begins in the partitions for which no cursor has a position.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Newest,
    Oldest,
    Offset(i64),
    Time(i64),
}

#[derive(Default)]
pub(super) struct Reader {
    pub(super) partition: i32,
    /// The address of the leader.
    pub(super) leader: String,
    pub(super) is_backward: bool,
    /// Forward, the next offset to read. Backward, the offset after it.
    pub(super) position: Option<i64>,
    pub(super) start_offset: i64,
    pub(super) stable_offset: i64,
    pub(super) end_offset: Option<i64>,
    /// The highest rank so far. No record that is still to be read has a lower one.
    pub(super) rank: i64,
    /// The page has no room for further records of this partition.
    pub(super) is_closed: bool,
    /// How many offsets the next fetch goes back.
    pub(super) step: i64,
    pub(super) fetch_bytes: i32,
    pub(super) failure: Option<String>,
}

impl Reader {
    /// Whether to ask the leader for this offset. A poll that finds nothing new needs only the end.
    pub(super) fn needs(&self, spec: OffsetSpec) -> bool {
        self.failure.is_none()
            && match spec {
                OffsetSpec::Latest => true,
                OffsetSpec::Timestamp(_) => self.position.is_none(),
                OffsetSpec::Earliest | OffsetSpec::LastStable => self.remaining() > 0,
            }
    }

    /// Takes an answer of the leader. The end comes first.
    pub(super) fn learn(&mut self, spec: OffsetSpec, offset: i64) {
        match spec {
            OffsetSpec::Latest => {
                self.end_offset = Some(offset);
                if self.position.is_some_and(|at| at == END || (self.is_backward && at > offset)) {
                    self.position = Some(offset);
                }
            }
            OffsetSpec::Timestamp(_) if offset < 0 => self.position = self.end_offset,
            OffsetSpec::Timestamp(_) => self.position = Some(offset),
            OffsetSpec::Earliest => self.start_offset = offset,
            OffsetSpec::LastStable => self.stable_offset = offset,
        }
    }

    /// The offsets that are still to be read.
    pub(super) fn unread(&self) -> Range<i64> {
        match (self.position, self.end_offset) {
            (Some(position), Some(_)) if self.is_backward => self.start_offset..position,
            (Some(position), Some(end)) => position.max(self.start_offset)..end,
            _ => 0..0,
        }
    }

    pub(super) fn remaining(&self) -> i64 {
        let unread = self.unread();
        unread.end.saturating_sub(unread.start).max(0)
    }

    /// Whether the next record lies below the last stable offset. Only there does a fetch list the aborted transactions.
    pub(super) fn is_stable(&self) -> bool {
        let unread = self.unread();
        let next = if self.is_backward { unread.end - 1 } else { unread.start };
        next < self.stable_offset
    }

    pub(super) fn fetch_offset(&self) -> i64 {
        let unread = self.unread();
        if !self.is_backward {
            return unread.start;
        }
        let floor = if self.is_stable() { 0 } else { self.stable_offset };
        unread.end.saturating_sub(self.step).max(unread.start).max(floor)
    }

    /// Raises the rank to that of a timestamp. Since it never falls, the records of a partition stay in order.
    pub(super) fn reach(&mut self, timestamp_ms: i64) {
        let rank = if self.is_backward { timestamp_ms.saturating_neg() } else { timestamp_ms };
        self.rank = self.rank.max(rank);
    }

    /// Moves beyond these offsets.
    pub(super) fn pass(&mut self, offsets: Range<i64>) {
        if !self.is_closed {
            self.position = self.position.map(|position| {
                if self.is_backward {
                    position.min(offsets.start)
                } else {
                    position.max(offsets.end)
                }
            });
        }
    }

    /// Leaves the record at `offset`, and those that follow, to the next page.
    pub(super) fn close_at(&mut self, offset: i64) {
        self.position = Some(offset + i64::from(self.is_backward));
        self.is_closed = true;
    }
}
