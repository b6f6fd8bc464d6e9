//! The local file that saves a broker from reading a partition of `__remote_log_metadata` from its start. It is only a cache.
//!
//! It has a header, the packed segments of all partitions in the order of the header, and a CRC-32C.

use std::sync::Arc;

use bytes::Bytes;
use millrace_formats::codec::{Message, Reader, Writer};
use millrace_formats::message;
use millrace_formats::record::crc;
use millrace_formats::types::{TopicPartition, Uuid};

use super::contents::Stored;
use super::packed::Unpack;
use super::record::{PartitionKey, SegmentRecord};
use super::{RemoteSegment, Segments};

/// Version 0 has a [`SegmentRecord`] for each segment instead of packs.
const VERSION: i16 = 1;

message! {
    /// Everything but the segments.
    pub struct SnapshotHeader(0..=0, flexible 0..) {
        version: i16,
        log: PartitionKey,
        next: i64,
        last_batch_offset: i64,
        last_batch_crc: i32,
        deleted_ids: Vec<Uuid>,
        partitions: Vec<SnapshotPartition>,
    }

    /// A tiered partition.
    pub struct SnapshotPartition {
        key: PartitionKey,
        deleted_end: i64,
        /// The number of its packs, or records.
        entry_count: i64,
    }

    /// Some segments, as they are in memory.
    pub struct SnapshotPack(0..=0, flexible 0..) {
        bytes: Bytes,
    }
}

pub(super) fn file_name(log: TopicPartition) -> String {
    format!("millrace-remote-segments-{}", log.partition)
}

pub fn encode(log: TopicPartition, stored: &Stored) -> Option<Bytes> {
    let partitions = stored.partitions.iter().map(|(id, segments)| SnapshotPartition {
        key: PartitionKey::new(*id, segments.topic()),
        deleted_end: segments.deleted_end.unwrap_or(-1),
        entry_count: segments.packs().len() as i64,
    });
    let (last_batch_offset, last_batch_crc) = stored.last_batch?;
    let header = SnapshotHeader {
        version: VERSION,
        log: PartitionKey::new(log, ""),
        next: stored.next,
        last_batch_offset,
        last_batch_crc: last_batch_crc.cast_signed(),
        deleted_ids: stored.deleted_ids.iter().copied().collect(),
        partitions: partitions.collect(),
    };
    let mut writer = Writer::contiguous();
    header.encode(0, &mut writer);
    for pack in stored.partitions.values().flat_map(|it| it.packs()) {
        SnapshotPack { bytes: Bytes::copy_from_slice(pack.bytes()) }.encode(0, &mut writer);
    }
    let mut bytes = Vec::from(writer.finish().ok()?.into_bytes());
    bytes.extend(crc::append(0, &bytes).to_be_bytes());
    Some(bytes.into())
}

/// Returns `None` if the file is corrupt, has a later version, or belongs to an earlier topic.
pub fn decode(log: TopicPartition, file: &Bytes) -> Option<Stored> {
    let (body, checksum) = file.split_last_chunk()?;
    let version = i16::from_be_bytes(*body.first_chunk()?);
    if crc::append(0, body) != u32::from_be_bytes(*checksum) || !(0..=VERSION).contains(&version) {
        return None;
    }
    let mut reader = Reader::trusted(file.slice_ref(body));
    let header = SnapshotHeader::decode(0, &mut reader).ok().filter(|it| it.log.id() == log)?;
    let partitions = header.partitions.into_iter().map(|partition| {
        let mut segments = Segments::new(&partition.key.topic, []);
        segments.deleted_end = Some(partition.deleted_end).filter(|end| *end >= 0);
        for _ in 0..partition.entry_count {
            if version == 0 {
                segments.put(SegmentRecord::decode(0, &mut reader).ok()?.segment()?);
                continue;
            }
            let bytes = SnapshotPack::decode(0, &mut reader).ok()?.bytes;
            let some = Vec::from_iter(Unpack::new(&bytes).filter(RemoteSegment::is_valid));
            segments
                .append(&some)
                .filter(|()| some.len().try_into().ok() == bytes.first().copied())?;
        }
        Some((partition.key.id(), Arc::new(segments)))
    });
    Some(Stored {
        next: header.next,
        last_batch: Some((header.last_batch_offset, header.last_batch_crc.cast_unsigned())),
        partitions: partitions.collect::<Option<_>>()?,
        deleted_ids: header.deleted_ids.into(),
    })
}
