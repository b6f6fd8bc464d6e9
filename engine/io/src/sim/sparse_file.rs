//! The content of a simulated file, in blocks that clones share until they are changed.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use millrace_base::limits::BLOCK_BYTES;

use super::hash::hash_combine;

/// The unit in which the disk writes atomically, in bytes: a power failure tears writes at its multiples.
pub(super) const SECTOR_BYTES: usize = 512;

const BLOCK: u64 = BLOCK_BYTES as u64;

static ZERO_BLOCK: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// A block, with its cached hash. The hash of a block of zeros is 0.
#[derive(Debug, Clone)]
struct Block {
    bytes: [u8; BLOCK_BYTES],
    fingerprint: Cell<Option<u64>>,
}

impl Block {
    fn zeros() -> Rc<Self> {
        Rc::new(Self { bytes: [0; BLOCK_BYTES], fingerprint: Cell::new(Some(0)) })
    }

    /// Returns the bytes for a change, which clones do not see.
    fn bytes_mut(self: &mut Rc<Self>) -> &mut [u8; BLOCK_BYTES] {
        let block = Rc::make_mut(self);
        block.fingerprint.set(None);
        &mut block.bytes
    }

    fn fingerprint(&self) -> u64 {
        let cached = self.fingerprint.get();
        let fingerprint = cached.unwrap_or_else(|| {
            let (words, _) = self.bytes.as_chunks();
            words.iter().fold(0, |hash, word| hash_combine(hash, u64::from_be_bytes(*word)))
        });
        self.fingerprint.set(Some(fingerprint));
        fingerprint
    }
}

/// The content of a file. Blocks that were never written are not stored.
#[derive(Debug, Clone, Default)]
pub(super) struct SparseFile {
    len: u64,
    blocks: BTreeMap<u64, Rc<Block>>,
}

impl SparseFile {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// The end of the last stored block. There are only zeros after it.
    pub(super) fn written_end(&self) -> u64 {
        self.blocks.last_key_value().map_or(0, |(block, _)| ((block + 1) * BLOCK).min(self.len))
    }

