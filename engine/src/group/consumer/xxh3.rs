//! The 64-bit XXH3 hash without a seed, as `doc/xxhash_spec.md` of xxHash defines it, for inputs of 4 bytes and more.

const PRIME32: [u64; 3] = [0x9e37_79b1, 0x85eb_ca77, 0xc2b2_ae3d];
const PRIME64: [u64; 5] = [
    0x9e37_79b1_85eb_ca87,
    0xc2b2_ae3d_27d4_eb4f,
    0x1656_67b1_9e37_79f9,
    0x85eb_ca77_c2b2_ae63,
    0x27d4_eb2f_1656_67c5,
];
const STRIPE_BYTES: usize = 64;
const BLOCK_STRIPES: usize = 16;

const SECRET: [u8; 192] = [
    0xb8, 0xfe, 0x6c, 0x39, 0x23, 0xa4, 0x4b, 0xbe, 0x7c, 0x01, 0x81, 0x2c, 0xf7, 0x21, 0xad, 0x1c,
    0xde, 0xd4, 0x6d, 0xe9, 0x83, 0x90, 0x97, 0xdb, 0x72, 0x40, 0xa4, 0xa4, 0xb7, 0xb3, 0x67, 0x1f,
    0xcb, 0x79, 0xe6, 0x4e, 0xcc, 0xc0, 0xe5, 0x78, 0x82, 0x5a, 0xd0, 0x7d, 0xcc, 0xff, 0x72, 0x21,
    0xb8, 0x08, 0x46, 0x74, 0xf7, 0x43, 0x24, 0x8e, 0xe0, 0x35, 0x90, 0xe6, 0x81, 0x3a, 0x26, 0x4c,
    0x3c, 0x28, 0x52, 0xbb, 0x91, 0xc3, 0x00, 0xcb, 0x88, 0xd0, 0x65, 0x8b, 0x1b, 0x53, 0x2e, 0xa3,
    0x71, 0x64, 0x48, 0x97, 0xa2, 0x0d, 0xf9, 0x4e, 0x38, 0x19, 0xef, 0x46, 0xa9, 0xde, 0xac, 0xd8,
    0xa8, 0xfa, 0x76, 0x3f, 0xe3, 0x9c, 0x34, 0x3f, 0xf9, 0xdc, 0xbb, 0xc7, 0xc7, 0x0b, 0x4f, 0x1d,
    0x8a, 0x51, 0xe0, 0x4b, 0xcd, 0xb4, 0x59, 0x31, 0xc8, 0x9f, 0x7e, 0xc9, 0xd9, 0x78, 0x73, 0x64,
    0xea, 0xc5, 0xac, 0x83, 0x34, 0xd3, 0xeb, 0xc3, 0xc5, 0x81, 0xa0, 0xff, 0xfa, 0x13, 0x63, 0xeb,
    0x17, 0x0d, 0xdd, 0x51, 0xb7, 0xf0, 0xda, 0x49, 0xd3, 0x16, 0x55, 0x26, 0x29, 0xd4, 0x68, 0x9e,
    0x2b, 0x16, 0xbe, 0x58, 0x7d, 0x47, 0xa1, 0xfc, 0x8f, 0xf8, 0xb8, 0xd1, 0x7a, 0xd0, 0x31, 0xce,
    0x45, 0xcb, 0x3a, 0x8f, 0x95, 0x16, 0x04, 0x28, 0xaf, 0xd7, 0xfb, 0xca, 0xbb, 0x4b, 0x40, 0x7e,
];

