//! The expected content of the topic. It can be saved to a JSON file, so that a later invocation can verify the records
//! again after a restart or a crash.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use millrace_formats::deprecated::json::{self, Document};
use millrace_formats::user_file::{self, FileFormat};
use serde::{Deserialize, Serialize};

use super::ranges::RangeSet;

const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExpectedState {
    pub format: u32,
    pub id: u64,
    pub topic: String,
    /// Writing ended normally, so there are no records after those listed here.
    pub finished: bool,
    pub partitions: BTreeMap<i32, ExpectedPartition>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ExpectedPartition {
    pub start_offset: i64,
    /// Number of the next record.
    pub next: u64,
    pub acknowledged: RangeSet,
    /// Records that the broker rejected. They must not exist.
    pub rejected: RangeSet,
    /// Records that were read at least once. They must exist from then on.
    pub seen: RangeSet,
    /// Offsets of acknowledged records, as `(first number, last number + 1, offset of the first)`.
    pub offsets: Vec<(u64, u64, i64)>,
}

impl ExpectedPartition {
    /// Records the acknowledgement of `from..to`. `offset` is that of the first record, if the broker returned it.
    pub fn acknowledge(&mut self, from: u64, to: u64, offset: Option<i64>) {
        self.acknowledged.insert(from, to);
        let Some(offset) = offset else { return };
        if let Some((first, end, first_offset)) = self.offsets.last_mut()
            && *end == from
            && *first_offset + (from - *first) as i64 == offset
        {
            *end = to;
            return;
        }
        self.offsets.push((from, to, offset));
    }

    /// The offset in the acknowledgement of record `number`.
    pub fn offset_of(&self, number: u64) -> Option<i64> {
        let at = self.offsets.partition_point(|range| range.1 <= number);
        let (first, _, offset) = self.offsets.get(at).filter(|range| range.0 <= number)?;
        Some(offset + (number - first) as i64)
    }
}

impl ExpectedState {
    pub fn new(id: u64, topic: &str, starts: &BTreeMap<i32, i64>) -> Self {
        let partition_state =
            |start: i64| ExpectedPartition { start_offset: start, ..ExpectedPartition::default() };
        Self {
            format: FORMAT,
            id,
            topic: topic.into(),
            finished: false,
            partitions: starts.iter().map(|(id, start)| (*id, partition_state(*start))).collect(),
        }
    }

    pub fn load(path: &Path) -> io::Result<Self> {
        let text = user_file::read(path, FileFormat::SavedResult).map_err(io::Error::other)?;
        let expected: Self =
            json::from_slice(Document::VerifyState, text.as_bytes()).map_err(io::Error::other)?;
        if expected.format != FORMAT {
            let text = format!("unsupported format {} (expected {FORMAT})", expected.format);
            return Err(io::Error::other(text));
        }
        Ok(expected)
    }

    /// Replaces the file atomically.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(self).map_err(io::Error::other)?)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    }

    pub fn acknowledged_records(&self) -> u64 {
        self.partitions.values().map(|partition_state| partition_state.acknowledged.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_of_consecutive_ranges_are_merged() {
        let mut partition_state = ExpectedPartition::default();
        partition_state.acknowledge(0, 10, Some(100));
        partition_state.acknowledge(10, 15, Some(110));
        partition_state.acknowledge(15, 20, None);
        partition_state.acknowledge(20, 30, Some(125));
        assert_eq!(partition_state.offsets, [(0, 15, 100), (20, 30, 125)]);
        assert_eq!(partition_state.acknowledged.len(), 30);
        for (number, offset) in
            [(0, Some(100)), (14, Some(114)), (15, None), (20, Some(125)), (30, None)]
        {
            assert_eq!(partition_state.offset_of(number), offset, "{number}");
        }
    }

    #[test]
    fn saved_state_is_loaded() {
        let mut expected = ExpectedState::new(9, "t", &BTreeMap::from([(0, 5), (1, 0)]));
        if let Some(partition_state) = expected.partitions.get_mut(&0) {
            partition_state.acknowledge(0, 3, Some(5));
            partition_state.seen.insert(0, 2);
        }
        let path = std::env::temp_dir().join(format!("expected-state-{}.json", std::process::id()));
        expected.save(&path).expect("saves");
        assert_eq!(ExpectedState::load(&path).expect("loads"), expected);
        fs::remove_file(&path).expect("is there");
    }
}
