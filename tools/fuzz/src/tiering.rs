//! Targets for what tiered storage reads from the object store, from `__remote_log_metadata` and from its snapshots.

use bytes::Bytes;
use millrace_engine::partition::epochs::{EpochStart, LeaderEpochs};
use millrace_formats::codec::{Message, Sampler};
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::types::{Offset, TopicPartition, Uuid};
use millrace_store::format::{
    ChunkIndex, Indexes, Manifest, SegmentName, SegmentSummary, StoredManifest, compress_chunk,
};
use millrace_tiering::catalog::contents::{Contents, Stored};
use millrace_tiering::catalog::{History, RemoteSegment, batches, finished_values, snapshot};
use millrace_tiering::checkpoint::format::{self, Checkpoint, SavedMetadata};
use millrace_tiering::read::verify::{Block, BlockStart};

use crate::files::{sample_log, with_valid_checksums};
use crate::{Target, split_flags};

const MIB: usize = 1024 * 1024;
const PARTITION: TopicPartition = TopicPartition { topic_id: Uuid(7), partition: 3 };
const TOPIC: &str = "orders-eu";
const CHUNK_BYTES: u32 = 1_000;

/// Parses manifests, keys, the plugin's metadata, checksums, chunks, batches and checkpoints.
pub const OBJECTS: Target = Target {
    name: "objects",
    seeds: object_seeds,
    run: fuzz_object,
    memory_bytes_max: |input| 64 * MIB + 400 * input,
};

/// Builds the list of remote segments from records or from a snapshot, and looks offsets up in it.
pub const REMOTE_SEGMENTS: Target = Target {
    name: "remote-segments",
    seeds: catalog_seeds,
    run: fuzz_catalog,
    memory_bytes_max: |input| 64 * MIB + 400 * input,
};

fn sample_name(start_offset: Offset) -> SegmentName {
    let (TopicPartition { topic_id, partition }, id) =
        (PARTITION, Uuid(start_offset.unsigned_abs().into()));
    SegmentName { topic: TOPIC.to_owned(), topic_id, partition, start_offset, id }
}

fn sample_indexes() -> Indexes<Bytes> {
    Indexes { transaction: Some(()), ..Indexes::default() }.map(|()| Bytes::from_static(b"index"))
}

fn sample_manifest(start: Offset, chunks: ChunkIndex) -> Manifest {
    let summary = SegmentSummary {
        name: sample_name(start),
        end_offset: start + 19,
        max_timestamp: 5,
        broker: 1,
        event_timestamp: 6,
        epochs: vec![(0, start), (2, 20)],
    };
    Manifest { chunks, indexes: sample_indexes().join().1, segment: Some(summary) }
}

fn sample_stored() -> StoredManifest {
    let manifest = sample_manifest(10, ChunkIndex::plain(CHUNK_BYTES, 2_500));
    StoredManifest::new(&manifest, Some(sample_indexes().checksums())).expect("valid")
}

fn object_seeds() -> Vec<Vec<u8>> {
    let manifest = |chunks| sample_manifest(10, chunks).encode().expect("valid");
    let checkpoint =
        format::encode(&Checkpoint::sample_of(0, &mut Sampler::new(3))).expect("valid");
    let seeds = [
        (0, manifest(ChunkIndex::plain(CHUNK_BYTES, 2_500))),
        (0, manifest(ChunkIndex::compressed(CHUNK_BYTES, 2_500, &[300, 700, 90]))),
        (1, sample_name(10).keys("", &[]).expect("valid").log.into()),
        (1, Bytes::from_static(b"\x02\x01\x03\x03p/\x02\x04\x04key")),
        (1, sample_stored().checksums.expect("present")),
        (1, compress_chunk(&[7; CHUNK_BYTES as usize]).expect("valid")),
        (2, sample_log().into()),
        (6, sample_log().into()),
        (3, checkpoint.slice(4..)),
    ];
    seeds.map(|(flags, bytes)| [&[flags][..], &bytes[..]].concat()).into()
}

