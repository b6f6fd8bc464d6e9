//! Changes the messages between simulated nodes. Unlike raw bytes, these pass the first checks, and reach the state of their receiver.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;
use millrace_formats::codec::Sampler;
use millrace_formats::record::batch::BatchHeader;

use crate::mutate::BOUNDARY_VALUES;
use crate::records::with_valid_checksum;

/// The number of a message, two bytes for the position in it, flags, and a value.
type Edit = [u8; 5];
/// More would leave no message intact.
const EDITS_MAX: usize = 40;

/// The edits that an input consists of.
pub struct Damage {
    edits: Vec<Edit>,
    messages: Cell<u8>,
}

impl Damage {
    /// Remaining bytes add random edits. A simulation is too slow to try only one new edit at a time.
    pub fn new(input: &[u8]) -> Self {
        let ((given, rest), mut random) =
            (input.as_chunks(), Sampler::new(crc32c::crc32c(input).into()));
        let drawn =
            (0..rest.len() * EDITS_MAX / 4).map(|_| std::array::from_fn(|_| random.next() as u8));
        let edits = drawn.chain(given.iter().copied()).take(EDITS_MAX).collect();
        Self { edits, messages: Cell::new(0) }
    }

    /// Inputs with no edit, a few, and many.
    pub fn seeds() -> Vec<Vec<u8>> {
        [0, 6, 9].map(|len| vec![0xee; len]).into()
    }

    pub fn is_none(&self) -> bool {
        self.edits.is_empty()
    }

    /// Returns the next message with its edits.
    pub fn apply(&self, message: &[u8]) -> Bytes {
        let (number, mut bytes) = (self.messages.get(), message.to_vec());
        self.messages.set(number.wrapping_add(1));
        for &[target, high, low, flags, value] in &self.edits {
            // A receiver may ignore what is not repeated.
            let repeats = if flags & 0xe0 == 0 { 8 } else { 1 };
            if number.wrapping_sub(target) % 128 >= repeats || bytes.is_empty() {
                continue;
            }
            let at = usize::from(u16::from_be_bytes([high, low])) % bytes.len();
            let batch = batch_around(&bytes, at).filter(|_| flags & 0x10 == 0);
            change(&mut bytes[at..], flags, value);
            if let Some(batch) = batch.map(|range| &mut bytes[range])
                && let Some(sealed) = with_valid_checksum(batch)
            {
                batch.copy_from_slice(&sealed);
            }
        }
        bytes.into()
    }
}

fn change(bytes: &mut [u8], flags: u8, value: u8) {
    match flags & 3 {
        0 => bytes[0] = value,
        1 => bytes[0] = bytes[0].wrapping_add(value % 8).wrapping_sub(4),
        kind => {
            let boundary = BOUNDARY_VALUES[usize::from(value) % BOUNDARY_VALUES.len()];
            let number = if kind == 2 { boundary } else { !boundary }.to_be_bytes();
            let width = 1 << (flags >> 2 & 3);
            bytes.iter_mut().zip(&number[8 - width..]).for_each(|(old, new)| *old = *new);
        }
    }
}

fn batch_around(bytes: &[u8], at: usize) -> Option<Range<usize>> {
    (0..=at).rev().find_map(|start| {
        let header = BatchHeader::parse(&bytes[start..]).ok()?;
        let range = start..start + header.size_bytes();
        (range.contains(&at) && header.is_intact(bytes.get(range.clone())?)).then_some(range)
    })
}
