//! Finds the latest record of each key with an external merge sort, for logs with more keys than the offset map holds.
//!
//! [`KeySorter`] numbers the records that have a key, and sorts their hashes into runs, which the caller stores. [`RunMerger`] reads
//! the runs back, and sets a bit in a [`RecordBitmap`] for each record that is not superseded. The bitmap goes by these numbers,
//! because the offsets of a compacted log have large gaps.

use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use millrace_base::limits::{BLOCK_BYTES, READ_BYTES_MAX, SORTED_RUN_ENTRIES_MAX};
use millrace_formats::types::Offset;
use siphasher::sip128::SipHasher13;

use super::KeyIndex;

/// 96 bits of a key's hash, followed by the 32 bits of its record's number. Runs are in descending order, so the latest record of
/// a key comes first.
pub type Entry = u128;

/// Size of an entry in a stored run, where it is big-endian.
pub const ENTRY_BYTES: usize = size_of::<Entry>();

/// Divides the memory of a cleaning. Seven eighths are for a run and later for the bitmap, so there are a few hundred runs at
/// most. The rest is for the buffers of the merge.
#[derive(Debug, Clone, Copy)]
pub struct SortLimits {
    /// A cleaning ends with the batch in which it reaches so many records, including those of the clean part.
    pub records_max: u32,
    run_entries: usize,
    buffers_bytes: usize,
}

impl SortLimits {
    /// The limits for so much memory, and so much disk space for runs.
    #[must_use]
    pub fn new(memory_bytes: usize, disk_bytes: u64) -> Self {
        let buffers_bytes = memory_bytes / 8;
        let bytes = memory_bytes - buffers_bytes;
        let records = (bytes as u64).saturating_mul(8).min(disk_bytes / ENTRY_BYTES as u64);
        Self {
            // This leaves numbers for the rest of that batch.
            records_max: records.min(u64::from(u32::MAX / 2)) as u32,
            run_entries: (bytes / ENTRY_BYTES).clamp(1, SORTED_RUN_ENTRIES_MAX.get()),
            buffers_bytes,
        }
    }

    /// How many bytes of a run the merge reads at a time, if there are so many runs.
    #[must_use]
    pub fn read_bytes(&self, runs: usize) -> usize {
        let blocks = self.buffers_bytes / runs.max(1) / BLOCK_BYTES;
        (blocks * BLOCK_BYTES).clamp(BLOCK_BYTES, READ_BYTES_MAX.get())
    }
}

/// The records that a sorter was given.
#[derive(Debug, Default)]
struct Numbering {
    records: u32,
    /// The first so many are in the clean part.
    clean_records: u32,
    /// The number of records before the end of each segment that is covered completely.
    segment_ends: BTreeMap<Offset, u32>,
    latest_offset: Offset,
}

impl Numbering {
    /// As with an offset map, only a dirty record supersedes others.
    const fn supersedes(&self, newer: Entry, older: Entry) -> bool {
        newer >> u32::BITS == older >> u32::BITS && newer as u32 >= self.clean_records
    }
}

/// Sorts the keys of a log into runs. It needs all records, from the first one of the log on.
#[derive(Debug)]
pub struct KeySorter {
    hasher: SipHasher13,
    limits: SortLimits,
    first_dirty_offset: Offset,
    numbering: Numbering,
    run: Vec<Entry>,
    is_run_complete: bool,
    /// Set only between batches, because the offsets within a batch do not tell the rewrite reliably which records were numbered.
    is_full: bool,
    /// The entries that arrive until the caller has stored the complete run.
    overflow: Vec<Entry>,
}

impl KeySorter {
    /// Creates a sorter. Hashes depend on the random `seed`, so that clients cannot choose two keys with the same hash.
    #[must_use]
    pub fn new(limits: SortLimits, seed: u128, first_dirty_offset: Offset) -> Self {
        Self {
            hasher: SipHasher13::new_with_key(&seed.to_be_bytes()),
            limits,
            first_dirty_offset,
            numbering: Numbering { latest_offset: -1, ..Numbering::default() },
            run: Vec::with_capacity(limits.run_entries),
            is_run_complete: false,
            is_full: false,
            overflow: Vec::new(),
        }
    }

    /// The run that has to be stored now, if there is one.
    #[must_use]
    pub fn complete_run(&self) -> Option<&[Entry]> {
        self.is_run_complete.then_some(&self.run)
    }

    /// Discards the complete run, which has been stored.
    pub fn begin_run(&mut self) {
        self.run.clear();
        self.run.append(&mut self.overflow);
        self.is_run_complete = false;
    }

    /// Completes the last run.
    pub fn finish(&mut self) {
        self.sort_run();
        self.is_run_complete = !self.run.is_empty();
    }

    /// Frees the memory for runs, and starts to merge the `runs` that were stored.
    #[must_use]
    pub fn into_merger(self, runs: usize) -> RunMerger {
        drop((self.run, self.overflow));
        let bits = vec![0; self.numbering.records.div_ceil(u64::BITS) as usize];
        RunMerger {
            buffers: vec![VecDeque::new(); runs],
            heads: BinaryHeap::with_capacity(runs),
            drained: (0..runs).collect(),
            last_kept: None,
            bitmap: RecordBitmap { numbering: self.numbering, bits, next: 0 },
        }
    }

