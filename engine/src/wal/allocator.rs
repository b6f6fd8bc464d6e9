//! Allocates space for WAL entries, and tracks which files partitions still need.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millrace_base::limits::{BLOCK_BYTES, RECLAIM_FLUSHES, RECLAIM_FLUSHES_MAX, WAL_FILE_BYTES};
use millrace_formats::types::{Offset, ShardId, TopicPartition};

use super::erasure::{Erasure, FileErasure};

/// One file is written while the other is freed.
const FILES_MIN: usize = 2;

/// Identifies a WAL file of a shard: the number in its name.
pub type WalFileId = u32;

/// Where an entry goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalPosition {
    /// The file.
    pub file: WalFileId,
    /// Byte position in the file. For an entry that starts a file it is 0, where the superblock is written; the entry
    /// follows it.
    pub position: u64,
    /// Sequence of the file.
    pub file_sequence: u64,
    /// Index of the entry in the file.
    pub entry_sequence: u64,
    /// Whether the entry is the first of its file and needs a superblock before it.
    pub begins_file: bool,
}

#[derive(Debug)]
struct ActiveFile {
    file: WalFileId,
    sequence: u64,
    position: u64,
    entry_count: u64,
}

/// The files that a partition pins, oldest first: their sequences, and the offset that the segments must contain
/// before the pin is released.
type Pins = VecDeque<(u64, Offset)>;

/// The state of a shard's write-ahead log. Creating and writing files is up to the caller.
#[derive(Debug)]
pub struct Wal {
    shard: ShardId,
    files_max: usize,
    file_count: usize,
    free_files: VecDeque<WalFileId>,
    active_file: Option<ActiveFile>,
    /// Full files that are still needed, by sequence.
    full_files: BTreeMap<u64, WalFileId>,
    /// The files that were begun last. One of them has the highest sequence on disk, by which a start knows that no file is missing.
    newest_files: [Option<WalFileId>; FILES_MIN],
    next_sequence: u64,
    next_file: WalFileId,
    pins: BTreeMap<TopicPartition, Pins>,
    /// The oldest pin of each partition.
    oldest_pins: BTreeSet<(u64, TopicPartition)>,
    /// The sequences of the oldest and the newest file that each other shard may need.
    guest_pins: BTreeMap<ShardId, (u64, u64)>,
    is_creating_file: bool,
    /// Creating a file failed last time, or is not allowed for now.
    is_growth_blocked: bool,
    erasure: Erasure,
    /// Whether a free file is being erased. It is not among `free_files` meanwhile.
    is_erasing_file: bool,
    /// Whether the erasure waits for files that partitions pin.
    is_erasure_blocked: bool,
}

impl Wal {
    /// A log without files. It may grow to `files_max` files; the first sequence is `next_sequence`, and new files
    /// are numbered from `next_file`.
    #[must_use]
    pub fn new(shard: ShardId, files_max: usize, next_sequence: u64, next_file: WalFileId) -> Self {
        Self {
            next_file,
            shard,
            files_max: files_max.max(FILES_MIN),
            file_count: 0,
            free_files: VecDeque::new(),
            active_file: None,
            full_files: BTreeMap::new(),
            newest_files: [None; FILES_MIN],
            next_sequence,
            pins: BTreeMap::new(),
            oldest_pins: BTreeSet::new(),
            guest_pins: BTreeMap::new(),
            is_creating_file: false,
            is_growth_blocked: false,
            erasure: Erasure::default(),
            is_erasing_file: false,
            is_erasure_blocked: false,
        }
    }

    /// The shard that writes this log.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The sequence of the file in use.
    #[must_use]
    pub fn active_sequence(&self) -> Option<u64> {
        self.active_file.as_ref().map(|active| active.sequence)
    }

