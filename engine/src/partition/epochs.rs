//! The start offsets of a partition's leader epochs (KIP-101), and their file `leader-epoch-checkpoint`.

use std::fmt::Write;

use millrace_formats::types::{LeaderEpoch, Offset};

use crate::log::text_file::{TextFileError, format_header, parse_entry_lines};

/// Name of the file in the directory of the partition.
pub const FILE_NAME: &str = "leader-epoch-checkpoint";

const VERSION: i32 = 0;

/// A leader epoch and the offset of the first batch appended in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochStart {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// Offset of its first batch.
    pub start_offset: Offset,
}

/// The end of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest known epoch that is not greater than the requested one, or -1.
    pub epoch: LeaderEpoch,
    /// The offset after its last record, or -1.
    pub end_offset: Offset,
}

impl EpochEnd {
    /// The epoch is unknown.
    pub const UNKNOWN: Self = Self { epoch: -1, end_offset: -1 };
}

/// The leader epochs of one partition. Both epochs and start offsets increase. If a method returns that something
/// has changed, the file has to be written again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderEpochs {
    starts: Vec<EpochStart>,
}

impl LeaderEpochs {
    /// All known epochs, oldest first.
    #[must_use]
    pub fn starts(&self) -> &[EpochStart] {
        &self.starts
    }

    /// The latest epoch.
    #[must_use]
    pub fn latest(&self) -> Option<EpochStart> {
        self.starts.last().copied()
    }

