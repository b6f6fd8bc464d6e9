//! Recognizes DEFLATE streams (RFC 1951) on which all decoders agree.
//!
//! libdeflate accepts reserved symbols and the unused codewords of incomplete Huffman codes, which zlib refuses. Neither can occur in a block
//! whose own codes are complete and have no reserved symbols, and its header shows that.

/// The flag of the last block, and the type of a block with codes of its own.
const FINAL_DYNAMIC_BLOCK: usize = 0b101;
const LITERAL_SYMBOLS_MAX: usize = 286;
const DISTANCE_SYMBOLS_MAX: usize = 30;
const CODEWORD_BITS_MAX: u8 = 15;
/// The precode encodes the codeword lengths of the other two codes.
const PRECODE_BITS_MAX: u8 = 7;
const PRECODE_ORDER: [usize; 19] =
    [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15];

/// Whether the stream is one block with complete codes of its own, and without reserved symbols. Its content may still be invalid.
pub(super) fn is_one_regular_block(stream: &[u8]) -> bool {
    has_regular_header(&mut Bits { stream, position: 0 }).unwrap_or(false)
}

fn has_regular_header(bits: &mut Bits<'_>) -> Option<bool> {
    let (kind, literals, distances) = (bits.take(3)?, 257 + bits.take(5)?, 1 + bits.take(5)?);
    if kind != FINAL_DYNAMIC_BLOCK
        || literals > LITERAL_SYMBOLS_MAX
        || distances > DISTANCE_SYMBOLS_MAX
    {
        return Some(false);
    }
    let precode = read_precode(bits)?;
    let mut lengths = [0; LITERAL_SYMBOLS_MAX + DISTANCE_SYMBOLS_MAX];
    let lengths = lengths.get_mut(..literals + distances)?;
    let mut filled = 0;
    while filled < lengths.len() {
        let (symbol, width) = *precode.get(bits.peek(PRECODE_BITS_MAX)?)?;
        bits.position += usize::from(width);
        let (length, count) = match symbol {
            16 => (*lengths.get(filled.checked_sub(1)?)?, 3 + bits.take(2)?),
            17 => (0, 3 + bits.take(3)?),
            18 => (0, 11 + bits.take(7)?),
            length => {
                *lengths.get_mut(filled)? = length;
                filled += 1;
                continue;
            }
        };
        lengths.get_mut(filled..filled + count)?.fill(length);
        filled += count;
    }
    let (literals, distances) = lengths.split_at(literals);
    Some(is_complete(literals) && is_complete(distances))
}

/// Returns the symbol and the length of its codeword for each value of the next bits, or `None` unless the code is complete.
fn read_precode(bits: &mut Bits<'_>) -> Option<[(u8, u8); 1 << PRECODE_BITS_MAX]> {
    let mut lengths = [0; PRECODE_ORDER.len()];
    for symbol in PRECODE_ORDER.into_iter().take(4 + bits.take(4)?) {
        *lengths.get_mut(symbol)? = bits.take(3)? as u8;
    }
    if !is_complete(&lengths) {
        return None;
    }
    let mut table = [(0, 0); 1 << PRECODE_BITS_MAX];
    // The next codeword, in the highest bits. The stream has these first.
    let mut codeword = 0_u8;
    for width in 1..=PRECODE_BITS_MAX {
        for (symbol, _) in (0_u8..).zip(lengths).filter(|(_, length)| *length == width) {
            let entries = table.iter_mut().skip(codeword.reverse_bits().into());
            entries.step_by(1 << width).for_each(|entry| *entry = (symbol, width));
            codeword = codeword.wrapping_add(1 << (8 - width));
        }
    }
    Some(table)
}

/// Whether every sequence of bits starts with exactly one codeword.
fn is_complete(lengths: &[u8]) -> bool {
    let all = 1_u32 << CODEWORD_BITS_MAX;
    // A length of 0 marks an unused symbol.
    lengths.iter().map(|length| (all >> length) % all).sum::<u32>() == all
}

/// Reads up to 8 bits at a time, the lowest first. It does not start in the last byte.
struct Bits<'a> {
    stream: &'a [u8],
    position: usize,
}

impl Bits<'_> {
    fn peek(&self, count: u8) -> Option<usize> {
        let bytes = self.stream.get(self.position / 8..)?.first_chunk()?;
        Some((usize::from(u16::from_le_bytes(*bytes)) >> (self.position % 8)) & ((1 << count) - 1))
    }

    fn take(&mut self, count: u8) -> Option<usize> {
        self.peek(count).inspect(|_| self.position += usize::from(count))
    }
}
