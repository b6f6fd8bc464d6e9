//! Random values of all field types, for tests and as seeds for fuzzing.

use super::{Records, Str};
use crate::splitmix::SplitMix64;
use crate::types::Uuid;
use bytes::Bytes;

/// Generates random values. The same seed gives the same values.
#[derive(Debug, Clone)]
pub struct Sampler {
    random: SplitMix64,
    depth: u32,
}

impl Sampler {
    /// Creates a generator from a seed.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { random: SplitMix64::new(seed), depth: 0 }
    }

    /// Returns 64 random bits.
    pub const fn next(&mut self) -> u64 {
        self.random.next_u64()
    }

    /// Returns true with a probability of 1 in `n`.
    pub const fn one_in(&mut self, n: u64) -> bool {
        self.next().is_multiple_of(n)
    }

    /// The length of an array. Nested arrays are shorter.
    pub fn count(&mut self) -> usize {
        if self.one_in(6) {
            0
        } else {
            1 + (self.next() % if self.depth > 1 { 2 } else { 3 }) as usize
        }
    }

    /// Generates values one nesting level deeper.
    pub fn nested<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> T {
        self.depth += 1;
        let made = make(self);
        self.depth -= 1;
        made
    }

    /// A boolean.
    pub const fn bool(&mut self) -> bool {
        self.one_in(2)
    }

    /// A byte.
    pub const fn i8(&mut self) -> i8 {
        self.next() as i8
    }

    /// A signed 16-bit integer.
    pub const fn i16(&mut self) -> i16 {
        self.next() as i16
    }

    /// An unsigned 16-bit integer.
    pub const fn u16(&mut self) -> u16 {
        self.next() as u16
    }

    /// A signed 32-bit integer.
    pub const fn i32(&mut self) -> i32 {
        self.next() as i32
    }

    /// An unsigned 32-bit integer.
    pub const fn u32(&mut self) -> u32 {
        self.next() as u32
    }

    /// A signed 64-bit integer.
    pub const fn i64(&mut self) -> i64 {
        self.next().cast_signed()
    }

    /// A finite number.
    pub fn f64(&mut self) -> f64 {
        f64::from(self.i32()) / 8.0
    }

    /// A UUID.
    pub fn uuid(&mut self) -> Uuid {
        Uuid(u128::from(self.next()) << 64 | u128::from(self.next()))
    }

    /// Text, which is sometimes empty, not ASCII, or too long for a one-byte length.
    pub fn text(&mut self) -> Str {
        match self.next() % 8 {
            0 => Str::default(),
            1 => Str::from("größer-als-ascii-✓"),
            2 if self.one_in(8) => Str::from("x".repeat(127 + (self.next() % 200) as usize)),
            _ => Str::from(format!("text-{:x}", self.next() >> 40)),
        }
    }

    /// A short byte string.
    pub fn bytes(&mut self) -> Bytes {
        let count = self.next() % 40;
        (0..count).map(|_| self.next() as u8).collect()
    }

    /// Bytes for a records field, which are sometimes long enough not to be copied.
    pub fn records(&mut self) -> Records {
        if self.one_in(4) {
            Records::from(Bytes::from(vec![self.next() as u8; super::ZERO_COPY_BYTES_MIN + 7]))
        } else {
            Records::from(self.bytes())
        }
    }
}