pub(super) fn xxh3(data: &[u8]) -> u64 {
    let length = data.len();
    let start = (length as u64).wrapping_mul(PRIME64[0]);
    let mix = |at, secret| mix(word(data, at), word(data, at + 8), secret);
    match length {
        ..=8 => hash_short(data),
        9..=16 => {
            let low = word(data, 0) ^ word(&SECRET, 24) ^ word(&SECRET, 32);
            let high = word(data, length - 8) ^ word(&SECRET, 40) ^ word(&SECRET, 48);
            finish(length as u64, [low.swap_bytes(), high, fold(low, high)].into_iter())
        }
        17..=128 => {
            let pair = |n| [mix(16 * n, 32 * n), mix(length - 16 * (n + 1), 32 * n + 16)];
            finish(start, (0..length.div_ceil(32)).flat_map(pair))
        }
        129..=240 => {
            let first = finish(start, (0..8).map(|n| mix(16 * n, 16 * n)));
            let rest = (8..length / 16).map(|n| mix(16 * n, 16 * (n - 8) + 3));
            finish(first, rest.chain([mix(length - 16, 119)]))
        }
        _ => {
            let sums = accumulate(data);
            finish(start, (0..4).map(|n| self::mix(sums[2 * n], sums[2 * n + 1], 11 + 16 * n)))
        }
    }
}

fn hash_short(data: &[u8]) -> u64 {
    const FACTOR: u64 = 0x9fb2_1c65_1e98_df25;
    let half = |bytes: Option<&[u8; 4]>| u64::from(bytes.map_or(0, |b| u32::from_le_bytes(*b)));
    let input = half(data.first_chunk()) << 32 | half(data.last_chunk());
    let hash = input ^ word(&SECRET, 8) ^ word(&SECRET, 16);
    let hash = (hash ^ hash.rotate_left(49) ^ hash.rotate_left(24)).wrapping_mul(FACTOR);
    let hash = (hash ^ ((hash >> 35) + data.len() as u64)).wrapping_mul(FACTOR);
    hash ^ (hash >> 28)
}

fn accumulate(data: &[u8]) -> [u64; 8] {
    let ([a, b, c], [d, e, f, g, h]) = (PRIME32, PRIME64);
    let mut sums = [c, d, e, f, g, b, h, a];
    let add_stripe = |sums: &mut [u64; 8], at: usize, secret: usize| {
        for n in 0..8 {
            let value = word(data, at + 8 * n);
            let keyed = value ^ word(&SECRET, secret + 8 * n);
            sums[n ^ 1] = sums[n ^ 1].wrapping_add(value);
            sums[n] = sums[n].wrapping_add((keyed & 0xffff_ffff) * (keyed >> 32));
        }
    };
    for stripe in 0..(data.len() - 1) / STRIPE_BYTES {
        add_stripe(&mut sums, stripe * STRIPE_BYTES, stripe % BLOCK_STRIPES * 8);
        if (stripe + 1).is_multiple_of(BLOCK_STRIPES) {
            for (n, sum) in sums.iter_mut().enumerate() {
                *sum = (*sum ^ (*sum >> 47) ^ word(&SECRET, 128 + 8 * n)).wrapping_mul(PRIME32[0]);
            }
        }
    }
    add_stripe(&mut sums, data.len() - STRIPE_BYTES, 121);
    sums
}

fn word(bytes: &[u8], at: usize) -> u64 {
    bytes[at..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word))
}

fn mix(low: u64, high: u64, secret: usize) -> u64 {
    fold(low ^ word(&SECRET, secret), high ^ word(&SECRET, secret + 8))
}

fn fold(one: u64, other: u64) -> u64 {
    let product = u128::from(one) * u128::from(other);
    product as u64 ^ (product >> 64) as u64
}

fn finish(start: u64, terms: impl Iterator<Item = u64>) -> u64 {
    let hash = terms.fold(start, u64::wrapping_add);
    let hash = (hash ^ (hash >> 37)).wrapping_mul(0x1656_6791_9e37_79f9);
    hash ^ (hash >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_equal_those_of_the_library_that_kafka_uses() {
        let data: Vec<u8> = (0..251).cycle().take(2_200).collect();
        let hashes = (4..=data.len()).map(|length| xxh3(&data[..length]));
        // The same sum, computed with hash4j 0.22.
        assert_eq!(hashes.fold(0, u64::wrapping_add), 0x4890_b42e_a050_8437);
    }
}
