//! Random mutations of valid inputs, for runs without coverage guidance.

use millrace_formats::codec::Sampler;

/// Values at which lengths, counts and offsets are likely to break.
pub const BOUNDARY_VALUES: [u64; 12] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0x8000,
    0xffff,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    0x7fff_ffff_ffff_ffff,
];
/// Maximum size of an input in bytes.
const INPUT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of mutations per input.
const MUTATIONS_MAX: u64 = 6;

/// Generates mutated inputs. The same seed gives the same sequence.
pub struct Mutator {
    rng: Sampler,
    inputs: Vec<Vec<u8>>,
}

impl Mutator {
    /// Creates a generator that mutates the given inputs.
    ///
    /// # Panics
    /// If `inputs` is empty.
    #[must_use]
    pub fn new(seed: u64, inputs: Vec<Vec<u8>>) -> Self {
        assert!(!inputs.is_empty());
        Self { rng: Sampler::new(seed), inputs }
    }

    fn below(&mut self, bound: usize) -> usize {
        (self.rng.next() % bound.max(1) as u64) as usize
    }

    /// Returns the next mutated input.
    pub fn next_input(&mut self) -> Vec<u8> {
        let mut bytes = self.choose_input();
        for _ in 0..=self.rng.next() % MUTATIONS_MAX {
            self.mutate(&mut bytes);
        }
        bytes.truncate(INPUT_BYTES_MAX);
        bytes
    }

    fn choose_input(&mut self) -> Vec<u8> {
        let at = self.below(self.inputs.len());
        self.inputs[at].clone()
    }

    fn mutate(&mut self, bytes: &mut Vec<u8>) {
        let at = self.below(bytes.len() + 1);
        let end = (at + 1 + self.below(32)).min(bytes.len());
        match self.rng.next() % 8 {
            0 => bytes.iter_mut().skip(at).take(1).for_each(|b| *b ^= 1 << (end % 8)),
            1 => {
                let value = self.rng.next() as u8;
                bytes.iter_mut().skip(at).take(1).for_each(|b| *b = value);
            }
            2 => self.write_boundary_value(bytes, at),
            3 => bytes.truncate(at),
            4 if at < end => drop(bytes.drain(at..end)),
            5 if at < end => {
                let piece = bytes[at..end].to_vec();
                bytes.splice(at..at, piece);
            }
            6 => {
                let other = self.choose_input();
                let from = self.below(other.len() + 1);
                bytes.truncate(at);
                bytes.extend_from_slice(&other[from..]);
            }
            _ => {
                let random: Vec<u8> = (0..=end % 16).map(|_| self.rng.next() as u8).collect();
                bytes.splice(at..at, random);
            }
        }
    }

    /// Overwrites 1, 2, 4 or 8 bytes with a boundary value or a neighbour of one.
    fn write_boundary_value(&mut self, bytes: &mut [u8], at: usize) {
        let edge = BOUNDARY_VALUES[self.below(BOUNDARY_VALUES.len())];
        let beside = edge.wrapping_add(self.rng.next() % 3).wrapping_sub(1);
        let width = 1 << self.below(4);
        let number = beside.to_be_bytes();
        for (place, byte) in bytes.iter_mut().skip(at).zip(&number[8 - width..]) {
            *place = *byte;
        }
    }
}
