//! Encodes Kafka's primitive types into a list of slices, so that record batches are not copied.

use crate::types::Uuid;
use bytes::{BufMut, Bytes, BytesMut};

/// The minimum size in bytes at which shared data is referred to instead of copied.
pub const ZERO_COPY_BYTES_MIN: usize = 1024;

/// A message cannot be encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A string, an array or the frame is too long for its length field.
    #[error("length {0} exceeds the maximum of its length field")]
    Length(usize),
    /// The message does not exist in this version.
    #[error("unsupported version {0}")]
    Version(i16),
}

/// The encoded bytes. Long shared slices are separate parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Frame {
    /// The non-empty parts in their order.
    pub parts: Vec<Bytes>,
    /// The size of all parts in bytes.
    pub len: usize,
}

impl Frame {
    /// Joins the parts. A single part is not copied.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        match self.parts.len() {
            0 => Bytes::new(),
            1 => self.parts.swap_remove(0),
            _ => {
                let mut whole = BytesMut::with_capacity(self.len);
                for part in &self.parts {
                    whole.extend_from_slice(part);
                }
                whole.freeze()
            }
        }
    }
}

/// Collects encoded values. The first error is reported by [`Writer::finish`].
#[derive(Debug)]
pub struct Writer {
    /// The first part, which stays mutable until the size prefix is known. `None` until a shared
    /// slice follows.
    first: Option<BytesMut>,
    shared: Vec<Bytes>,
    /// The size of `first` and `shared`. Bytes.
    shared_len: usize,
    tail: BytesMut,
    framed: bool,
    zero_copy_bytes_min: usize,
    error: Option<EncodeError>,
}

impl Default for Writer {
    fn default() -> Self {
        Self::new()
    }
}

impl Writer {
    /// Creates a writer without a size prefix.
    #[must_use]
    pub fn new() -> Self {
        Self::with_memory(BytesMut::new(), Vec::new())
    }

    #[inline]
    const fn with_memory(tail: BytesMut, shared: Vec<Bytes>) -> Self {
        Self {
            first: None,
            shared,
            shared_len: 0,
            tail,
            framed: false,
            zero_copy_bytes_min: ZERO_COPY_BYTES_MIN,
            error: None,
        }
    }

    /// Creates a writer for a frame, which starts with four bytes for its size. [`Self::finish`]
    /// sets them.
    #[must_use]
    pub fn framed(capacity: usize) -> Self {
        Self::framed_in(BytesMut::with_capacity(capacity.max(4)), Vec::new())
    }

    /// Like [`Self::framed`], with the memory of `buffer` and `parts`. Their content is discarded.
    #[inline]
    #[must_use]
    pub fn framed_in(mut buffer: BytesMut, mut parts: Vec<Bytes>) -> Self {
        buffer.clear();
        parts.clear();
        buffer.put_i32(0);
        Self { framed: true, ..Self::with_memory(buffer, parts) }
    }

    /// Creates a writer that copies everything into one part.
    #[must_use]
    pub fn contiguous() -> Self {
        Self { zero_copy_bytes_min: usize::MAX, ..Self::new() }
    }

