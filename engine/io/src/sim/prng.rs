//! A pseudorandom number generator: xoshiro256** (Blackman and Vigna), seeded by splitmix64.

use millrace_formats::splitmix::SplitMix64;

/// A deterministic generator: the same seed gives the same numbers on every machine.
#[derive(Debug, Clone)]
pub struct Prng([u64; 4]);

impl Prng {
    /// Creates a generator. Any seed is good, including 0.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut seeds = SplitMix64::new(seed);
        Self(std::array::from_fn(|_| seeds.next_u64()))
    }

    /// Returns 64 random bits.
    pub fn next_u64(&mut self) -> u64 {
        let [a, b, c, d] = &mut self.0;
        let result = b.wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let shifted = *b << 17;
        *c ^= *a;
        *d ^= *b;
        *b ^= *c;
        *a ^= *d;
        *c ^= shifted;
        *d = d.rotate_left(45);
        result
    }

    /// Returns a number below `bound`.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0);
        let wide = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(wide >> 64).expect("the upper half of a product of two u64")
    }

    /// Returns an index into a sequence of `len` elements.
    ///
    /// # Panics
    /// If `len` is 0.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("below a usize")
    }

    /// Returns true with probability 1 / `one_in`.
    pub fn one_in(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_match_the_reference_and_are_uniform() {
        let mut prng = Prng::new(0);
        // From the authors' reference implementation, seeded by splitmix64 with 0.
        assert_eq!(prng.next_u64(), 0x99ec_5f36_cb75_f2b4);
        assert_eq!(prng.next_u64(), 0xbf6e_1f78_4956_452a);
        let mut counts = [0_u32; 10];
        for _ in 0..10_000 {
            counts[prng.index(10)] += 1;
        }
        assert!(counts.iter().all(|&count| (850..1150).contains(&count)), "{counts:?}");
    }
}