    fn sort_run(&mut self) {
        self.run.sort_unstable_by(|a, b| b.cmp(a));
        self.run.dedup_by(|older, newer| self.numbering.supersedes(*newer, *older));
    }

    fn push(&mut self, key: &[u8], offset: Offset) {
        let number = self.numbering.records;
        self.numbering.records += 1;
        let is_clean = offset < self.first_dirty_offset && number == self.numbering.clean_records;
        self.numbering.clean_records += u32::from(is_clean);
        let entry = self.hasher.hash(key).as_u128() << u32::BITS | Entry::from(number);
        if self.is_run_complete {
            return self.overflow.push(entry);
        }
        self.run.push(entry);
        if self.run.len() >= self.limits.run_entries {
            self.sort_run();
            // If most of its records were superseded, the run takes more.
            self.is_run_complete = self.run.len() > self.limits.run_entries / 2;
        }
    }
}

impl KeyIndex for KeySorter {
    fn insert(&mut self, records: &[(&[u8], Offset)]) -> bool {
        if self.is_full {
            return records.is_empty();
        }
        records.iter().for_each(|(key, offset)| self.push(key, *offset));
        true
    }

    fn advance(&mut self, offset: Offset) {
        self.numbering.latest_offset = self.numbering.latest_offset.max(offset);
        self.is_full = self.numbering.records >= self.limits.records_max;
    }

    fn finish_segment(&mut self, next_offset: Offset) {
        self.advance(next_offset - 1);
        self.numbering.segment_ends.insert(next_offset, self.numbering.records);
    }
}

/// Merges the runs of a [`KeySorter`].
#[derive(Debug)]
pub struct RunMerger {
    /// For each run, the entries that were read and follow its head.
    buffers: Vec<VecDeque<Entry>>,
    /// The next entry of each run, with the index of that run.
    heads: BinaryHeap<(Entry, usize)>,
    /// The runs that have to be read before the merge can continue.
    drained: VecDeque<usize>,
    last_kept: Option<Entry>,
    bitmap: RecordBitmap,
}

impl RunMerger {
    /// The index of the run to read next. None if the merge is complete.
    #[must_use]
    pub fn drained_run(&self) -> Option<usize> {
        self.drained.front().copied()
    }

    /// Takes the next entries of the drained run, or none at its end, and merges until another run is drained.
    pub fn refill(&mut self, bytes: &[u8]) {
        if let Some(run) = self.drained.pop_front()
            && let Some(buffer) = self.buffers.get_mut(run)
        {
            let (entries, _) = bytes.as_chunks::<ENTRY_BYTES>();
            buffer.extend(entries.iter().copied().map(Entry::from_be_bytes));
            self.heads.extend(buffer.pop_front().map(|entry| (entry, run)));
        }
        while self.drained.is_empty()
            && let Some(mut head) = self.heads.peek_mut()
        {
            let (entry, run) = *head;
            if !self.last_kept.is_some_and(|kept| self.bitmap.numbering.supersedes(kept, entry)) {
                self.bitmap.set(entry as u32);
                self.last_kept = Some(entry);
            }
            if let Some(next) = self.buffers.get_mut(run).and_then(VecDeque::pop_front) {
                head.0 = next;
            } else {
                PeekMut::pop(head);
                self.drained.push_back(run);
            }
        }
    }

    /// The result of the complete merge.
    #[must_use]
    pub fn into_bitmap(self) -> RecordBitmap {
        self.bitmap
    }
}

/// Has a bit for each record that a [`KeySorter`] was given, which is set unless the record is superseded.
#[derive(Debug)]
pub struct RecordBitmap {
    numbering: Numbering,
    bits: Vec<u64>,
    /// The number of the record that the rewrite reads next.
    next: u32,
}

impl RecordBitmap {
    /// The last offset that the bitmap covers.
    #[must_use]
    pub const fn latest_offset(&self) -> Offset {
        self.numbering.latest_offset
    }

    /// Whether the next record is the latest one of its key. It has to be called once for each record that the sorter was given.
    pub fn is_next_latest(&mut self) -> bool {
        let number = self.next;
        self.next = number.saturating_add(1);
        let word = self.bits.get((number / u64::BITS) as usize);
        word.is_none_or(|word| word >> (number % u64::BITS) & 1 == 1)
    }

    /// Whether the rewrite has counted as many records as the sorter, at the end of the segment before `next_offset`.
    #[must_use]
    pub fn is_in_step(&self, next_offset: Offset) -> bool {
        let Numbering { segment_ends, records, .. } = &self.numbering;
        self.next == *segment_ends.get(&next_offset).unwrap_or(records)
    }

    fn set(&mut self, number: u32) {
        if let Some(word) = self.bits.get_mut((number / u64::BITS) as usize) {
            *word |= 1 << (number % u64::BITS);
        }
    }
}