    /// Truncates the file or extends it with zeros.
    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.blocks.split_off(&len.div_ceil(BLOCK));
            let inside = usize::try_from(len % BLOCK).unwrap_or_default();
            if let Some(last) = self.blocks.get_mut(&(len / BLOCK))
                && inside > 0
            {
                last.bytes_mut()[inside..].fill(0);
            }
        }
        self.len = len;
    }

    /// Extends the file with zeros if it is shorter than `len` bytes.
    pub(super) fn extend_to(&mut self, len: u64) {
        self.len = self.len.max(len);
    }

    /// Writes `bytes`, extending the file if necessary.
    pub(super) fn write(&mut self, position: u64, bytes: &[u8]) {
        self.extend_to(position + bytes.len() as u64);
        let (mut at, mut rest) = (position, bytes);
        while !rest.is_empty() {
            let start = usize::try_from(at % BLOCK).unwrap_or_default();
            let (part, remaining) = rest.split_at(rest.len().min(BLOCK_BYTES - start));
            self.write_within_block(at, part);
            at += part.len() as u64;
            rest = remaining;
        }
    }

    /// Writes `part`, which must not cross a block boundary.
    fn write_within_block(&mut self, at: u64, part: &[u8]) {
        let start = usize::try_from(at % BLOCK).unwrap_or_default();
        let block = match self.blocks.entry(at / BLOCK) {
            Entry::Occupied(block) => block.into_mut(),
            // Blocks that are not stored read as zeros already.
            Entry::Vacant(_) if *part == ZERO_BLOCK[..part.len()] => return,
            Entry::Vacant(vacant) => vacant.insert(Block::zeros()),
        };
        block.bytes_mut()[start..start + part.len()].copy_from_slice(part);
    }

    /// Writes only the sectors for which `keep` returns true. It is called with ascending sector numbers. The
    /// length is the same as after a complete write.
    pub(super) fn write_sectors(
        &mut self,
        position: u64,
        bytes: &[u8],
        mut keep: impl FnMut(u64) -> bool,
    ) {
        self.extend_to(position + bytes.len() as u64);
        let sector_bytes = SECTOR_BYTES as u64;
        let (mut at, mut rest) = (position, bytes);
        while !rest.is_empty() {
            let to_sector_end = sector_bytes - at % sector_bytes;
            let len = rest.len().min(usize::try_from(to_sector_end).unwrap_or_default());
            let (part, remaining) = rest.split_at(len);
            if keep(at / sector_bytes) {
                self.write_within_block(at, part);
            }
            at += len as u64;
            rest = remaining;
        }
    }

    /// Reads `len` bytes at `position`, or fewer at the end of the file.
    pub(super) fn read(&self, position: u64, len: usize) -> Vec<u8> {
        let available = self.len.saturating_sub(position);
        let len = len.min(usize::try_from(available).unwrap_or(usize::MAX));
        let mut bytes = vec![0; len];
        let mut filled = 0;
        while filled < len {
            let at = position + filled as u64;
            let start = usize::try_from(at % BLOCK).unwrap_or_default();
            let count = (len - filled).min(BLOCK_BYTES - start);
            if let Some(block) = self.blocks.get(&(at / BLOCK)) {
                bytes[filled..filled + count].copy_from_slice(&block.bytes[start..start + count]);
            }
            filled += count;
        }
        bytes
    }

    /// A hash of everything that programs can see of the file.
    pub(super) fn fingerprint(&self) -> u64 {
        let blocks = self.blocks.iter().map(|(number, block)| (*number, block.fingerprint()));
        let nonzero = blocks.filter(|(_, fingerprint)| *fingerprint != 0);
        let sizes = hash_combine(hash_combine(0, self.len), self.written_end());
        nonzero.fold(sizes, |hash, (number, fingerprint)| {
            hash_combine(hash_combine(hash, number), fingerprint)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_matches_a_vector() {
        let mut file = SparseFile::default();
        let mut model = Vec::new();
        let mut prng = super::super::prng::Prng::new(3);
        for step in 0..500_u64 {
            let (at, len) = (prng.index(20_000), prng.index(9_000));
            match prng.below(4) {
                0 => {
                    file.set_len(at as u64);
                    model.resize(at, 0);
                }
                _ => {
                    let bytes = vec![step as u8; len];
                    file.write(at as u64, &bytes);
                    model.resize(model.len().max(at + len), 0);
                    model[at..at + len].copy_from_slice(&bytes);
                }
            }
            assert_eq!(file.len(), model.len() as u64);
            let written_end = usize::try_from(file.written_end()).unwrap();
            assert!(model[written_end..].iter().all(|&byte| byte == 0));
            assert_eq!(file.read(0, 100_000), model);
            let from = prng.index(25_000);
            let expected = model.get(from..).unwrap_or_default();
            let expected = &expected[..expected.len().min(777)];
            assert_eq!(file.read(from as u64, 777), expected);
        }
    }

    #[test]
    fn fingerprint_depends_on_the_content_only() {
        let mut file = SparseFile::default();
        file.write(0, &[7; 10_000]);
        let (before, copy) = (file.fingerprint(), file.clone());
        file.write(5_000, &[8]);
        assert_ne!(file.fingerprint(), before);
        assert_eq!(copy.fingerprint(), before);
        file.write(5_000, &[7]);
        assert_eq!(file.fingerprint(), before);
        file.extend_to(10_001);
        assert_ne!(file.fingerprint(), before);
        // The position of a byte counts, too.
        let at = |position| {
            let mut file = SparseFile::default();
            file.extend_to(20_000);
            file.write(position, &[1]);
            file.write(16_384, &[1]);
            file.fingerprint()
        };
        let all = [at(0), at(1), at(8), at(4_096), at(8_192)];
        let distinct: std::collections::BTreeSet<_> = all.into_iter().collect();
        assert_eq!(distinct.len(), all.len());
    }

    #[test]
    fn torn_write_writes_whole_sectors() {
        let mut file = SparseFile::default();
        file.write_sectors(256, &[1; 2000], |sector| sector % 2 == 1);
        let bytes = file.read(0, 4096);
        assert_eq!(bytes.len(), 2256);
        for (i, &byte) in bytes.iter().enumerate() {
            assert_eq!(byte == 1, (i / 512) % 2 == 1 && i >= 256, "{i}");
        }
    }
}
