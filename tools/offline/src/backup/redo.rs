//! Takes the redo records out of WAL files that the broker continues to write and recycle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_base::limits::BLOCK_BYTES;
use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::storage::write::wal_file::parse_wal_file_name;
use millrace_engine::wal::extents::WAL_FILE_BYTES_MAX;
use millrace_engine::wal::format::FormatError;
use millrace_engine::wal::replay::{RedoRecord, WalFileContent, file_sequence, parse_file};
use millrace_formats::types::{Generation, Offset, ShardId, TopicPartition};

use super::source::{list, open_direct};
use crate::chunks::read_chunks;
use crate::directory::with_path;
use crate::wal_dir;

/// Redo records, in a temporary file because there can be more than fit into memory.
pub(super) struct Redo {
    file: File,
    path: PathBuf,
    bytes: u64,
    extents: BTreeMap<TopicPartition, Vec<Extent>>,
}

/// Consecutive bytes of a segment that one WAL file has.
pub(super) struct Extent {
    /// Where they belong. It has no bytes.
    pub record: RedoRecord,
    /// The position after them in the segment.
    pub end: u64,
    /// Whether they were written before the WAL files were read. Later ones may follow a hole, unless an earlier one follows them.
    is_earlier: bool,
    /// Their position in the temporary file.
    stored_at: u64,
}

impl Extent {
    fn continues_at(&self) -> (Generation, Offset, u64) {
        (self.record.generation, self.record.segment, self.end)
    }
}

impl Redo {
    /// Creates the temporary file in a directory. It has no name, so it ends with the process.
    pub fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join("redo.tmp");
        let file = File::create_new(&path).and_then(|file| fs::remove_file(&path).map(|()| file));
        let file = file.map_err(|error| with_path(&path, &error))?;
        Ok(Self { file, path, bytes: 0, extents: BTreeMap::new() })
    }

    /// Reads the redo records of some partitions. Together with segments that are read later, they have every record that is acknowledged
    /// by now, and leave no hole. Returns the problems that it has found.
    pub fn read(
        &mut self,
        log_dirs: &[PathBuf],
        partitions: &BTreeSet<TopicPartition>,
        mut pace: impl FnMut(u64),
    ) -> io::Result<Vec<String>> {
        let mut problems = Vec::new();
        let mut dirs = Vec::new();
        // After a clean shutdown, the segments are complete.
        for dir in log_dirs.iter().filter(|dir| !dir.join(CLEAN_SHUTDOWN).exists()) {
            dirs.push(dir.clone());
            dirs.extend(wal_dir::find(dir)?.map(|link| link.path));
        }
        for dir in &dirs {
            // Logs grow after they were read, and a partition can continue in the log of another shard.
            let ends = log_ends(dir, &mut pace)?;
            for (shard, path) in wal_files(dir)? {
                let Some(content) = read_wal_file(&path, &mut pace)? else { continue };
                if let Some(position) = content.corrupt_entries.first() {
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    problems.push(format!(
                        "{name} is corrupt at position {position}: the newest records of its partitions may be missing"
                    ));
                }
                let end = ends.get(&shard).copied().unwrap_or_default();
                // A corrupt superblock has not counted for `end`.
                let is_known = content.corrupt_entries.first() != Some(&0);
                let is_earlier = |index| !is_known || (content.file_sequence, index) < end;
                let records = content.redo.into_iter().enumerate();
                let records = records.filter(|(_, (partition, _))| partitions.contains(partition));
                let records =
                    records.map(|(index, (id, record))| (id, record, is_earlier(index))).collect();
                self.store(records).map_err(|error| with_path(&self.path, &error))?;
            }
        }
        for extents in self.extents.values_mut() {
            extents.sort_by_key(|extent| (extent.record.segment, extent.record.position));
        }
        Ok(problems)
    }

    /// Stores the records of one WAL file, each with [`Extent::is_earlier`].
    fn store(&mut self, mut records: Vec<(TopicPartition, RedoRecord, bool)>) -> io::Result<()> {
        records.sort_by_key(|(partition, ..)| *partition);
        let mut writer = BufWriter::new(&self.file);
        let mut previous = None;
        for (partition, record, is_earlier) in records {
            writer.write_all(&record.bytes)?;
            let (extents, end) = (self.extents.entry(partition).or_default(), record.end());
            let (stored_at, start) =
                (self.bytes, (record.generation, record.segment, record.position));
            self.bytes += record.bytes.len() as u64;
            let is_alike =
                previous.replace((partition, is_earlier)) == Some((partition, is_earlier));
            match extents.last_mut() {
                Some(last) if is_alike && last.continues_at() == start => last.end = end,
                _ => {
                    let record = RedoRecord { bytes: Bytes::new(), ..record };
                    extents.push(Extent { record, end, is_earlier, stored_at });
                }
            }
        }
        writer.flush()
    }

    /// The valid extents of a partition, ordered by segment and position, without those that may follow a hole.
    pub fn extents(
        &self,
        partition: TopicPartition,
        is_valid: impl Fn(&RedoRecord) -> bool,
    ) -> Vec<&Extent> {
        let all = self.extents.get(&partition).into_iter().flatten();
        let mut valid: Vec<_> = all.filter(|extent| is_valid(&extent.record)).collect();
        valid.truncate(valid.iter().rposition(|it| it.is_earlier).map_or(0, |last| last + 1));
        valid
    }

    /// Reads the bytes of an extent.
    pub fn load(&self, extent: &Extent) -> io::Result<RedoRecord> {
        let len = usize::try_from(extent.end - extent.record.position).map_err(io::Error::other)?;
        let mut bytes = vec![0; len];
        let read = self.file.read_exact_at(&mut bytes, extent.stored_at);
        read.map_err(|error| with_path(&self.path, &error))?;
        Ok(RedoRecord { bytes: bytes.into(), ..extent.record.clone() })
    }
}

