//! Takes the redo records out of WAL files that the broker continues to write and recycle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_engine::limits::BLOCK_BYTES;
use millrace_engine::log::clean_shutdown::CLEAN_SHUTDOWN;
use millrace_engine::storage::write::wal_file::parse_wal_file_name;
use millrace_engine::types::{Generation, Offset, ShardId, TopicPartition};
use millrace_engine::wal::extents::WAL_FILE_BYTES_MAX;
use millrace_engine::wal::format::FormatError;
use millrace_engine::wal::replay::{RedoRecord, WalFileContent, file_sequence, parse_file};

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
            // The newest file of a shard still grows after it was read. A later file would follow a hole.
            let newest = newest_sequences(dir)?;
            for (shard, path) in wal_files(dir)? {
                let sequence_max = newest.get(&shard).copied().unwrap_or_default();
                let Some(content) = read_wal_file(&path, sequence_max, &mut pace)? else {
                    continue;
                };
                if let Some(position) = content.corrupt_entries.first() {
                    let name = path.file_name().unwrap_or_default().to_string_lossy();
                    problems.push(format!(
                        "{name} is corrupt at position {position}: the newest records of its partitions may be missing"
                    ));
                }
                let mut records = content.redo;
                records.retain(|(partition, _)| partitions.contains(partition));
                self.store(records).map_err(|error| with_path(&self.path, &error))?;
            }
        }
        for extents in self.extents.values_mut() {
            extents.sort_by_key(|extent| (extent.record.segment, extent.record.position));
        }
        Ok(problems)
    }

    /// Stores the records of one WAL file.
    fn store(&mut self, mut records: Vec<(TopicPartition, RedoRecord)>) -> io::Result<()> {
        records.sort_by_key(|(partition, _)| *partition);
        let mut writer = BufWriter::new(&self.file);
        let mut previous = None;
        for (partition, record) in records {
            writer.write_all(&record.bytes)?;
            let (extents, end) = (self.extents.entry(partition).or_default(), record.end());
            let (stored_at, start) =
                (self.bytes, (record.generation, record.segment, record.position));
            self.bytes += record.bytes.len() as u64;
            let is_same_partition = previous.replace(partition) == Some(partition);
            match extents.last_mut() {
                Some(last) if is_same_partition && last.continues_at() == start => last.end = end,
                _ => {
                    let record = RedoRecord { bytes: Bytes::new(), ..record };
                    extents.push(Extent { record, end, stored_at });
                }
            }
        }
        writer.flush()
    }

    /// The extents of a partition, ordered by segment and position.
    pub fn extents(&self, partition: TopicPartition) -> &[Extent] {
        self.extents.get(&partition).map(Vec::as_slice).unwrap_or_default()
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

/// The highest file sequence of each shard.
fn newest_sequences(dir: &Path) -> io::Result<BTreeMap<ShardId, u64>> {
    let mut newest = BTreeMap::new();
    for (shard, path) in wal_files(dir)? {
        if let Ok(sequence) = file_sequence(&read_start(&path, BLOCK_BYTES as u64)?) {
            let known = newest.entry(shard).or_default();
            *known = sequence.max(*known);
        }
    }
    Ok(newest)
}

/// None if the file is unused, gone, or newer than `sequence_max`.
fn read_wal_file(
    path: &Path,
    sequence_max: u64,
    pace: &mut impl FnMut(u64),
) -> io::Result<Option<WalFileContent>> {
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
        // A corrupt superblock has not counted for `sequence_max`.
        if content.file_sequence > sequence_max && corrupt.is_none_or(|(_, at)| at > 0) {
            return Ok(None);
        }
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