fn fuzz_object(input: &[u8]) {
    let (flags, input) = split_flags(input);
    match flags % 4 {
        0 => fuzz_manifest(input),
        1 => {
            let key = String::from_utf8_lossy(input);
            let name = SegmentName::of_key("", &key).unwrap_or_else(|| sample_name(0));
            assert_eq!(
                SegmentName::of_key("", &name.keys("", &[]).expect("valid").log).as_ref(),
                Some(&name)
            );
            name.keys("", input).ok();
            let checksums = Some(Bytes::copy_from_slice(input));
            let stored = StoredManifest { checksums, ..sample_stored() };
            if let Ok((manifest, checksums)) = stored.decode() {
                assert_eq!(StoredManifest::new(&manifest, checksums), Ok(stored));
            }
            let span =
                ChunkIndex::compressed(CHUNK_BYTES, CHUNK_BYTES.into(), &[input.len() as u32])
                    .span(0..1);
            assert!(
                span.decode(Bytes::copy_from_slice(input))
                    .ok()
                    .is_none_or(|it| it.len() == CHUNK_BYTES as usize)
            );
        }
        2 if flags & 4 == 0 => fuzz_block(&Bytes::copy_from_slice(input), flags & 8 == 0),
        2 => fuzz_block(&with_valid_checksums(input).into(), flags & 8 == 0),
        _ => {
            let object = Bytes::from([&crc32c::crc32c(input).to_be_bytes()[..], input].concat());
            format::decode::<Checkpoint>(&object).ok();
            format::decode::<SavedMetadata>(&object).and_then(|it| it.image()).ok();
        }
    }
}

fn fuzz_manifest(input: &[u8]) {
    let Ok(manifest) = Manifest::decode(input) else { return };
    let (chunks, size) = (&manifest.chunks, manifest.chunks.segment_bytes());
    for position in [0, size / 2, size.saturating_sub(1)].into_iter().filter(|it| *it < size) {
        let span = chunks.span(position..position + 1);
        assert!(span.original.contains(&position) && span.stored.end <= chunks.stored_bytes());
    }
    if let Some(segment) = RemoteSegment::from_manifest(&manifest) {
        assert_eq!(finished_values(PARTITION, TOPIC, &segment).len(), 2);
    }
    if let Ok(again) = manifest.encode() {
        assert_eq!(Manifest::decode(&again), Ok(manifest));
    }
}

/// Only intact batches with ascending offsets within the segment may pass.
fn fuzz_block(bytes: &Bytes, is_verified: bool) {
    let segment =
        RemoteSegment { end: 1_000, bytes: bytes.len() as u32, ..RemoteSegment::default() };
    let start = BlockStart { position: 0, offset: 0, is_verified };
    let Ok(block) = Block::verify(bytes, start, &segment, &LeaderEpochs::default()) else { return };
    let mut next = 0;
    for batch in &block.batches {
        let bytes = &block.bytes[batch.range.clone()];
        assert!(BatchHeader::parse_stored(bytes).is_ok_and(|it| it.is_intact(bytes)));
        assert!(next <= batch.offsets.start && batch.offsets.end <= segment.end);
        next = batch.offsets.end;
    }
}

fn catalog_seeds() -> Vec<Vec<u8>> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for start in [5, 10] {
        let segment = RemoteSegment::from_manifest(&sample_manifest(
            start,
            ChunkIndex::plain(CHUNK_BYTES, 2_500),
        ));
        for value in finished_values(PARTITION, TOPIC, &segment.expect("it has a summary")) {
            builder.push(0, None, Some(&value), &[]).expect("a small record");
        }
    }
    let batch = builder.finish();
    let file = snapshot::encode(PARTITION, &replay(&batch)).expect("valid");
    vec![[&[0][..], &batch[..]].concat(), [&[1][..], &file[..file.len() - 4]].concat()]
}

fn replay(log: &[u8]) -> Stored {
    let mut contents = Contents::default();
    batches::decode(log).into_iter().flat_map(|it| it.changes).for_each(|it| contents.apply(it));
    Stored { last_batch: Some((0, 0)), ..contents.stored }
}

fn fuzz_catalog(input: &[u8]) {
    let (flags, input) = split_flags(input);
    let stored = if flags & 1 == 0 {
        Some(replay(&with_valid_checksums(input)))
    } else {
        snapshot::decode(PARTITION, &[input, &crc32c::crc32c(input).to_be_bytes()].concat().into())
    };
    let Some(stored) = stored else { return };
    let again =
        snapshot::encode(PARTITION, &stored).and_then(|file| snapshot::decode(PARTITION, &file));
    let again = again.expect("a snapshot can be read again");
    let epochs = [(0, 0), (2, 20)].map(|(epoch, start_offset)| EpochStart { epoch, start_offset });
    let history = History { epochs: &epochs, start: 10, end: 40 };
    for (id, segments) in &stored.partitions {
        assert!(segments.iter().eq(again.partitions[id].iter()));
        // What counts as uploaded has to be found.
        for offset in history.start..segments.covered_end(history, 25) {
            let (segment, end) = segments.find(offset, history).expect("the offset is covered");
            assert!(segment.start <= offset && offset < end && end <= segment.end);
        }
    }
}
