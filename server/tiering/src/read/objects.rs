//! The requests that reads send to the store.

use std::ops::Range;

use bytes::Bytes;
use millrace_formats::types::{TopicPartition, Uuid};
use millrace_store::StoreError;
use millrace_store::format::{Checksum, ChunkIndex, Indexes, Manifest, StoredManifest};

use super::cache::Claim;
use super::layout::Layout;
use crate::catalog::RemoteSegment;
use crate::host::Urgency;
use crate::{Tiering, TieringError};

/// The indexes of a segment of 1 GiB usually have at most 5 MiB.
const INDEXES_BYTES_MAX: u64 = 256 << 20;

/// Everything about a segment but its batches.
pub(super) struct SegmentIndexes {
    pub log_key: String,
    pub chunks: ChunkIndex,
    /// `None` for a file that does not match its checksum.
    pub files: Indexes<Option<Bytes>>,
}

impl Tiering {
    pub(super) async fn download(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.count_download(key, self.store.get_range(key, range).await, Bytes::len)
    }

    pub(super) async fn download_indexes(
        &self,
        id: TopicPartition,
        topic: &str,
        segment: &RemoteSegment,
        claim: &mut Claim<Uuid, Layout>,
    ) -> Result<SegmentIndexes, TieringError> {
        let keys = self.keys(id, topic, segment)?;
        let corrupt = |reason: &str| {
            TieringError::Corrupt(format!("{}: {reason}", self.config.describe(&keys.manifest)))
        };
        let stored = StoredManifest::download(&*self.store, &keys).await;
        let stored = self.count_download(&keys.manifest, stored, |it| it.manifest.len())?;
        let decoded = self.host.compute(Urgency::Client, move || stored.decode()).await?;
        let (manifest, checksums) = decoded.map_err(|error| corrupt(&error.message))?;
        let size = manifest.indexes_bytes();
        let Manifest { chunks, indexes, .. } = manifest;
        if chunks.segment_bytes() != u64::from(segment.bytes) || size > INDEXES_BYTES_MAX {
            return Err(corrupt("the manifest does not match the segment"));
        }
        claim.resize(size as usize).await;
        let joined = self.download(&keys.indexes, 0..size).await?;
        let files =
            self.host.compute(Urgency::Client, move || split(&joined, indexes, checksums)).await?;
        Ok(SegmentIndexes { log_key: keys.log, chunks, files })
    }

    /// Asks again for the object whose download has failed, because its consumers may have given up.
    pub(crate) async fn retry_failed_download(&self) -> Result<(), TieringError> {
        let Some((key, _)) = self.stats.borrow().failed_download.clone() else { return Ok(()) };
        let error = self.store.get_range(&key, 0..1).await.err().filter(|it| !it.is_object_lost());
        self.stats.borrow_mut().failed_download = error.as_ref().map(|it| (key, it.to_string()));
        error.map_or(Ok(()), |it| Err(it.into()))
    }

    fn count_download<T>(
        &self,
        key: &str,
        result: Result<T, StoreError>,
        size: fn(&T) -> usize,
    ) -> Result<T, StoreError> {
        let mut stats = self.stats.borrow_mut();
        match &result {
            Ok(value) => {
                stats.downloads.add(size(value) as u64);
                // Other objects prove nothing, because a store may have archived only the old ones.
                stats.failed_download.take_if(|(failed, _)| failed.as_str() == key);
            }
            Err(error) => {
                stats.downloads.errors += 1;
                // Missing and corrupt objects have a counter of their own.
                if !error.is_object_lost() && stats.failed_download.is_none() {
                    stats.failed_download = Some((key.to_owned(), error.to_string()));
                }
            }
        }
        result
    }
}

fn split(
    joined: &Bytes,
    ranges: Indexes<Range<u64>>,
    checksums: Option<Indexes<Checksum>>,
) -> Indexes<Option<Bytes>> {
    let mut expected = Vec::new();
    if let Some(checksums) = checksums {
        checksums.map(|checksum| expected.push(checksum));
    }
    let mut expected = expected.into_iter();
    ranges.map(|range| {
        let file = joined.slice(range.start as usize..range.end as usize);
        expected.next().is_none_or(|checksum| checksum.verify(&file).is_ok()).then_some(file)
    })
}
