//! The CRC-32C of records: computes it, and combines those of two byte strings into that of their concatenation.
//!
//! A CRC is a polynomial over GF(2) modulo [`POLYNOMIAL`], with the lowest power in the highest
//! bit. Appending `n` bytes multiplies the CRC so far by x^8n. `crc32c::crc32c_combine` computes
//! the same with matrices, which takes longer than computing the CRC of 64 KiB.

use crc_fast::{CrcAlgorithm, Digest};

/// Shorter inputs extend a checksum with `crc32c`, which needs no setup. Bytes.
const VECTORIZED_BYTES_MIN: usize = 512;

const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;
const X: u32 = 1 << 30;

/// x^(2^i) at index `i`. The powers repeat after the last one, because x^(2^31 - 1) is 1.
const POWERS: [u32; 31] = {
    let mut powers = [X; 31];
    let mut i = 1;
    while i < 31 {
        powers[i] = multiply(powers[i - 1], powers[i - 1]);
        i += 1;
    }
    powers
};

const fn multiply(a: u32, mut b: u32) -> u32 {
    let (mut product, mut bit) = (0, ONE);
    while bit != 0 {
        if a & bit != 0 {
            product ^= b;
        }
        b = if b & 1 == 1 { (b >> 1) ^ POLYNOMIAL } else { b >> 1 };
        bit >>= 1;
    }
    product
}

/// Returns the CRC-32C of a byte string with the CRC `crc` followed by `bytes`.
#[must_use]
pub fn append(crc: u32, bytes: &[u8]) -> u32 {
    if crc == 0 {
        return crc_fast::crc32_iscsi(bytes);
    }
    if bytes.len() < VECTORIZED_BYTES_MIN {
        return crc32c::crc32c_append(crc, bytes);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    digest.finalize() as u32
}

/// Returns the CRC-32C of a byte string with the CRC `crc` followed by `len` bytes with the CRC
/// `next`.
#[must_use]
pub fn combine(crc: u32, next: u32, len: usize) -> u32 {
    CrcShift::for_len(len).combine(crc, next)
}

/// The factor by which a CRC is multiplied when a given number of bytes is appended. It saves most of the work of [`combine`] if
/// the same length is appended many times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrcShift(u32);

impl CrcShift {
    /// Computes the factor for `len` appended bytes.
    #[must_use]
    pub fn for_len(len: usize) -> Self {
        let (mut shift, mut rest, mut power) = (ONE, len, 3);
        while rest > 0 {
            if rest & 1 == 1 {
                shift = multiply(POWERS[power % POWERS.len()], shift);
            }
            rest >>= 1;
            power += 1;
        }
        Self(shift)
    }

    /// Returns the CRC-32C of a byte string with the CRC `crc` followed by bytes of this length with the CRC `next`.
    #[must_use]
    pub const fn combine(self, crc: u32, next: u32) -> u32 {
        multiply(self.0, crc) ^ next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_libraries_agree_for_any_length_and_alignment() {
        let bytes: Vec<u8> =
            (0..70_000_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for len in (0..4 * VECTORIZED_BYTES_MIN).chain([4_096, 65_535, 69_000]) {
            let (part, crc) = (&bytes[len % 67..][..len], (len as u32).wrapping_mul(0x0123_4567));
            assert_eq!(append(crc, part), crc32c::crc32c_append(crc, part), "{len}");
        }
    }

    #[test]
    fn any_length_can_be_combined() {
        for len in (0..40).map(|bits| 1 << bits) {
            assert_eq!(
                combine(0x1234_5678, 9, len),
                crc32c::crc32c_combine(0x1234_5678, 9, len),
                "{len}"
            );
        }
    }

    #[test]
    fn combined_crcs_match_that_of_the_whole() {
        let bytes: Vec<u8> =
            (0..300_000_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for (middle, end) in
            [(0, 0), (0, 9), (9, 9), (1, 2), (21, 131_072), (200_000, 300_000), (7, 262_151)]
        {
            let (first, second) = (&bytes[..middle], &bytes[middle..end]);
            let combined = combine(crc32c::crc32c(first), crc32c::crc32c(second), second.len());
            assert_eq!(combined, crc32c::crc32c(&bytes[..end]), "{middle} {end}");
            assert_eq!(
                combined,
                crc32c::crc32c_combine(crc32c::crc32c(first), crc32c::crc32c(second), second.len())
            );
        }
    }
}
