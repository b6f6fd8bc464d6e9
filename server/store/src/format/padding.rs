//! Gives a JSON document a chosen CRC-32C, with trailing white space.

/// Each position has a space or a tab. Their effects on the checksum are linearly independent, so 32 positions reach every value.
const POSITIONS: usize = 32;

/// Appends the white space with which `json` has the checksum `wanted`.
pub(super) fn pad_to_checksum(json: &[u8], wanted: u32) -> Vec<u8> {
    let padding = |tabs: u32| -> [u8; POSITIONS] {
        std::array::from_fn(|bit| if tabs >> bit & 1 == 0 { b' ' } else { b'\t' })
    };
    let start = crc32c::crc32c(json);
    let checksum = |tabs| crc32c::crc32c_append(start, &padding(tabs));
    // Gaussian elimination. A row has a change of the checksum, and the tabs that cause it.
    let mut rows = Vec::<(u32, u32)>::new();
    let reduce = |rows: &[(u32, u32)], first: (u32, u32)| {
        rows.iter().fold(first, |it, row| it.min((it.0 ^ row.0, it.1 ^ row.1)))
    };
    for tab in (0..POSITIONS).map(|bit| 1 << bit) {
        rows.push(reduce(&rows, (checksum(tab) ^ checksum(0), tab)));
    }
    let (_, tabs) = reduce(&rows, (wanted ^ checksum(0), 0));
    [json, &padding(tabs)].concat()
}
