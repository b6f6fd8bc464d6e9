//! The requests that reads send to the store.

use std::ops::Range;

use bytes::Bytes;
use futures_lite::future::zip;
use millrace_engine::types::{TopicPartition, Uuid};
use millrace_store::format::{
    CHECKSUMS_BYTES, Checksum, ChunkIndex, Indexes, MANIFEST_BYTES_MAX, Manifest,
};
use millrace_store::{ErrorKind, StoreError};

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
        self.count_download(self.store.get_range(key, range).await)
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
        let manifest = self.store.get(&keys.manifest, MANIFEST_BYTES_MAX);
        let (manifest, checksums) =
            zip(manifest, self.store.get(&keys.checksums, CHECKSUMS_BYTES)).await;
        let manifest = self.count_download(manifest.map(|it| it.bytes))?;
        let checksums = match checksums {
            // Kafka has uploaded the segment.
            Err(error) if error.kind == ErrorKind::NotFound => None,
            result => Some(self.count_download(result.map(|it| it.bytes))?),
        };
        let checksums = checksums.map(|bytes| Indexes::<Checksum>::decode(&bytes)).transpose();
        let checksums = checksums.map_err(|error| corrupt(&error.message))?;
        let manifest =
            self.host.compute(Urgency::Client, move || Manifest::decode(&manifest)).await?;
        let Manifest { chunks, indexes, .. } = manifest.map_err(|error| corrupt(&error.message))?;
        let has_aborted = indexes.transaction.is_some();
        let mut size = 0;
        indexes.clone().map(|range| size = range.end.max(size));
        if chunks.segment_bytes() != u64::from(segment.bytes)
            || checksums.as_ref().is_some_and(|it| it.transaction.is_some() != has_aborted)
            || size > INDEXES_BYTES_MAX
        {
            return Err(corrupt("the manifest does not match the segment"));
        }
        claim.resize(size as usize).await;
        let joined = self.download(&keys.indexes, 0..size).await?;
        let files =
            self.host.compute(Urgency::Client, move || split(&joined, indexes, checksums)).await?;
        Ok(SegmentIndexes { log_key: keys.log, chunks, files })
    }

    fn count_download(&self, result: Result<Bytes, StoreError>) -> Result<Bytes, StoreError> {
        let downloads = &mut self.stats.borrow_mut().downloads;
        match &result {
            Ok(bytes) => downloads.add(bytes.len() as u64),
            Err(_) => downloads.errors += 1,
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