    /// Starts `epoch` at `start_offset`, and removes entries that contradict it. Negative arguments are ignored.
    /// Returns whether anything has changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        if epoch < 0 || start_offset < 0 {
            return false;
        }
        if let Some(latest) = self.latest()
            && latest.epoch == epoch
            && start_offset >= latest.start_offset
        {
            return false;
        }
        while let Some(last) = self.starts.last()
            && (last.epoch >= epoch || last.start_offset >= start_offset)
        {
            self.starts.pop();
        }
        self.starts.push(EpochStart { epoch, start_offset });
        true
    }

    /// The end of `epoch` in a log that ends at `log_end_offset`.
    #[must_use]
    pub fn end_offset(&self, epoch: LeaderEpoch, log_end_offset: Offset) -> EpochEnd {
        if epoch == EpochEnd::UNKNOWN.epoch {
            return EpochEnd::UNKNOWN;
        }
        if self.latest().is_some_and(|latest| latest.epoch == epoch) {
            return EpochEnd { epoch, end_offset: log_end_offset };
        }
        let above = self.starts.partition_point(|start| start.epoch <= epoch);
        let Some(next) = self.starts.get(above) else { return EpochEnd::UNKNOWN };
        let at_most = above.checked_sub(1).and_then(|i| self.starts.get(i));
        // An epoch that is older than all known ones ends where the first of them starts.
        let known = at_most.map_or(epoch, |start| start.epoch);
        EpochEnd { epoch: known, end_offset: next.start_offset }
    }

    /// The epoch in which the record at `offset` was written, or will be.
    #[must_use]
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let above = self.starts.partition_point(|start| start.start_offset <= offset);
        above.checked_sub(1).and_then(|i| self.starts.get(i)).map(|start| start.epoch)
    }

    /// Whether the batch at `offset` can have this epoch. Deleting records removes the starts of their epochs, but the batches
    /// may remain in a segment that has later records too.
    #[must_use]
    pub fn is_consistent(&self, epoch: LeaderEpoch, offset: Offset) -> bool {
        match self.epoch_of(offset) {
            Some(known) => known == epoch,
            None => self.starts.first().is_some_and(|first| epoch <= first.epoch),
        }
    }

    /// Removes epochs that start at `end_offset` or later. Returns whether anything has changed.
    pub fn truncate_end(&mut self, end_offset: Offset) -> bool {
        let before = self.starts.len();
        if end_offset >= 0 {
            let keep = self.starts.partition_point(|start| start.start_offset < end_offset);
            self.starts.truncate(keep);
        }
        self.starts.len() != before
    }

    /// Removes epochs without records from the end of a follower's log, because the next leader does not know them. A log whose records
    /// have all expired keeps its last epoch: with it, a leader finds out where it has diverged.
    pub fn remove_unused(&mut self, log_start: Offset, log_end: Offset) {
        let has_expired = log_start == log_end && log_end > 0;
        self.truncate_end(log_end.saturating_add(has_expired.into()));
    }

    /// Removes epochs that end before `start_offset`. The first remaining one starts there. Returns whether
    /// anything has changed.
    pub fn truncate_start(&mut self, start_offset: Offset) -> bool {
        let above = self.starts.partition_point(|start| start.start_offset <= start_offset);
        let Some(first) = above.checked_sub(1) else { return false };
        let mut changed = first > 0;
        self.starts.drain(..first);
        if let Some(start) = self.starts.first_mut() {
            changed |= start.start_offset != start_offset;
            start.start_offset = start_offset;
        }
        changed
    }

    /// Removes all epochs.
    pub fn clear(&mut self) {
        self.starts.clear();
    }

    /// The content of the file.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format_header(VERSION, self.starts.len());
        for start in &self.starts {
            // Writing to a string cannot fail.
            writeln!(text, "{} {}", start.epoch, start.start_offset).unwrap_or_default();
        }
        text
    }

    /// Parses the content of the file. Like in Kafka, entries are removed if later ones contradict them.
    pub fn from_text(text: &str) -> Result<Self, TextFileError> {
        let mut epochs = Self::default();
        for (line, fields) in parse_entry_lines(text, VERSION)? {
            let malformed = || TextFileError::MalformedLine(line);
            let mut fields = fields.split_whitespace();
            let mut field = || fields.next().ok_or_else(malformed);
            let epoch = field()?.parse().map_err(|_| malformed())?;
            let start_offset = field()?.parse().map_err(|_| malformed())?;
            if field().is_ok() || epoch < 0 || start_offset < 0 {
                return Err(malformed());
            }
            epochs.assign(epoch, start_offset);
        }
        Ok(epochs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(starts: &[(i32, i64)]) -> LeaderEpochs {
        let mut epochs = LeaderEpochs::default();
        for &(epoch, offset) in starts {
            epochs.assign(epoch, offset);
        }
        epochs
    }

    fn listed(epochs: &LeaderEpochs) -> Vec<(i32, i64)> {
        epochs.starts().iter().map(|s| (s.epoch, s.start_offset)).collect()
    }

    #[test]
    fn assign_keeps_epochs_and_offsets_rising() {
        type Starts = [(i32, i64)];
        let table: &[(&Starts, &Starts)] = &[
            (&[(0, 0), (1, 10)], &[(0, 0), (1, 10)]),
            (&[(1, 10), (1, 20)], &[(1, 10)]),
            (&[(1, 10), (1, 5)], &[(1, 5)]),
            (&[(1, 10), (3, 10)], &[(3, 10)]),
            (&[(1, 10), (2, 20), (3, 30), (2, 15)], &[(1, 10), (2, 15)]),
            (&[(1, 10), (2, 20), (4, 5)], &[(4, 5)]),
            (&[(-1, 0), (0, -1)], &[]),
        ];
        for (given, expected) in table {
            assert_eq!(&listed(&epochs(given)), expected, "{given:?}");
        }
    }

    #[test]
    fn end_offsets() {
        let known = epochs(&[(2, 10), (4, 20), (7, 30)]);
        for (asked, epoch, end_offset) in
            [(7, 7, 99), (8, -1, -1), (-1, -1, -1), (5, 4, 30), (4, 4, 30), (3, 2, 20), (1, 1, 10)]
        {
            assert_eq!(known.end_offset(asked, 99), EpochEnd { epoch, end_offset }, "{asked}");
        }
        assert_eq!(LeaderEpochs::default().end_offset(0, 99), EpochEnd::UNKNOWN);
    }

    #[test]
    fn truncation() {
        let known = epochs(&[(2, 10), (4, 20), (7, 30)]);
        for (end, expected) in [(31, 3), (30, 2), (11, 1), (10, 0), (-1, 3)] {
            let mut cut = known.clone();
            assert_eq!(cut.truncate_end(end), expected < 3, "{end}");
            assert_eq!(cut.starts().len(), expected, "{end}");
        }
        for (start, expected) in [
            (5, vec![(2, 10), (4, 20), (7, 30)]),
            (10, vec![(2, 10), (4, 20), (7, 30)]),
            (15, vec![(2, 15), (4, 20), (7, 30)]),
            (20, vec![(4, 20), (7, 30)]),
            (50, vec![(7, 50)]),
        ] {
            let mut cut = known.clone();
            assert_eq!(cut.truncate_start(start), expected != listed(&known), "{start}");
            assert_eq!(listed(&cut), expected, "{start}");
        }
    }

    #[test]
    fn epoch_of_an_offset() {
        let known = epochs(&[(2, 10), (4, 20)]);
        for (offset, epoch) in [(9, None), (10, Some(2)), (19, Some(2)), (20, Some(4))] {
            assert_eq!(known.epoch_of(offset), epoch);
        }
    }

    #[test]
    fn deleted_records_have_the_first_known_epoch_or_an_older_one() {
        let mut known = epochs(&[(2, 10), (4, 20)]);
        known.truncate_start(15);
        for (epoch, offset, expected) in [
            (2, 10, true),
            (1, 5, true),
            (3, 14, false),
            (2, 15, true),
            (1, 15, false),
            (4, 20, true),
        ] {
            assert_eq!(known.is_consistent(epoch, offset), expected, "epoch {epoch} at {offset}");
        }
        assert!(!LeaderEpochs::default().is_consistent(0, 0));
    }

    #[test]
    fn text_is_kafkas() {
        let known = epochs(&[(0, 0), (3, 17)]);
        assert_eq!(known.to_text(), "0\n2\n0 0\n3 17\n");
        assert_eq!(LeaderEpochs::from_text(&known.to_text()), Ok(known));
        assert_eq!(LeaderEpochs::from_text(""), Ok(LeaderEpochs::default()));
        for bad in ["1\n0\n", "0\n2\n0 0\n", "0\n1\n0 0 0\n", "0\n1\nx 0\n", "x", "0\n1\n-1 0\n"] {
            assert!(LeaderEpochs::from_text(bad).is_err(), "{bad:?}");
        }
    }
}
