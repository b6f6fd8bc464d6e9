//! Generates an intact log directory for tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_base::limits::{BLOCK_BYTES, WAL_FILE_BYTES};
use millrace_engine::log::clean_shutdown::{CLEAN_SHUTDOWN, format_clean_shutdown};
use millrace_engine::log::file_names::{FileKind, LogFileName};
use millrace_engine::log::index::{IndexRules, SegmentIndex};
use millrace_engine::log::meta_properties::{META_PROPERTIES, MetaProperties};
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::log::wal_identity::{WAL_IDENTITY, WalIdentity, WalLink};
use millrace_engine::partition::producer_snapshot;
use millrace_engine::storage::write::wal_file::wal_file_name;
use millrace_engine::wal::format::{
    EntryHeader, EntryItem, FORMAT_VERSION, Superblock, entry_archive, payload_offset,
    write_entry_header, write_superblock,
};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::Uuid;

pub const TOPIC_ID: Uuid = Uuid(0x1234_5678_9abc_4def_8123_4567_89ab_cdef);
pub const WAL_ID: Uuid = Uuid(99);
/// Records per batch and batches per segment.
pub const BATCH_RECORDS: i64 = 4;
pub const SEGMENT_BATCHES: i64 = 5;
pub const SEGMENT_RECORDS: i64 = BATCH_RECORDS * SEGMENT_BATCHES;

/// A temporary log directory with the partition `orders-0`, which has two segments.
pub struct TestLogDir {
    pub path: PathBuf,
}

impl Drop for TestLogDir {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.path));
    }
}

pub fn batch(base_offset: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset,
        partition_leader_epoch: 0,
        ..BatchOptions::default()
    });
    for i in 0..BATCH_RECORDS {
        let value = format!("record {:03}", base_offset + i);
        builder.push(1_000 + base_offset + i, Some(b"key"), Some(value.as_bytes()), &[]).unwrap();
    }
    builder.finish()
}

/// Builds the batches of a segment and its indexes.
pub fn segment(base_offset: i64) -> (Vec<Bytes>, SegmentIndex) {
    let rules = IndexRules { interval_bytes: 100, file_bytes_max: 1 << 20 };
    let mut index = SegmentIndex::new(base_offset, rules);
    let mut position = 0;
    let mut batches = Vec::new();
    for i in 0..SEGMENT_BATCHES {
        let batch = batch(base_offset + i * BATCH_RECORDS);
        index.append(&BatchHeader::parse(&batch).unwrap(), position);
        position += batch.len() as u32;
        batches.push(batch);
    }
    index.seal();
    (batches, index)
}

impl TestLogDir {
    pub fn new() -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!(
            "millrace-tools-{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        let log_dir = Self { path: std::env::temp_dir().join(name) };
        fs::create_dir_all(log_dir.partition_dir()).unwrap();
        let meta = MetaProperties {
            version: 1,
            cluster_id: Some("AAAAAAAAAAAAAAAAAAAAAQ".to_owned()),
            node_id: Some(1),
            directory_id: Some(Uuid(77)),
            wal: None,
        };
        log_dir.write_file(META_PROPERTIES, meta.to_text().as_bytes());
        log_dir.write_file(CLEAN_SHUTDOWN, format_clean_shutdown(-1).as_bytes());
        log_dir.write_partition_file(
            PARTITION_METADATA,
            PartitionMetadata { gaps_end: Some(0), ..PartitionMetadata::new(TOPIC_ID, 0) }
                .to_text()
                .as_bytes(),
        );
        for base in [0, SEGMENT_RECORDS] {
            let (batches, index) = segment(base);
            assert!(index.offsets().len() >= 2 && index.times().len() >= 2);
            log_dir.write_log(base, &batches.concat());
            log_dir.write_partition_file(
                &segment_file_name(base, FileKind::OffsetIndex),
                index.offset_bytes(),
            );
            log_dir.write_partition_file(
                &segment_file_name(base, FileKind::TimeIndex),
                index.time_bytes(),
            );
        }
        log_dir.write_partition_file(
            &segment_file_name(SEGMENT_RECORDS, FileKind::ProducerSnapshot),
            &producer_snapshot::encode(&[]),
        );
        log_dir
    }

    pub fn partition_dir(&self) -> PathBuf {
        self.path.join("orders-0")
    }

    pub fn write_file(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path.join(name), bytes).unwrap();
    }

    pub fn write_partition_file(&self, name: &str, bytes: &[u8]) {
        fs::write(self.partition_dir().join(name), bytes).unwrap();
    }

    pub fn write_log(&self, base: i64, bytes: &[u8]) {
        self.write_partition_file(&segment_file_name(base, FileKind::Log), bytes);
    }

    pub fn read_log(&self, base: i64) -> Vec<u8> {
        fs::read(self.partition_dir().join(segment_file_name(base, FileKind::Log))).unwrap()
    }

    pub fn remove_clean_shutdown_marker(&self) {
        fs::remove_file(self.path.join(CLEAN_SHUTDOWN)).unwrap();
    }

    /// Moves the WAL file to a new WAL directory, as if the broker had written it there.
    pub fn move_wal_file_to(&self, dir: &Path) {
        fs::create_dir(dir).unwrap();
        fs::rename(self.path.join(wal_file_name(0, 0)), dir.join(wal_file_name(0, 0))).unwrap();
        let owner = MetaProperties::from_bytes(&fs::read(self.path.join(META_PROPERTIES)).unwrap());
        let identity = WalIdentity { owner: owner.unwrap(), id: WAL_ID, previous_id: None };
        fs::write(dir.join(WAL_IDENTITY), identity.to_text()).unwrap();
        let wal = Some(WalLink { path: dir.to_owned(), id: WAL_ID });
        self.write_file(
            META_PROPERTIES,
            MetaProperties { wal, ..identity.owner }.to_text().as_bytes(),
        );
    }

    /// Writes a WAL file with one entry: `bytes` at `position` of the second segment.
    pub fn write_wal_file(&self, position: u64, bytes: &[u8]) {
        let item = EntryItem {
            topic_id: TOPIC_ID.to_bytes(),
            partition: 0,
            generation: 0,
            segment: SEGMENT_RECORDS,
            position,
            bytes: bytes.len() as u32,
            is_out_of_line: false,
        };
        let mut file = vec![0; WAL_FILE_BYTES.get() as usize];
        let superblock = Superblock { format_version: FORMAT_VERSION, shard: 0, file_sequence: 3 };
        write_superblock(&superblock, &mut file[..BLOCK_BYTES]);
        let mut header = EntryHeader {
            file_sequence: 3,
            entry_sequence: 0,
            entry_bytes: 0,
            payload_bytes: bytes.len() as u64,
            payload_crc: checksum(bytes),
            items: vec![item],
        };
        let at = payload_offset(entry_archive(&header).len());
        header.entry_bytes = (at + bytes.len()).next_multiple_of(BLOCK_BYTES) as u64;
        let entry = &mut file[BLOCK_BYTES..];
        write_entry_header(&entry_archive(&header), &mut entry[..at]);
        entry[at..at + bytes.len()].copy_from_slice(bytes);
        self.write_file(&wal_file_name(0, 0), &file);
    }
}

/// Computes CRC-32C bit by bit, independently of the library.
pub fn checksum(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |crc, &byte| {
        (0..8).fold(crc ^ u32::from(byte), |crc, _| {
            (crc >> 1) ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 }
        })
    })
}

pub fn segment_file_name(offset: i64, kind: FileKind) -> String {
    LogFileName::live(offset, kind).to_string()
}