    /// The size so far in bytes, including the size prefix.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared_len + self.tail.len()
    }

    /// Whether nothing has been written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Records an error, unless there was one before.
    pub fn fail(&mut self, error: EncodeError) {
        self.error.get_or_insert(error);
    }

    /// Returns the encoded bytes.
    ///
    /// # Errors
    /// The first [`EncodeError`].
    pub fn finish(mut self) -> Result<Frame, EncodeError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let len = self.len();
        if self.framed {
            let body = len.saturating_sub(4);
            let size = i32::try_from(body).map_err(|_too_long| EncodeError::Length(body))?;
            let front = self.first.as_mut().unwrap_or(&mut self.tail);
            if let Some(prefix) = front.first_chunk_mut() {
                *prefix = size.to_be_bytes();
            }
        }
        let mut parts = self.shared;
        if let Some(first) = self.first.filter(|first| !first.is_empty()) {
            parts.insert(0, first.freeze());
        }
        if !self.tail.is_empty() {
            parts.push(self.tail.freeze());
        }
        Ok(Frame { parts, len })
    }

    /// Appends bytes without a length. Long ones are not copied.
    pub fn put_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < self.zero_copy_bytes_min {
            self.tail.extend_from_slice(bytes);
            return;
        }
        let before = self.tail.split();
        self.shared_len += before.len();
        if self.first.is_none() {
            self.first = Some(before);
        } else if !before.is_empty() {
            self.shared.push(before.freeze());
        }
        self.shared_len += bytes.len();
        self.shared.push(bytes.clone());
    }

    /// Appends a copy of bytes without a length.
    pub fn put_slice(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends an unsigned 32-bit varint.
    #[inline]
    pub fn put_uvarint(&mut self, value: u32) {
        match value {
            ..0x80 => self.put_u8(value as u8),
            _ => self.put_unsigned(u64::from(value)),
        }
    }

    /// Appends a zigzag-encoded 32-bit varint.
    pub fn put_varint(&mut self, value: i32) {
        self.put_uvarint(((value << 1) ^ (value >> 31)).cast_unsigned());
    }

    /// Appends a zigzag-encoded 64-bit varint.
    pub fn put_varlong(&mut self, value: i64) {
        self.put_unsigned(((value << 1) ^ (value >> 63)).cast_unsigned());
    }

    #[inline(never)]
    fn put_unsigned(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.tail.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.tail.put_u8(value as u8);
    }

    /// Appends a boolean as one byte.
    pub fn put_bool(&mut self, value: bool) {
        self.tail.put_u8(u8::from(value));
    }

    /// Appends the 16 bytes of a UUID.
    pub fn put_uuid(&mut self, value: Uuid) {
        self.tail.extend_from_slice(&value.to_bytes());
    }

    /// Appends the length of a string; `None` is null.
    pub fn put_string_length(&mut self, length: Option<usize>, flexible: bool) {
        if flexible {
            self.put_compact_length(length);
            return;
        }
        match length.map(i16::try_from) {
            None => self.put_i16(-1),
            Some(Ok(length)) => self.put_i16(length),
            Some(Err(_too_long)) => self.fail(EncodeError::Length(length.unwrap_or_default())),
        }
    }

    /// Appends the length of an array, of bytes or of records; `None` is null.
    pub fn put_array_length(&mut self, length: Option<usize>, flexible: bool) {
        if flexible {
            self.put_compact_length(length);
            return;
        }
        match length.map(i32::try_from) {
            None => self.put_i32(-1),
            Some(Ok(length)) => self.put_i32(length),
            Some(Err(_too_long)) => self.fail(EncodeError::Length(length.unwrap_or_default())),
        }
    }

    fn put_compact_length(&mut self, length: Option<usize>) {
        match length.map(i32::try_from) {
            None => self.put_uvarint(0),
            Some(Ok(length)) => self.put_uvarint(length.cast_unsigned() + 1),
            Some(Err(_too_long)) => self.fail(EncodeError::Length(length.unwrap_or_default())),
        }
    }
}

macro_rules! integers {
    ($($name:ident $put:ident $doc:literal),*) => {
        impl Writer {
            $(
                #[doc = $doc]
                pub fn $put(&mut self, value: $name) {
                    self.tail.extend_from_slice(&value.to_be_bytes());
                }
            )*
        }
    };
}
integers!(
    i8 put_i8 "Appends a signed byte.",
    u8 put_u8 "Appends an unsigned byte.",
    i16 put_i16 "Appends a signed 16-bit integer.",
    u16 put_u16 "Appends an unsigned 16-bit integer.",
    i32 put_i32 "Appends a signed 32-bit integer.",
    u32 put_u32 "Appends an unsigned 32-bit integer.",
    i64 put_i64 "Appends a signed 64-bit integer.",
    f64 put_f64 "Appends a 64-bit floating-point number."
);
