//! The offsets of one partition, and the order among them that always holds.

use millrace_formats::types::Offset;

/// Log start ≤ last stable offset ≤ high watermark ≤ durable end ≤ log end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOffsets {
    start: Offset,
    last_stable: Offset,
    high_watermark: Offset,
    durable: Offset,
    end: Offset,
}

impl LogOffsets {
    /// The offsets of a log whose records from `start` to `end` are durable, and replicated before `high_watermark`.
    /// `unstable` is the first offset of a transaction that is still open.
    ///
    /// # Panics
    /// If the arguments are not in order.
    #[must_use]
    pub fn new(
        start: Offset,
        high_watermark: Offset,
        end: Offset,
        unstable: Option<Offset>,
    ) -> Self {
        assert!(start <= high_watermark, "log start {start} <= high watermark {high_watermark}");
        assert!(high_watermark <= end, "high watermark {high_watermark} <= log end {end}");
        let last_stable =
            unstable.map_or(high_watermark, |first| first.clamp(start, high_watermark));
        Self { start, last_stable, high_watermark, durable: end, end }
    }

    /// Offset of the first record.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.start
    }

    /// First offset that a consumer with `read_committed` may not see yet.
    #[must_use]
    pub fn last_stable(&self) -> Offset {
        self.last_stable
    }

    /// First offset that no consumer may see yet, because an in-sync replica may lack it.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// First offset that is not on this broker's disk.
    #[must_use]
    pub fn durable(&self) -> Offset {
        self.durable
    }

    /// Offset of the next record.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.end
    }

    /// Records were appended up to `end`.
    pub fn appended(&mut self, end: Offset) {
        self.set(Self { end, ..*self });
    }

    /// Every record before `durable` is on this broker's disk.
    pub fn advance_durable(&mut self, durable: Offset) {
        self.set(Self { durable: durable.max(self.durable), ..*self });
    }

    /// Every in-sync replica has the records before `high_watermark`. `unstable` is the first offset of a transaction
    /// that is still open.
    pub fn advance_high_watermark(&mut self, high_watermark: Offset, unstable: Option<Offset>) {
        let high_watermark = high_watermark.max(self.high_watermark);
        let last_stable = unstable.map_or(high_watermark, |first| first.min(high_watermark));
        let last_stable = last_stable.max(self.last_stable);
        self.set(Self { high_watermark, last_stable, ..*self });
    }

    /// Records before `start`, or before the high watermark if that is lower, were deleted.
    pub fn advance_log_start(&mut self, start: Offset) {
        let start = start.clamp(self.start, self.high_watermark);
        self.set(Self { start, last_stable: self.last_stable.max(start), ..*self });
    }

    /// The only setter: checks the order, and that no offset moves back.
    fn set(&mut self, new: Self) {
        assert!(new.start <= new.last_stable, "{new:?}");
        assert!(new.last_stable <= new.high_watermark, "{new:?}");
        assert!(new.high_watermark <= new.durable, "{new:?}");
        assert!(new.durable <= new.end, "durable {} <= log end {}", new.durable, new.end);
        assert!(new.start >= self.start, "{new:?} after {self:?}");
        assert!(new.high_watermark >= self.high_watermark, "{new:?} after {self:?}");
        assert!(new.durable >= self.durable, "{new:?} after {self:?}");
        assert!(new.end >= self.end, "{new:?} after {self:?}");
        *self = new;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_advance_in_order() {
        let mut offsets = LogOffsets::new(5, 10, 10, None);
        offsets.appended(20);
        assert_eq!((offsets.durable(), offsets.high_watermark(), offsets.log_end()), (10, 10, 20));
        offsets.advance_durable(15);
        assert_eq!((offsets.durable(), offsets.high_watermark()), (15, 10));
        offsets.advance_high_watermark(15, Some(12));
        assert_eq!((offsets.last_stable(), offsets.high_watermark()), (12, 15));
        offsets.advance_high_watermark(13, None);
        assert_eq!((offsets.last_stable(), offsets.high_watermark()), (15, 15));
        offsets.advance_log_start(100);
        assert_eq!(offsets.log_start(), 15);
        offsets.advance_log_start(3);
        assert_eq!(offsets.log_start(), 15);
    }

    #[test]
    fn recovered_open_transactions_are_not_stable() {
        let mut offsets = LogOffsets::new(5, 10, 10, Some(7));
        assert_eq!((offsets.last_stable(), offsets.high_watermark()), (7, 10));
        offsets.advance_high_watermark(10, None);
        assert_eq!(offsets.last_stable(), 10);
        assert_eq!(LogOffsets::new(5, 10, 10, Some(3)).last_stable(), 5);
        let behind = LogOffsets::new(5, 8, 10, Some(9));
        assert_eq!((behind.last_stable(), behind.high_watermark(), behind.durable()), (8, 8, 10));
    }

    #[test]
    #[should_panic(expected = "durable 21 <= log end 20")]
    fn records_cannot_be_durable_before_they_are_appended() {
        let mut offsets = LogOffsets::new(0, 20, 20, None);
        offsets.advance_durable(21);
    }
}
