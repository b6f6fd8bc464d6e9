//! The records field of requests and responses.

use bytes::{Bytes, BytesMut};
use std::slice;

/// Encoded record batches of a partition in one or more shared slices.
#[derive(Debug, Clone)]
pub struct Records(Slices);

#[derive(Debug, Clone)]
enum Slices {
    /// The usual form in requests, which needs no allocation.
    One(Bytes),
    Many(Vec<Bytes>),
}

impl Records {
    /// Creates an empty field.
    #[must_use]
    pub const fn new() -> Self {
        Self(Slices::One(Bytes::new()))
    }

    /// The slices in their order.
    #[must_use]
    pub fn slices(&self) -> &[Bytes] {
        match &self.0 {
            Slices::One(bytes) => slice::from_ref(bytes),
            Slices::Many(parts) => parts,
        }
    }

    /// The size of all slices in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slices().iter().map(Bytes::len).sum()
    }

    /// Whether there are no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slices().iter().all(Bytes::is_empty)
    }

    /// Joins the slices. A single slice is not copied.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        match self.0 {
            Slices::One(bytes) => bytes,
            Slices::Many(parts) => {
                let mut whole = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
                for part in &parts {
                    whole.extend_from_slice(part);
                }
                whole.freeze()
            }
        }
    }
}

impl Default for Records {
    fn default() -> Self {
        Self::new()
    }
}

impl From<Bytes> for Records {
    fn from(bytes: Bytes) -> Self {
        Self(Slices::One(bytes))
    }
}

impl From<Vec<Bytes>> for Records {
    fn from(parts: Vec<Bytes>) -> Self {
        Self(Slices::Many(parts))
    }
}

/// Compares the bytes, wherever they are split.
impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len()
            && self.slices().iter().flatten().eq(other.slices().iter().flatten())
    }
}
