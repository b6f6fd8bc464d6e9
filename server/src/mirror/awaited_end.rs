//! Finds the age of a copy that never catches up.

use millrace_formats::types::{Offset, TimestampMs};

/// An earlier end of the source that the copy has not reached, with its time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AwaitedEnd(Option<(Offset, TimestampMs)>);

impl AwaitedEnd {
    /// Returns the time of the latest end that the copy has reached since the last call, or 0.
    pub fn update(
        &mut self,
        source_end: Offset,
        now_ms: TimestampMs,
        copied: Offset,
    ) -> TimestampMs {
        let ends = [self.0, Some((source_end, now_ms))].into_iter().flatten();
        self.0 = ends.clone().find(|(end, _)| *end > copied);
        ends.filter(|(end, _)| *end <= copied).map(|(_, ms)| ms).fold(0, i64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_lag_does_not_age_the_copy() {
        let mut awaited = AwaitedEnd::default();
        let times = [1, 2, 3, 4, 5].map(|now| awaited.update(10 * now + 15, now, 10 * now));
        assert_eq!(times, [0, 0, 1, 0, 3]);
        assert_eq!(awaited.update(70, 6, 70), 6);
    }
}