    /// Ends the log, and returns what erases all its entries. That is nothing while a segment lacks any of their records.
    pub fn close(&mut self) -> Vec<FileErasure> {
        if !self.pins.is_empty() || !self.guest_pins.is_empty() {
            return Vec::new();
        }
        self.begin_erasure();
        self.free_files.iter().rev().filter_map(|file| self.erasure.of_file(*file)).collect()
    }

    /// Begins to erase all entries so far, as [`Wal::next_erasure`] asks for.
    pub fn begin_erasure(&mut self) {
        self.end_file();
        self.erasure.begin(self.next_sequence);
        self.next_sequence += 1;
    }

    /// Returns what should be erased now, if anything. Does so once until the caller reports the result with [`Wal::erasure_ended`].
    /// No entry may be on its way to the disk, because the deletion of its partition frees its file.
    #[inline]
    pub fn next_erasure(&mut self) -> Option<FileErasure> {
        self.is_erasure_blocked = false;
        if self.erasure.is_finished() { None } else { self.continue_erasure() }
    }

    fn continue_erasure(&mut self) -> Option<FileErasure> {
        let is_due = |log: &Self, file: &WalFileId| log.erasure.of_file(*file).is_some();
        // Free files come first. Otherwise the next entry would continue in one of them.
        if !self.is_erasing_file
            && !self.free_files.iter().any(|file| is_due(self, file))
            && self.active_file.as_ref().is_some_and(|active| is_due(self, &active.file))
        {
            self.end_file();
        }
        self.is_erasure_blocked = self.full_files.values().any(|file| is_due(self, file));
        let is_needed_by_commits =
            self.active_file.is_none() && self.free_files.len() == 1 && self.is_erasure_blocked;
        if self.is_erasing_file || is_needed_by_commits {
            return None;
        }
        let index = self.free_files.iter().position(|file| is_due(self, file))?;
        self.is_erasing_file = true;
        self.erasure.of_file(self.free_files.remove(index)?)
    }

    /// Takes back the file from [`Wal::next_erasure`]. After a failure, only the next [`Wal::begin_erasure`] continues.
    pub fn erasure_ended(&mut self, ended: &FileErasure, is_erased: bool) {
        self.is_erasing_file = false;
        self.free_files.push_back(ended.file);
        match is_erased {
            true => self.erasure.erased(ended.file, ended.range.start),
            false => self.erasure.abandon(),
        }
    }

