//! Converts a journal file, the write-ahead log of release 0.1, to a WAL file.
//!
//! The two formats have the same layout. A journal file has other magic numbers and versions, and padding where an item has its
//! generation. The conversion therefore replaces the frames and keeps every other byte in its place. It does not judge entries: one that is
//! torn or corrupt stays so, and recovery treats it like any other.

use millrace_base::limits::BLOCK_BYTES;
use millrace_formats::types::{Generation, TopicPartition, Uuid};
use rkyv::rancor::Error;

use super::format::{
    EntryHeader, FORMAT_VERSION, FormatError, Superblock, entry_archive, payload_offset,
    read_frame, write_entry_header, write_superblock,
};

const SUPERBLOCK_MAGIC: u64 = u64::from_be_bytes(*b"millrJ01");
const ENTRY_MAGIC: u64 = u64::from_be_bytes(*b"millrE01");
/// Version 1 has only inline items, and is otherwise the same.
const VERSION_MAX: u32 = 2;

/// A journal file, as the WAL file that it becomes.
#[derive(Debug)]
pub struct ConvertedJournal<'a> {
    /// The journal file up to the end of its last entry.
    content: &'a [u8],
    /// The new frames with their positions, in ascending order.
    frames: Vec<(usize, Vec<u8>)>,
}

impl<'a> ConvertedJournal<'a> {
    /// Converts a whole journal file. `generation_of` returns the generation of a partition's log.
    ///
    /// # Errors
    /// If nothing was ever written to the file, or it has an unknown version.
    pub fn new(
        journal: &'a [u8],
        generation_of: impl Fn(TopicPartition) -> Generation,
    ) -> Result<Self, FormatError> {
        let mut frames = Vec::new();
        let file_sequence = match read_superblock(journal) {
            Some(Superblock { format_version: found, .. }) if found > VERSION_MAX => {
                return Err(FormatError::UnsupportedVersion { found });
            }
            Some(superblock) => {
                let superblock = Superblock { format_version: FORMAT_VERSION, ..superblock };
                let mut block = vec![0; BLOCK_BYTES];
                write_superblock(&superblock, &mut block);
                frames.push((0, block));
                superblock.file_sequence
            }
            None => {
                read_header(journal, BLOCK_BYTES).ok_or(FormatError::NoSuperblock)?.file_sequence
            }
        };
        let (mut at, mut end) = (BLOCK_BYTES, BLOCK_BYTES);
        while at < journal.len() {
            // Entries after one without a valid header are converted too, so that recovery reports the corruption.
            let header = read_header(journal, at);
            let Some(mut header) = header.filter(|it| it.file_sequence == file_sequence) else {
                at += BLOCK_BYTES;
                continue;
            };
            for item in &mut header.items {
                let topic_id = Uuid::from_bytes(item.topic_id);
                item.generation =
                    generation_of(TopicPartition { topic_id, partition: item.partition });
            }
            let archive = entry_archive(&header);
            let mut frame = vec![0; payload_offset(archive.len())];
            write_entry_header(&archive, &mut frame);
            let bytes = usize::try_from(header.entry_bytes).unwrap_or(usize::MAX);
            end = at + bytes.min(journal.len()).max(frame.len()).next_multiple_of(BLOCK_BYTES);
            frames.push((at, frame));
            at = end;
        }
        Ok(Self { content: journal.get(..end).unwrap_or(journal), frames })
    }

    /// Length of the WAL file in bytes. It ends with the last entry.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.content.len()
    }

    /// Fills `target` with the bytes of the WAL file from `position` on, and with zeros after its end.
    pub fn read_at(&self, position: usize, target: &mut [u8]) {
        target.fill(0);
        let frames = self.frames.iter().map(|(at, frame)| (*at, frame.as_slice()));
        for (at, part) in [(0, self.content)].into_iter().chain(frames) {
            let from = part.get(position.saturating_sub(at)..).unwrap_or_default();
            let to = target.get_mut(at.saturating_sub(position)..).unwrap_or_default();
            to.iter_mut().zip(from).for_each(|(to, from)| *to = *from);
        }
    }
}

fn read_superblock(journal: &[u8]) -> Option<Superblock> {
    let archive = read_frame(SUPERBLOCK_MAGIC, journal.get(..BLOCK_BYTES)?)?;
    rkyv::from_bytes::<Superblock, Error>(&archive).ok()
}

