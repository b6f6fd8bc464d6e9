//! Checksums of a segment's indexes. Kafka has none, so a flipped bit in a transaction index would show aborted records.

use bytes::{Buf, Bytes};

use super::Indexes;
use crate::StoreError;

/// The largest object of checksums: a version, and a checksum for each index.
pub const CHECKSUMS_BYTES: u64 = 1 + 5 * 4;

const VERSION: u8 = 1;

/// The CRC-32C of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checksum(u32);

impl Checksum {
    /// Fails unless `index` is the whole index as it was uploaded.
    pub fn verify(self, index: &[u8]) -> Result<(), StoreError> {
        if crc32c::crc32c(index) != self.0 {
            return Err(StoreError::corrupt("an index does not match its checksum"));
        }
        Ok(())
    }
}

impl Indexes<Bytes> {
    /// Computes the checksums.
    pub fn checksums(&self) -> Indexes<Checksum> {
        self.clone().map(|index| Checksum(crc32c::crc32c(&index)))
    }
}

impl Indexes<Checksum> {
    /// The content of the object.
    pub fn encode(self) -> Bytes {
        let mut out = vec![VERSION];
        self.map(|checksum| out.extend(checksum.0.to_be_bytes()));
        out.into()
    }

    /// Parses the object. The caller must check that it has a transaction index exactly if the manifest has one.
    pub fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let mut rest = bytes
            .strip_prefix(&[VERSION])
            .filter(|rest| matches!(rest.len(), 16 | 20))
            .ok_or_else(|| StoreError::corrupt("the checksums of the indexes are malformed"))?;
        let present =
            Indexes { transaction: (rest.len() == 20).then_some(()), ..Indexes::default() };
        Ok(present.map(|()| Checksum(rest.get_u32())))
    }
}
