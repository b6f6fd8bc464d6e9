//! The JSON form of a manifest. The plugin rejects unknown fields, so nothing may be added.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Buf;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::{
    CHUNK_BYTES_MAX, ChunkIndex, Indexes, MANIFEST_BYTES_MAX, Manifest, SegmentName,
    SegmentSummary, compress_chunk,
};
use crate::StoreError;

/// Enough for the largest segment in chunks of 8 KiB.
const CHUNKS_MAX: u64 = 1 << 18;
/// The plugin keeps sizes and positions in Java's `int`.
const SIZE_MAX: u64 = i32::MAX as u64;

/// Unknown fields are errors: a flipped bit in a name must not make an optional part disappear.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    version: String,
    chunk_index: Chunks,
    segment_indexes: Indexes<Extent>,
    compression: bool,
    #[serde(skip_serializing)]
    encryption: Option<IgnoredAny>,
    #[serde(skip_serializing_if = "Option::is_none")]
    remote_log_segment_metadata: Option<Metadata>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Chunks {
    r#type: String,
    original_chunk_size: u32,
    original_file_size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    transformed_chunk_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    final_transformed_chunk_size: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transformed_chunks: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Extent {
    position: u64,
    size: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    remote_log_segment_id: SegmentId,
    start_offset: Offset,
    end_offset: Offset,
    max_timestamp_ms: TimestampMs,
    broker_id: NodeId,
    event_timestamp_ms: TimestampMs,
    segment_leader_epochs: BTreeMap<LeaderEpoch, Offset>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SegmentId {
    topic_id_partition: PartitionId,
    id: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartitionId {
    topic_id: String,
    topic_partition: PartitionName,
}

#[derive(Serialize, Deserialize)]
struct PartitionName {
    topic: String,
    partition: i32,
}

pub(super) fn encode(manifest: &Manifest) -> Result<Vec<u8>, StoreError> {
    let ChunkIndex { chunk_bytes, segment_bytes, ref positions } = manifest.chunks;
    let is_plain = positions.is_none();
    let last_bytes = segment_bytes.checked_sub(1).map_or(0, |it| it % u64::from(chunk_bytes) + 1);
    let indexes = manifest.indexes.clone();
    let document = Document {
        version: "1".to_owned(),
        chunk_index: Chunks {
            r#type: if is_plain { "fixed" } else { "variable" }.to_owned(),
            original_chunk_size: chunk_bytes,
            original_file_size: segment_bytes,
            transformed_chunk_size: is_plain.then_some(chunk_bytes),
            final_transformed_chunk_size: is_plain.then_some(last_bytes),
            transformed_chunks: positions.as_deref().map(encode_sizes).transpose()?,
        },
        segment_indexes: indexes.map(|it| Extent { position: it.start, size: it.end - it.start }),
        compression: !is_plain,
        encryption: None,
        remote_log_segment_metadata: manifest.segment.clone().map(encode_summary),
    };
    serde_json::to_vec(&document).map_err(|error| StoreError::corrupt(error.to_string()))
}

pub(super) fn decode(bytes: &[u8]) -> Result<Manifest, String> {
    if bytes.len() as u64 > MANIFEST_BYTES_MAX {
        return Err(format!("it is larger than {MANIFEST_BYTES_MAX} bytes"));
    }
    // The parser's own message quotes its input, at any length.
    let document: Document = serde_json::from_slice(bytes)
        .map_err(|error| format!("it is malformed at column {}", error.column()))?;
    if document.version != "1" {
        return Err("its version is not 1".to_owned());
    }
    if document.encryption.is_some() {
        return Err("the plugin has encrypted the segment, which is not supported".to_owned());
    }
    let (mut end, mut are_adjacent) = (0, true);
    let indexes = document.segment_indexes.map(|Extent { position, size }| {
        are_adjacent &= position == end;
        end = position.saturating_add(size);
        position..end
    });
    if !are_adjacent || end > SIZE_MAX {
        return Err("the positions of the indexes are invalid".to_owned());
    }
    let segment = document.remote_log_segment_metadata.map(decode_summary);
    Ok(Manifest {
        chunks: decode_chunks(&document.chunk_index, document.compression)?,
        indexes,
        segment: segment.map(|it| it.ok_or("its ids or offsets are invalid")).transpose()?,
    })
}

fn decode_chunks(chunks: &Chunks, is_compressed: bool) -> Result<ChunkIndex, String> {
    let (chunk_bytes, segment_bytes) = (chunks.original_chunk_size, chunks.original_file_size);
    let invalid = || "its chunk index is invalid".to_owned();
    if chunk_bytes == 0 || segment_bytes > SIZE_MAX {
        return Err(invalid());
    }
    match (chunks.r#type.as_str(), is_compressed, &chunks.transformed_chunks) {
        ("fixed", false, None) if chunks.transformed_chunk_size == Some(chunk_bytes) => {
            Ok(ChunkIndex::plain(chunk_bytes, segment_bytes))
        }
        ("variable", true, Some(text)) => {
            let count = segment_bytes.div_ceil(chunk_bytes.into());
            if chunk_bytes > CHUNK_BYTES_MAX || count > CHUNKS_MAX {
                return Err(format!(
                    "it has {count} compressed chunks of {chunk_bytes} bytes, and the limits are {CHUNKS_MAX} and {CHUNK_BYTES_MAX}"
                ));
            }
            let possible = 1..=zstd::zstd_safe::compress_bound(chunk_bytes as usize);
            decode_sizes(text, count as usize)
                .filter(|sizes| sizes.iter().all(|&size| possible.contains(&(size as usize))))
                .map(|sizes| ChunkIndex::compressed(chunk_bytes, segment_bytes, &sizes))
                .ok_or_else(invalid)
        }
        _ => Err(invalid()),
    }
}

/// A count; the smallest size, a width, and each size but the last as a difference of that width; the last size.
fn encode_sizes(positions: &[u64]) -> Result<String, StoreError> {
    let mut sizes: Vec<_> = positions.windows(2).map(|pair| (pair[1] - pair[0]) as u32).collect();
    let mut out = (sizes.len() as u32).to_be_bytes().to_vec();
    let last = sizes.pop();
    if let (Some(base), Some(largest)) = (sizes.iter().min(), sizes.iter().max()) {
        let width = (largest - base).max(1).ilog2() as usize / 8 + 1;
        out.extend(base.to_be_bytes());
        out.push(width as u8);
        for size in &sizes {
            out.extend(&(size - base).to_be_bytes()[4 - width..]);
        }
    }
    out.extend(last.into_iter().flat_map(u32::to_be_bytes));
    Ok(BASE64_STANDARD.encode(compress_chunk(&out)?))
}

fn decode_sizes(text: &str, count: usize) -> Option<Vec<u32>> {
    let bytes = zstd::bulk::decompress(&BASE64_STANDARD.decode(text).ok()?, 9 + 4 * count).ok()?;
    let mut rest = bytes.strip_prefix(&(count as u32).to_be_bytes())?;
    let mut sizes = Vec::with_capacity(count);
    if count > 1 {
        let base = rest.try_get_u32().ok()?;
        let width = rest.try_get_u8().ok().filter(|width| (1..=4).contains(width))?;
        for _ in 1..count {
            sizes.push(base.checked_add(rest.try_get_uint(width.into()).ok()? as u32)?);
        }
    }
    if count > 0 {
        sizes.push(rest.try_get_u32().ok()?);
    }
    rest.is_empty().then_some(sizes)
}

fn encode_summary(summary: SegmentSummary) -> Metadata {
    let SegmentName { topic, topic_id, partition, start_offset, id } = summary.name;
    let topic_partition = PartitionName { topic, partition };
    let topic_id_partition = PartitionId { topic_id: topic_id.to_string(), topic_partition };
    Metadata {
        remote_log_segment_id: SegmentId { topic_id_partition, id: id.to_string() },
        start_offset,
        end_offset: summary.end_offset,
        max_timestamp_ms: summary.max_timestamp,
        broker_id: summary.broker,
        event_timestamp_ms: summary.event_timestamp,
        segment_leader_epochs: summary.epochs.into_iter().collect(),
    }
}

fn decode_summary(metadata: Metadata) -> Option<SegmentSummary> {
    let Metadata { start_offset, end_offset, segment_leader_epochs: epochs, .. } = metadata;
    let SegmentId { topic_id_partition, id } = metadata.remote_log_segment_id;
    let PartitionName { topic, partition } = topic_id_partition.topic_partition;
    let (topic_id, id) = (topic_id_partition.topic_id.parse().ok()?, id.parse().ok()?);
    let is_valid = partition >= 0
        && [0, start_offset, end_offset, Offset::MAX - 1].is_sorted()
        && epochs.values().is_sorted();
    is_valid.then(|| SegmentSummary {
        name: SegmentName { topic, topic_id, partition, start_offset, id },
        end_offset,
        max_timestamp: metadata.max_timestamp_ms,
        broker: metadata.broker_id,
        event_timestamp: metadata.event_timestamp_ms,
        epochs: epochs.into_iter().collect(),
    })
}
