//! The variable-length integers of records.

/// Appends a zigzag-encoded varint of 1 to 5 bytes.
pub fn put_varint(out: &mut Vec<u8>, value: i32) {
    put_varlong(out, i64::from(value));
}

/// Appends a zigzag-encoded varint of 1 to 10 bytes.
pub fn put_varlong(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, zigzag(value));
}

/// Appends an unsigned varint of 1 to 10 bytes, which KIP-482 uses for lengths.
pub fn put_unsigned(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value as u8 & 0x7f) | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// The size in bytes of `value` as encoded by [`put_varlong`].
#[must_use]
pub const fn varlong_bytes(value: i64) -> usize {
    let bits = 64 - (zigzag(value) | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

/// Removes a zigzag-encoded varint of at most 5 bytes from the start of `rest`. Returns `None` if
/// it is truncated or too long. As in Kafka, bits beyond the 32nd are ignored.
#[inline(always)]
pub fn take_varint(rest: &mut &[u8]) -> Option<i32> {
    take_record_varint(rest, false)
}

/// Like [`take_varint`]. With `is_strict` it refuses further bits, which librdkafka does not ignore and franz-go refuses.
#[inline(always)]
pub(super) fn take_record_varint(rest: &mut &[u8], is_strict: bool) -> Option<i32> {
    let raw = take_limited(rest, 5, if is_strict { 0x0f } else { 0x7f })? as u32;
    Some((raw >> 1) as i32 ^ -((raw & 1) as i32))
}

/// Removes a zigzag-encoded varint of at most 10 bytes from the start of `rest`.
#[inline(always)]
pub fn take_varlong(rest: &mut &[u8]) -> Option<i64> {
    take_record_varlong(rest, false)
}

/// Like [`take_varlong`]. With `is_strict` it refuses bits beyond the 64th.
#[inline(always)]
pub(super) fn take_record_varlong(rest: &mut &[u8], is_strict: bool) -> Option<i64> {
    let raw = take_limited(rest, 10, if is_strict { 0x01 } else { 0x7f })?;
    Some((raw >> 1) as i64 ^ -((raw & 1) as i64))
}

/// Removes an unsigned varint of at most `bytes_max` bytes from the start of `rest`.
#[inline(always)]
pub fn take_unsigned(rest: &mut &[u8], bytes_max: u32) -> Option<u64> {
    take_limited(rest, bytes_max, 0x7f)
}

/// `last_max` is the largest value of the last byte of a varint with `bytes_max` bytes.
#[inline(always)]
fn take_limited(rest: &mut &[u8], bytes_max: u32, last_max: u8) -> Option<u64> {
    let (&first, mut left) = rest.split_first()?;
    let mut value = u64::from(first & 0x7f);
    let mut byte = first;
    let mut count = 1;
    while byte >= 0x80 {
        if count == bytes_max {
            return None;
        }
        let (&next, after) = left.split_first()?;
        left = after;
        byte = next;
        value |= u64::from(byte & 0x7f) << (7 * count);
        count += 1;
        if count == bytes_max && byte > last_max {
            return None;
        }
    }
    *rest = left;
    Some(value)
}

const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_match_kafka() {
        let table: &[(i64, &[u8])] = &[
            (0, &[0]),
            (-1, &[1]),
            (1, &[2]),
            (63, &[0x7e]),
            (-64, &[0x7f]),
            (64, &[0x80, 0x01]),
            (i64::from(i32::MAX), &[0xfe, 0xff, 0xff, 0xff, 0x0f]),
            (i64::from(i32::MIN), &[0xff, 0xff, 0xff, 0xff, 0x0f]),
            (i64::MIN, &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]),
        ];
        for &(value, form) in table {
            let mut out = Vec::new();
            put_varlong(&mut out, value);
            assert_eq!(out, form, "{value}");
            assert_eq!(varlong_bytes(value), form.len(), "{value}");
            assert_eq!(take_varlong(&mut &out[..]), Some(value));
            if let Ok(small) = i32::try_from(value) {
                assert_eq!(take_varint(&mut &out[..]), Some(small));
            }
        }
    }

    #[test]
    fn truncated_and_overlong_varints_are_rejected() {
        assert_eq!(take_varint(&mut &[0x80, 0x80, 0x80, 0x80, 0x80, 0x00][..]), None);
        assert_eq!(take_varint(&mut &[0x80, 0x80][..]), None);
        assert_eq!(take_varlong(&mut &[0x80; 11][..]), None);
        assert_eq!(take_varint(&mut &[][..]), None);
        let mut rest = &[0x80_u8][..];
        assert_eq!(take_varint(&mut rest), None);
        assert_eq!(rest.len(), 1, "a failed read removes nothing");
    }
}