fn wal_files(dir: &Path) -> io::Result<Vec<(ShardId, PathBuf)>> {
    let parse = |name: String| Some((parse_wal_file_name(&name)?.0, dir.join(name)));
    Ok(list(dir)?.into_iter().filter_map(parse).collect())
}

/// How far the log of each shard has come: the sequence of its newest file, and the number of redo records in that.
fn log_ends(dir: &Path, pace: &mut impl FnMut(u64)) -> io::Result<BTreeMap<ShardId, (u64, usize)>> {
    let mut newest = BTreeMap::new();
    for (shard, path) in wal_files(dir)? {
        if let Ok(sequence) = file_sequence(&read_start(&path, BLOCK_BYTES as u64)?) {
            let known = newest.entry(shard).or_default();
            *known = (sequence, path).max(std::mem::take(known));
        }
    }
    let end = |(shard, (sequence, path)): (_, (u64, PathBuf))| {
        // A file that is gone, or is being started again, has all its records in segments.
        let content = read_wal_file(&path, pace)?;
        Ok((shard, content.map_or((sequence, 0), |it| (it.file_sequence, it.redo.len()))))
    };
    newest.into_iter().map(end).collect()
}

/// None if the file is unused or gone.
fn read_wal_file(path: &Path, pace: &mut impl FnMut(u64)) -> io::Result<Option<WalFileContent>> {
    let mut suspected = None;
    loop {
        let bytes = read_start(path, WAL_FILE_BYTES_MAX)?;
        pace(bytes.len() as u64);
        let content = match parse_file(&bytes) {
            Ok(content) => content,
            Err(FormatError::NoSuperblock) => return Ok(None),
            Err(error) => return Err(with_path(path, &io::Error::other(error))),
        };
        let corrupt = content.corrupt_entries.first().map(|at| (content.file_sequence, *at));
        // An entry also looks corrupt if the broker has overtaken the read. Then it is complete the next time.
        if corrupt.is_none() || corrupt == suspected {
            return Ok(Some(content));
        }
        suspected = corrupt;
    }
}

/// Reads the beginning of a file. A missing file is empty.
fn read_start(path: &Path, bytes_max: u64) -> io::Result<Bytes> {
    let Some(file) = open_direct(path)? else { return Ok(Bytes::new()) };
    let len = file.metadata().map_err(|error| with_path(path, &error))?.len().min(bytes_max);
    let mut bytes = Vec::with_capacity(usize::try_from(len).unwrap_or_default());
    read_chunks(&file, path, 0..len, |chunk| {
        bytes.extend_from_slice(chunk);
        true
    })?;
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use millrace_engine::storage::write::wal_file::wal_file_name;
    use millrace_engine::wal::allocator::WalPosition;
    use millrace_engine::wal::entry::{EntryBuilder, EntrySize, RedoRange};
    use millrace_formats::types::{LogId, Uuid};
    use millrace_io::memory::{AlignedSlice, Pool};

    use super::*;

    const PARTITION: TopicPartition = TopicPartition { topic_id: Uuid(7), partition: 0 };

    /// Writes the only WAL file of a shard, with ten bytes at each position of the segment.
    fn write_log(dir: &Path, shard: ShardId, file_sequence: u64, positions: &[u64]) {
        let log = LogId { partition: PARTITION, generation: 0 };
        let ranges =
            positions.iter().map(|&from| RedoRange { log, segment: 0, from, to: from + 10 });
        let size = ranges.clone().fold(EntrySize::default(), |size, range| size.with(&range));
        let position = WalPosition {
            file: 0,
            position: 0,
            file_sequence,
            entry_sequence: 0,
            begins_file: true,
        };
        let mut header = Default::default();
        let mut entry = EntryBuilder::new(&Pool::new(1 << 20), shard, position, size, &mut header);
        ranges.for_each(|range| entry.add_inline(&range, |target| target.fill(1)));
        let bytes: Vec<u8> = entry.finish().iter().flat_map(AlignedSlice::to_vec).collect();
        fs::write(dir.join(wal_file_name(shard, 0)), bytes).unwrap();
    }

    #[test]
    fn partition_that_changes_its_log_during_the_reads_has_no_hole() {
        // After each of the reads, the partition gets a record in one log and the next one in the other.
        for (reads, (from, to)) in (1..=4).flat_map(|reads| [(reads, (0, 1)), (reads, (1, 0))]) {
            let name = format!("millrace-redo-{}-{reads}-{from}", std::process::id());
            let dir = std::env::temp_dir().join(name);
            fs::create_dir_all(&dir).unwrap();
            write_log(&dir, from, 1, &[0]);
            write_log(&dir, to, 2, &[]);
            let (mut redo, mut done) = (Redo::create(&dir).unwrap(), 0);
            let append = |_| {
                done += 1;
                if done == reads {
                    write_log(&dir, from, 1, &[0, 10]);
                    write_log(&dir, to, 2, &[20]);
                }
            };
            let problems = redo.read(std::slice::from_ref(&dir), &[PARTITION].into(), append);
            assert_eq!((problems.unwrap().len(), done), (0, 4));
            let extents = redo.extents(PARTITION, |_| true);
            let end =
                extents.iter().try_fold(0, |end, it| (it.record.position == end).then_some(it.end));
            assert!(end >= Some(10), "after {reads} reads, from shard {from}");
            fs::remove_dir_all(dir).unwrap();
        }
    }
}
