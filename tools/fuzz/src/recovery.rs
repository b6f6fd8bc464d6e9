//! Opens a partition whose files and redo records are arbitrary, on a simulated disk.

use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::BLOCK_BYTES;
use millrace_engine::log::end_mark::{EndMark, HeaderSignature, MARK_KEY, MarkKey};
use millrace_engine::log::offset_checkpoint::LogOffsets;
use millrace_engine::log::partition_metadata::{PARTITION_METADATA, PartitionMetadata};
use millrace_engine::partition::RecoveredLog;
use millrace_engine::shard::event::{Event, Job, Open, StorageError, Truncation};
use millrace_engine::storage::Storage;
use millrace_engine::storage::StorageSettings;
use millrace_engine::wal::replay::RedoRecord;
use millrace_formats::types::{LogId, Offset, TopicPartition, Uuid};
use millrace_io::Env;
use millrace_io::sim::Sim;
use millrace_metadata::topic_config::TopicConfig;

use crate::files::{sample_log, with_valid_checksums};
use crate::{Target, split_flags};

const DIR: &str = "/d/orders-0";
const TOPIC_ID: Uuid = Uuid(7);
const KEY: MarkKey = MarkKey(7);
/// Files of the partition, in the order of the input's parts. Parts after them are redo records.
const FILES: [&str; 9] = [
    "00000000000000000000.log",
    "00000000000000000000.index",
    "00000000000000000000.timeindex",
    "00000000000000000015.log",
    "00000000000000000015.snapshot",
    "leader-epoch-checkpoint",
    PARTITION_METADATA,
    "00000000000000000000.log.cleaned",
    "00000000000000000000.log.swap",
];
/// Positions of the files that contain batches.
const LOGS: [usize; 4] = [0, 3, 7, 8];

/// Opening a partition.
pub const PARTITION: Target = Target {
    name: "partition",
    seeds,
    run: fuzz_partition,
    // Includes a shard's buffers and the simulated disk.
    memory_bytes_max: |input| 64 * 1024 * 1024 + 200 * input,
};

/// Splits an input into its parts, each of which has a length of two bytes before it.
fn split_parts(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some((length, rest)) = input.split_first_chunk::<2>() {
        let length = usize::from(u16::from_be_bytes(*length)).min(rest.len());
        let (part, later) = rest.split_at(length);
        parts.push(part);
        input = later;
    }
    parts
}

/// Makes a recycled file of a segment. Its last bytes choose the fields of the mark, which gets a valid signature.
fn add_end_mark(log: &mut Vec<u8>) {
    let Some(fields) = log.as_rchunks().1.last_chunk() else { return };
    let [flushed, end, end_offset, is_torn] = fields.map(u16::from_be_bytes);
    log.resize(log.len().next_multiple_of(BLOCK_BYTES), 0);
    let mut signature = HeaderSignature::new(KEY);
    signature.feed(log.get(flushed.into()..end.into()).unwrap_or_default());
    let mark = EndMark {
        flushed: flushed.into(),
        end: end.into(),
        end_offset: end_offset.cast_signed().into(),
        headers: signature.finish() ^ u64::from(is_torn & 1),
    };
    log.extend(mark.encode(KEY, log.len() as u64));
    log.resize(log.len().next_multiple_of(BLOCK_BYTES), 0);
}

/// What must not change when the partition is opened again: start and end, number of segments, and bytes.
fn log_summary(recovered: &RecoveredLog) -> (Offset, Offset, usize, u64) {
    let sealed = recovered.sealed.iter().map(|segment| segment.bytes).sum::<u64>();
    let (start, segments) = (recovered.log_start_offset, recovered.sealed.len());
    (start, log_end_offset(recovered), segments, sealed + recovered.active.bytes())
}

/// Returns the log end offset. New records never get a lower offset.
fn log_end_offset(recovered: &RecoveredLog) -> Offset {
    recovered.unrecoverable_tail.unwrap_or(recovered.active.next_offset)
}

/// `recovery_points` are those that the broker wrote when the partition was open before.
async fn open(
    env: &Env,
    was_clean: bool,
    redo: Vec<RedoRecord>,
    recovery_points: LogOffsets,
    truncation: Option<Truncation>,
) -> Result<RecoveredLog, StorageError> {
    let settings = StorageSettings {
        cache_bytes: 16 << 20,
        read_cache_bytes: 0,
        shard: 0,
        log_dir: Arc::from(Path::new("/d")),
        wal_dir: None,
        fsync: true,
        was_clean,
        may_have_holes: false,
        recovery_points: Arc::new(recovery_points),
    };
    let open = Open {
        partition: TopicPartition { topic_id: TOPIC_ID, partition: 0 },
        topic: Arc::from("orders"),
        dir: Arc::from(Path::new(DIR)),
        config: Arc::new(TopicConfig::default()),
        leader_epoch: 1,
        is_leader: true,
        redo,
        log_start_offsets: LogOffsets::new(),
        reached_offsets: LogOffsets::new(),
        segment_checkpoint: None,
        truncation,
        copy: None,
        found: None,
    };
    let events = RefCell::new(Vec::new());
    let storage = Storage::new(env.clone(), settings);
    storage.run(Job::Open(Box::new(open)), &|event| events.borrow_mut().push(event)).await;
    match events.into_inner().pop() {
        Some(Event::Opened { result, .. }) => result.map(|recovered| *recovered),
        other => panic!("{other:?}"),
    }
}

