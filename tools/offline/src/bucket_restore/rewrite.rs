//! Turns the commit markers after the cut into abort markers, in copies of their segments. No record moves.

use std::collections::BTreeMap;
use std::io;

use millrace_base::limits::BATCH_BYTES_MAX;
use millrace_engine::log::scan::{ScanRules, ScannedBatch, SegmentScanner};
use millrace_engine::log::transaction_index::{AbortedTransaction, sort_by_marker};
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::{EndedTransaction, ProducerStates};
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{Offset, TimestampMs};
use millrace_store::format::{
    ChunkIndex, Manifest, SegmentName, SegmentSummary, StoredManifest, compress_chunk,
};
use millrace_store::{ObjectWriter, Store, StoreError};
use millrace_tiering::catalog::{REWRITER, RemoteSegment};

use super::Result;
use super::bucket::{Bucket, OpenSegment};
use super::history::Chain;
use super::shorten::Shortened;
use crate::directory::random_uuid;
use crate::markers::abort_instead;

/// The new markers of a segment, by their position.
type Patches = BTreeMap<u64, (Vec<u8>, AbortedTransaction)>;

/// The commits of a partition that come after the cut.
#[derive(Default)]
pub(super) struct LateCommits {
    /// By the offset of the marker.
    pub transactions: BTreeMap<Offset, AbortedTransaction>,
    /// By the index in the chain. Segments overlap, so a marker may be in several.
    pub segments: BTreeMap<usize, Patches>,
}

/// The producers at the end of a segment.
pub(super) async fn read_producers(bucket: &Bucket, name: &SegmentName) -> Result<ProducerStates> {
    let segment = bucket.open(name).await?;
    let entries = producer_snapshot::decode(&segment.indexes().await?.producer_snapshot);
    let mut producers = ProducerStates::default();
    producers.load(&entries.map_err(|error| segment.corrupt(error))?);
    Ok(producers)
}

impl LateCommits {
    /// Reads the chain from its first segment with a timestamp after the cut.
    pub async fn find(
        bucket: &Bucket,
        chain: &Chain,
        name: impl Fn(&RemoteSegment) -> SegmentName,
        cut_ms: TimestampMs,
    ) -> Result<Self> {
        let mut late = Self::default();
        let Some(first) = chain.segments.iter().position(|(it, _)| it.max_timestamp > cut_ms)
        else {
            return Ok(late);
        };
        replay(bucket, chain, name, first, |index, batch, ended| {
            let header = batch.header;
            let commit = ended.filter(|it| !it.aborted && header.max_timestamp > cut_ms);
            let entry =
                commit.and_then(|it| EndedTransaction { aborted: true, ..it }.index_entry());
            late.transactions.extend(entry.map(|it| (it.last_offset, it)));
            if let Some(entry) = late.transactions.get(&header.base_offset) {
                let marker = abort_instead(header, batch.bytes)?;
                late.segments.entry(index).or_default().insert(batch.position, (marker, *entry));
            }
            Ok(())
        })
        .await?;
        Ok(late)
    }
}

