//! The hash function of traces and fingerprints.

/// Adds a word to a hash. The hash of zeros is 0.
pub(super) fn hash_combine(hash: u64, word: u64) -> u64 {
    (hash ^ word).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23)
}