fn fuzz_partition(input: &[u8]) {
    let (flags, input) = split_flags(input);
    let mut parts: Vec<Vec<u8>> = split_parts(input).into_iter().map(<[u8]>::to_vec).collect();
    if flags & 1 == 0 {
        for log in LOGS {
            if let Some(part) = parts.get_mut(log) {
                *part = with_valid_checksums(part);
            }
        }
    }
    if flags & 128 != 0 {
        let files = parts.iter_mut().enumerate();
        files.filter(|(at, _)| LOGS.contains(at)).for_each(|(_, log)| add_end_mark(log));
    }
    let sim = Sim::new(1);
    let env = sim.env(0);
    let test = async move {
        let dir = Path::new(DIR);
        env.create_dir(dir).await.expect("a new directory");
        let metadata = PartitionMetadata::new(TOPIC_ID, 0).to_text();
        let metadata = Bytes::from(metadata);
        env.write_file_atomically(&dir.join(PARTITION_METADATA), metadata.clone())
            .await
            .expect("a new file");
        let key = KEY.to_text().into();
        env.write_file_atomically(&dir.join(MARK_KEY), key).await.expect("a new file");
        for (name, part) in FILES.iter().zip(&parts).filter(|(_, part)| !part.is_empty()) {
            let bytes = match *name {
                // The topic id must match, or the directory would be renamed.
                PARTITION_METADATA => [&metadata[..], &part[..]].concat(),
                _ => part.clone(),
            };
            env.write_file_atomically(&dir.join(name), bytes.into()).await.expect("a new file");
        }
        let redo: Vec<RedoRecord> = parts
            .iter()
            .skip(FILES.len())
            .map(|part| RedoRecord {
                generation: 0,
                segment: if flags & 4 == 0 { 0 } else { 15 },
                position: u64::from(flags) * 16,
                bytes: Bytes::copy_from_slice(part),
                extents: None,
            })
            .collect();
        let was_clean = flags & 2 != 0 && redo.is_empty();
        let truncation = (flags & 32 != 0).then(|| Truncation {
            rebuild: None,
            first_segment: 0,
            end_offset: Offset::from(flags & 15),
            is_restart: flags & 64 != 0,
            has_offset_gaps: false,
            quarantines_until: None,
        });
        let opened = open(&env, was_clean, redo, LogOffsets::new(), truncation).await;
        if let Ok(recovered) = opened {
            let before = log_summary(&recovered);
            let (partition, generation) =
                (TopicPartition { topic_id: TOPIC_ID, partition: 0 }, recovered.generation);
            let end = log_end_offset(&recovered);
            drop(recovered);
            // WAL files are removed only after the recovery points were written.
            let points = LogOffsets::from([(LogId { partition, generation }, end)]);
            let again = open(&env, false, Vec::new(), points, None).await;
            let again = again.expect("a recovered partition can be opened again");
            assert_eq!(log_summary(&again), before, "recovery leaves a consistent log");
        }
    };
    sim.run(test).expect("opening completes");
}

fn seeds() -> Vec<Vec<u8>> {
    let log = sample_log();
    let join = |flags: u8, parts: &[&[u8]]| {
        let mut bytes = vec![flags];
        for part in parts {
            bytes.extend_from_slice(&u16::try_from(part.len()).expect("small").to_be_bytes());
            bytes.extend_from_slice(part);
        }
        bytes
    };
    let epochs = b"0\n1\n0 0\n";
    let index = [0, 0, 0, 5, 0, 0, 0, 200];
    let torn = [&log[..log.len() - 50], &[0; 400]].concat();
    let recycled = |is_torn| {
        let fields = [0, u16::try_from(log.len()).expect("small"), 15, is_torn];
        [&log, &log, fields.map(u16::to_be_bytes).as_flattened()].concat()
    };
    vec![
        join(0, &[&log]),
        join(128, &[&recycled(0)]),
        join(128, &[&recycled(1)]),
        // The redo record follows a gap, and repeats the offsets of the file.
        join(128, &[&recycled(1), b"", b"", b"", b"", b"", b"", b"", b"", &log]),
        join(2, &[&log, &index, b"", b"", b"", epochs]),
        join(0, &[&torn, b"", b"", b"", b"", epochs]),
        join(1, &[&log[..log.len() / 2], b"", b"", b"", b"", b"", b"", b"", b"", &log[16..]]),
        join(8, &[b"", b"", b"", &log, b"snapshot", epochs, b"", b"", b"", &log[..40]]),
        join(32 + 4, &[&log, b"", b"", b"", b"", epochs]),
        join(0, &[&log, b"", b"", b"", b"", epochs, b"\nmillrace.truncate: 3"]),
        join(0, &[&log, b"", b"", &log, b"", epochs, b"\nmillrace.replace: 0 15", &log]),
        join(0, &[&log, b"", b"", b"", b"", epochs, b"", b"", &log]),
    ]
}