fn read_header(journal: &[u8], position: usize) -> Option<EntryHeader> {
    let archive = read_frame(ENTRY_MAGIC, journal.get(position..)?)?;
    rkyv::from_bytes::<EntryHeader, Error>(&archive).ok()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::wal::format::EntryItem;
    use crate::wal::replay::parse_file;

    const ENTRY_BYTES: usize = 2 * BLOCK_BYTES;
    const GENERATION: Generation = 9;

    fn entry(file_sequence: u64, entry_sequence: u64, generation: Generation) -> Vec<u8> {
        let payload = [0x55; 5_000];
        let item = EntryItem {
            topic_id: [1; 16],
            partition: 2,
            generation,
            segment: 3,
            position: entry_sequence * 5_000,
            bytes: 5_000,
            is_out_of_line: false,
        };
        let archive = entry_archive(&EntryHeader {
            file_sequence,
            entry_sequence,
            entry_bytes: ENTRY_BYTES as u64,
            payload_bytes: 5_000,
            payload_crc: crc32c::crc32c(&payload),
            items: vec![item],
        });
        let mut entry = vec![0; payload_offset(archive.len())];
        write_entry_header(&archive, &mut entry);
        entry.extend(payload);
        entry.resize(ENTRY_BYTES, 0);
        entry
    }

    /// A WAL file with three entries, and one that is left from its previous use.
    fn wal_file(format_version: u32, generation: Generation) -> Vec<u8> {
        let mut file = vec![0; BLOCK_BYTES];
        write_superblock(&Superblock { format_version, shard: 1, file_sequence: 7 }, &mut file);
        for (file_sequence, entry_sequence) in [(7, 0), (7, 1), (7, 2), (4, 3)] {
            file.extend(entry(file_sequence, entry_sequence, generation));
        }
        file
    }

    /// The same as a journal file.
    fn journal(version: u32) -> Vec<u8> {
        let mut file = wal_file(version, 0);
        file[..8].copy_from_slice(b"millrJ01");
        file[BLOCK_BYTES..]
            .chunks_mut(ENTRY_BYTES)
            .for_each(|it| it[..8].copy_from_slice(b"millrE01"));
        file
    }

    fn convert(journal: &[u8], part_bytes: usize) -> Result<Bytes, FormatError> {
        let converted = ConvertedJournal::new(journal, |_| GENERATION)?;
        let mut file = vec![0xff; converted.bytes()];
        for (index, part) in file.chunks_mut(part_bytes).enumerate() {
            converted.read_at(index * part_bytes, part);
        }
        Ok(file.into())
    }

    #[test]
    fn journal_file_becomes_the_wal_file_with_the_same_entries() {
        let expected = &wal_file(FORMAT_VERSION, GENERATION)[..BLOCK_BYTES + 3 * ENTRY_BYTES];
        for (version, part_bytes) in [(1, 50), (2, BLOCK_BYTES), (2, 1 << 20)] {
            assert_eq!(convert(&journal(version), part_bytes).unwrap(), expected);
        }
        assert_eq!(convert(&journal(3), 50), Err(FormatError::UnsupportedVersion { found: 3 }));
        assert_eq!(convert(&[0; 3 * BLOCK_BYTES], 50), Err(FormatError::NoSuperblock));
        assert_eq!(convert(&[], 50), Err(FormatError::NoSuperblock));
    }

    #[test]
    fn corruption_and_truncation_have_the_same_effect_as_in_a_wal_file() {
        let content = |file: Result<Bytes, FormatError>| {
            let content = file.and_then(|file| parse_file(&file))?;
            Ok::<_, FormatError>((content.file_sequence, content.redo, content.corrupt_entries))
        };
        let (journal, wal_file) = (journal(2), wal_file(FORMAT_VERSION, GENERATION));
        let blocks = (0..journal.len()).step_by(BLOCK_BYTES);
        for at in blocks.flat_map(|block| [0, 9, 13, 20, 200].map(|at| block + at)) {
            let flipped = |file: &[u8]| {
                let mut file = file.to_vec();
                file[at] ^= 0x10;
                Bytes::from(file)
            };
            let converted = content(convert(&flipped(&journal), BLOCK_BYTES));
            assert_eq!(converted, content(Ok(flipped(&wal_file))), "flipped at {at}");
            let converted = content(convert(&journal[..at], BLOCK_BYTES));
            assert_eq!(converted, content(Ok(wal_file[..at].to_vec().into())), "truncated at {at}");
        }
    }
}