    /// No file of this log has a higher sequence.
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.next_sequence.saturating_sub(1)
    }

    /// Whether there is a file for entries that have to follow the file of another log with this sequence.
    #[must_use]
    pub fn can_continue_after(&self, sequence: u64) -> bool {
        self.active_sequence().is_some_and(|active| active > sequence)
            || !self.free_files.is_empty()
    }

    /// Makes further entries follow the file of another log with this sequence.
    pub fn continue_after(&mut self, sequence: u64) {
        if self.active_sequence().is_some_and(|active| active <= sequence) {
            self.end_file();
        }
        self.next_sequence = self.next_sequence.max(sequence + 1);
    }

    /// Adds a preallocated file.
    pub fn add_file(&mut self, file: WalFileId) {
        self.file_count += 1;
        self.is_creating_file = false;
        self.is_growth_blocked = false;
        self.free_files.push_back(file);
    }

    /// Notes that the file from [`Wal::next_file_to_create`] could not be created.
    pub fn file_creation_failed(&mut self) {
        self.is_creating_file = false;
        self.block_growth();
    }

    /// Stops the log from growing until a file is added. Flush pressure rises instead.
    pub fn block_growth(&mut self) {
        self.is_growth_blocked = true;
    }

    /// Returns the number of a file that should be created now, if any. Does so once until the caller reports the
    /// result with [`Wal::add_file`] or [`Wal::file_creation_failed`].
    pub fn next_file_to_create(&mut self) -> Option<WalFileId> {
        let has_spare = !self.free_files.is_empty() || self.is_erasing_file;
        if self.is_creating_file || self.file_count >= self.files_max || has_spare {
            return None;
        }
        self.is_creating_file = true;
        let file = self.next_file;
        self.next_file += 1;
        Some(file)
    }

    /// Changes how many files the log may have.
    pub fn set_files_max(&mut self, files_max: usize) {
        self.files_max = files_max.max(FILES_MIN);
    }

    /// How many files the log can give up.
    #[must_use]
    pub const fn optional_files(&self) -> usize {
        self.file_count.saturating_sub(FILES_MIN)
    }

    /// Gives up a free file if the log has too many. As for [`Wal::next_erasure`], no entry may be on its way to the disk.
    #[inline]
    pub fn next_file_to_remove(&mut self) -> Option<WalFileId> {
        if self.file_count <= self.files_max || self.newest_files.contains(&None) {
            return None;
        }
        let index =
            self.free_files.iter().position(|it| !self.newest_files.contains(&Some(*it)))?;
        let file = self.free_files.remove(index)?;
        self.file_count -= 1;
        self.erasure.erased(file, 0);
        Some(file)
    }

    /// Allocates `bytes` bytes (whole blocks) for an entry. None if all files are full.
    ///
    /// # Panics
    /// If `bytes` is not a multiple of the block size, or larger than a file.
    pub fn allocate(&mut self, bytes: u64) -> Option<WalPosition> {
        assert!(bytes.is_multiple_of(BLOCK_BYTES as u64));
        assert!(bytes + BLOCK_BYTES as u64 <= WAL_FILE_BYTES.get());
        if let Some(active) = &mut self.active_file
            && active.position + bytes <= WAL_FILE_BYTES.get()
        {
            let position = WalPosition {
                file: active.file,
                position: active.position,
                file_sequence: active.sequence,
                entry_sequence: active.entry_count,
                begins_file: false,
            };
            active.position += bytes;
            active.entry_count += 1;
            return Some(position);
        }
        let file = self.free_files.pop_front()?;
        self.end_file();
        self.newest_files = [Some(file), self.newest_files[0]];
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let position = BLOCK_BYTES as u64 + bytes;
        self.active_file = Some(ActiveFile { file, sequence, position, entry_count: 1 });
        Some(WalPosition {
            file,
            position: 0,
            file_sequence: sequence,
            entry_sequence: 0,
            begins_file: true,
        })
    }

    /// Ends the file in use, so that the next entry starts another one.
    pub fn end_file(&mut self) {
        if let Some(full) = self.active_file.take() {
            self.erasure.file_ended(full.file, full.position);
            self.full_files.insert(full.sequence, full.file);
            self.recycle_files();
        }
    }

    /// Pins the file with this sequence until the segments of `partition` contain everything before `end`. It may be a file of
    /// another log that this one [continues after](Wal::continue_after).
    pub fn pin(&mut self, partition: TopicPartition, sequence: u64, end: Offset) {
        let pins = self.pins.entry(partition).or_default();
        debug_assert!(
            pins.back().is_none_or(|last| last.0 <= sequence),
            "the records of {partition:?} continue in a file with a lower sequence"
        );
        match pins.back_mut() {
            Some(last) if last.0 == sequence => last.1 = last.1.max(end),
            Some(_) => pins.push_back((sequence, end)),
            None => {
                pins.push_back((sequence, end));
                self.oldest_pins.insert((sequence, partition));
            }
        }
    }

    /// Releases pins: the segments of `partition` durably contain everything before `flushed`.
    pub fn release(&mut self, partition: TopicPartition, flushed: Offset) {
        let Some(pins) = self.pins.get_mut(&partition) else { return };
        let oldest_before = pins.front().map(|&(sequence, _)| sequence);
        while pins.pop_front_if(|(_, end)| *end <= flushed).is_some() {}
        let oldest = pins.front().map(|&(sequence, _)| sequence);
        if oldest == oldest_before {
            return;
        }
        self.oldest_pins.extend(oldest.map(|sequence| (sequence, partition)));
        if let Some(sequence) = oldest_before {
            self.oldest_pins.remove(&(sequence, partition));
        }
        if oldest.is_none() {
            self.pins.remove(&partition);
        }
        self.recycle_files();
    }

    /// Releases all pins of a partition.
    pub fn release_all(&mut self, partition: TopicPartition) {
        self.release(partition, Offset::MAX);
    }

    /// Pins the file with this sequence for another shard, whose records it has.
    pub fn pin_for_guest(&mut self, guest: ShardId, sequence: u64) {
        self.guest_pins.entry(guest).or_insert((sequence, sequence)).1 = sequence;
    }

    /// Another shard needs no file before the one with the sequence `needed`, or none at all.
    pub fn release_for_guest(&mut self, guest: ShardId, needed: Option<u64>) {
        match (self.guest_pins.get_mut(&guest), needed) {
            (Some((oldest, newest)), Some(needed)) if needed <= *newest => {
                *oldest = needed.max(*oldest);
            }
            _ => drop(self.guest_pins.remove(&guest)),
        }
        self.recycle_files();
    }

    /// The other shards that pin a file up to the one with this sequence.
    pub fn guests_up_to(&self, sequence: u64) -> impl Iterator<Item = ShardId> {
        let pinning = self.guest_pins.iter().filter(move |(_, (oldest, _))| *oldest <= sequence);
        pinning.map(|(guest, _)| *guest)
    }

    /// The sequence of the oldest file that a partition of this shard pins.
    #[must_use]
    pub fn oldest_pin(&self) -> Option<u64> {
        self.oldest_pins.first().map(|&(sequence, _)| sequence)
    }

    fn recycle_files(&mut self) {
        let of_guests = self.guest_pins.values().map(|&(oldest, _)| oldest);
        let oldest_pin = of_guests.chain(self.oldest_pin()).min().unwrap_or(u64::MAX);
        while let Some(entry) = self.full_files.first_entry()
            && *entry.key() < oldest_pin
        {
            self.free_files.push_back(entry.remove());
        }
    }

    /// How many partitions should be flushing to their segments now, so that files can be recycled or erased. Grows with the
    /// share of full files.
    #[must_use]
    pub fn flush_pressure(&self) -> usize {
        let used = self.full_files.len() * 8;
        let cannot_grow = self.is_growth_blocked || self.file_count >= self.files_max;
        if used > 0 && self.free_files.is_empty() && cannot_grow {
            return RECLAIM_FLUSHES_MAX;
        }
        let steps = RECLAIM_FLUSHES.iter().rev();
        let mut reached = steps.skip_while(|(eighths, _)| used < self.files_max * eighths);
        reached.next().map_or(usize::from(self.is_erasure_blocked), |(_, flushes)| *flushes)
    }

    /// All partitions that pin a file, starting with those of the oldest one.
    pub fn pinned_by(&self) -> impl Iterator<Item = TopicPartition> {
        self.oldest_pins.iter().map(|&(_, partition)| partition)
    }

    /// The sequence of the oldest file that is full and still needed.
    #[must_use]
    pub fn oldest_full_file(&self) -> Option<u64> {
        self.full_files.keys().next().copied()
    }

    /// Up to `count` partitions that pin the oldest full file.
    #[must_use]
    pub fn oldest_pinned_by(&self, count: usize) -> Vec<TopicPartition> {
        self.oldest_full_file().map_or(Vec::new(), |oldest| self.pinned_up_to(oldest, count))
    }

    /// Up to `count` partitions that pin a file up to the one with the sequence `last`.
    #[must_use]
    pub fn pinned_up_to(&self, last: u64, count: usize) -> Vec<TopicPartition> {
        self.oldest_pins
            .iter()
            .take_while(|(sequence, _)| *sequence <= last)
            .map(|&(_, partition)| partition)
            .take(count)
            .collect()
    }
}
