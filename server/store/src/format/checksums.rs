//! Checksums of a segment's manifest and indexes. Kafka has none, so a flipped bit in a transaction index would show aborted records, and
//! one in a manifest would give its segment the offsets of others.

use bytes::{Buf, Bytes};

use super::padding::pad_to_checksum;
use super::{Indexes, Manifest};
use crate::StoreError;

/// The largest object of checksums: a version, and a checksum for the manifest and for each index.
pub const CHECKSUMS_BYTES: u64 = 1 + 6 * 4;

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

/// The content of the two objects that describe a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredManifest {
    /// The `.rsm-manifest` object.
    pub manifest: Bytes,
    /// The `.millrace-checksums` object, which Kafka does not write.
    pub checksums: Option<Bytes>,
}

impl StoredManifest {
    /// Encodes a manifest, and adds its checksum to those of the indexes.
    pub fn new(
        manifest: &Manifest,
        indexes: Option<Indexes<Checksum>>,
    ) -> Result<Self, StoreError> {
        let manifest = manifest.encode()?;
        let checksums = indexes.map(|indexes| {
            let mut out = vec![VERSION];
            out.extend(crc32c::crc32c(&manifest).to_be_bytes());
            indexes.map(|checksum| out.extend(checksum.0.to_be_bytes()));
            out.into()
        });
        Ok(Self { manifest, checksums })
    }

    /// Encodes a replacement for a lost manifest that matches its `checksums`. These stay as they are, so the lost one can be put back.
    pub fn replacing(manifest: &Manifest, checksums: Bytes) -> Result<Self, StoreError> {
        let wanted = checksums.get(1..).and_then(|mut rest| rest.try_get_u32().ok());
        let manifest = pad_to_checksum(&manifest.encode()?, wanted.unwrap_or_default()).into();
        let stored = Self { manifest, checksums: Some(checksums) };
        stored.decode().map(|_| stored)
    }

    /// Splits an `.indexes` object at the positions where its checksums match, which replaces the layout in a lost manifest.
    pub fn split_indexes(checksums: &[u8], mut object: Bytes) -> Option<Indexes<Bytes>> {
        let ([_manifest, sums @ ..], []) = checksums.strip_prefix(&[VERSION])?.as_chunks() else {
            return None;
        };
        let mut files = Vec::new();
        for wanted in sums.iter().map(|it| u32::from_be_bytes(*it)) {
            let (mut length, mut crc) = (0, 0);
            while crc != wanted {
                crc = crc32c::crc32c_append(crc, object.get(length..=length)?);
                length += 1;
            }
            files.push(object.split_to(length));
        }
        let mut files = files.into_iter();
        object.is_empty().then_some(Indexes {
            offset: files.next()?,
            timestamp: files.next()?,
            producer_snapshot: files.next()?,
            leader_epoch: files.next()?,
            transaction: files.next(),
        })
    }

    /// Verifies and parses the manifest, and returns it with the checksums of its indexes.
    pub fn decode(&self) -> Result<(Manifest, Option<Indexes<Checksum>>), StoreError> {
        let manifest = Manifest::decode(&self.manifest)?;
        let Some(checksums) = &self.checksums else { return Ok((manifest, None)) };
        let size = 4 * (5 + usize::from(manifest.indexes.transaction.is_some()));
        let mut rest = checksums.strip_prefix(&[VERSION]).unwrap_or_default();
        if rest.len() != size || rest.get_u32() != crc32c::crc32c(&self.manifest) {
            return Err(StoreError::corrupt("the manifest does not match its checksum"));
        }
        let indexes = manifest.indexes.clone().map(|_| Checksum(rest.get_u32()));
        Ok((manifest, Some(indexes)))
    }
}