/// Visits the batches of a chain from the last producer snapshot before its segment `first`, each with the index of its segment and the
/// transaction that it ends. Returns the producers at the end.
pub(super) async fn replay(
    bucket: &Bucket,
    chain: &Chain,
    name: impl Fn(&RemoteSegment) -> SegmentName,
    first: usize,
    mut each: impl FnMut(usize, &ScannedBatch<'_>, Option<EndedTransaction>) -> io::Result<()>,
) -> Result<ProducerStates> {
    let before = chain.segments[..first].iter().rposition(|(it, end)| it.end == *end);
    let (mut producers, mut next_offset) = match before.map(|index| &chain.segments[index]) {
        Some((segment, end)) => (read_producers(bucket, &name(segment)).await?, *end),
        None => (ProducerStates::default(), 0),
    };
    for (index, (segment, end)) in
        chain.segments.iter().enumerate().skip(before.map_or(0, |it| it + 1))
    {
        let opened = bucket.open(&name(segment)).await?;
        let rules = ScanRules {
            first_offset: segment.start,
            position: 0,
            batch_bytes_max: BATCH_BYTES_MAX,
            has_offset_gaps: true,
        };
        let (mut scanner, mut result) = (SegmentScanner::new(rules), Ok(()));
        for position in opened.pieces() {
            let is_intact = scanner.feed(&opened.piece(position).await?, |batch| {
                let (header, mut ended) = (batch.header, None);
                if (next_offset..*end).contains(&header.base_offset) {
                    next_offset = header.next_offset();
                    ended = producers
                        .replay(header, EndTransactionMarker::from_batch(header, batch.bytes));
                    producers.advance(next_offset);
                }
                if result.is_ok() && header.base_offset < *end {
                    result = each(index, &batch, ended);
                }
            });
            if !is_intact {
                break;
            }
        }
        result.map_err(|error| opened.corrupt(error))?;
        let scanned = scanner.finish();
        if scanned.position != u64::from(segment.bytes) || scanned.next_offset > segment.end {
            return Err(opened
                .corrupt(format!("it is unreadable at position {}", scanned.position))
                .into());
        }
    }
    Ok(producers)
}

/// Uploads a changed copy of a segment under a new name, and reads it back, because the original may be deleted in its favour.
pub(super) async fn copy(
    bucket: &Bucket,
    from: &SegmentName,
    patches: &Patches,
    shortened: Option<&Shortened>,
) -> Result<RemoteSegment> {
    let to = SegmentName { id: random_uuid(), ..from.clone() };
    let (old, keys) = (bucket.open(from).await?, bucket.keys(&to)?);
    let mut indexes = old.indexes().await?;
    let aborted = AbortedTransaction::parse_index(&indexes.transaction.take().unwrap_or_default());
    let mut aborted = aborted.ok_or_else(|| old.corrupt("its transaction index is malformed"))?;
    aborted.extend(patches.values().map(|(_, entry)| *entry));
    sort_by_marker(&mut aborted);
    let mut segment = old.manifest.segment.clone().map(|it| SegmentSummary {
        name: to.clone(),
        broker: REWRITER,
        ..it
    });
    if let Some((shortened, summary)) = shortened.zip(segment.as_mut()) {
        shortened.apply(summary, &mut indexes);
        aborted.retain(|it| it.last_offset <= summary.end_offset);
    }
    indexes.transaction =
        (!aborted.is_empty()).then(|| AbortedTransaction::encode_index(&aborted).into());
    let writer = || ObjectWriter::new(&bucket.store, keys.log.clone(), bucket.config.part_bytes);
    let bytes = shortened.map_or(old.manifest.chunks.segment_bytes(), |it| it.bytes);
    let (chunks, checksum) =
        bucket.store.repeat(|| copy_batches(&old, bytes, patches, writer())).await?;
    let (checksums, (pieces, indexes)) = (indexes.checksums(), indexes.join());
    bucket.store.put(&keys.indexes, pieces).await?;
    let manifest = Manifest { chunks, indexes, segment };
    let stored = StoredManifest::new(&manifest, Some(checksums))?;
    stored.upload_checksums(&bucket.store, &keys).await?;
    bucket.store.put(&keys.manifest, vec![stored.manifest]).await?;
    let (new, mut found) = (bucket.open(&to).await?, 0);
    new.indexes().await?;
    for position in new.pieces() {
        found = crc32c::crc32c_append(found, &new.piece(position).await?);
    }
    let segment = RemoteSegment::from_manifest(&new.manifest).filter(|_| found == checksum);
    Ok(segment.ok_or_else(|| new.corrupt("the store does not return what was uploaded"))?)
}

/// Returns the layout of the copy, and the CRC-32C of its batches.
async fn copy_batches(
    old: &OpenSegment<'_>,
    bytes: u64,
    patches: &Patches,
    mut writer: ObjectWriter<'_>,
) -> std::result::Result<(ChunkIndex, u32), StoreError> {
    let (chunks, mut sizes, mut checksum) = (&old.manifest.chunks, Vec::new(), 0);
    let is_compressed = chunks.compressed_chunk_bytes().is_some();
    let mut changes =
        patches.iter().flat_map(|(position, (marker, _))| (*position..).zip(marker)).peekable();
    for start in old.pieces().take_while(|start| *start < bytes) {
        let mut piece = Vec::from(old.piece(start).await?);
        while let Some((position, byte)) =
            changes.next_if(|(position, _)| *position < start + old.piece_bytes())
        {
            piece[(position - start) as usize] = *byte;
        }
        piece.truncate((bytes - start) as usize);
        checksum = crc32c::crc32c_append(checksum, &piece);
        let stored = if is_compressed { compress_chunk(&piece)? } else { piece.into() };
        sizes.push(stored.len() as u32);
        writer.write(stored).await?;
    }
    writer.finish().await?;
    let chunks = match is_compressed {
        true => ChunkIndex::compressed(old.piece_bytes() as u32, bytes, &sizes),
        false => ChunkIndex::plain(old.piece_bytes() as u32, bytes),
    };
    Ok((chunks, checksum))
}
