//! Systematic corruption of indexes, snapshots, checkpoints, the WAL and the metadata log: truncation at
//! every few bytes, and flipped bits, at least one in every byte of a header.

use std::collections::BTreeSet;
use std::iter;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::BLOCK_BYTES;
use millrace_engine::log::offset_checkpoint::LogOffsets;
use millrace_engine::shard::event::{Job, Open};
use millrace_engine::storage::Storage;
use millrace_engine::storage::StorageSettings;
use millrace_engine::wal::replay::{self, RedoRecord};
use millrace_formats::types::{LogId, Offset, TopicId, TopicPartition};
use millrace_io::Env;

use crate::jobs::corruption::{
    LEADER_EPOCH, ReadOutcome, SEGMENT_BYTES, WrittenLog, batch_headers, log_name, read_disk_image,
    sample_bits, sampling_ranges, step, with_flipped_bit,
};
use crate::jobs::test_shard::{
    LOG_DIR, PARTITION, config, file_bytes, file_names, open, partition_dir, settings, simulate,
};

/// Returns corrupt variants of a file, with their descriptions: truncated to each of `lengths`, and with each
/// of `bits` flipped.
fn corrupted_variants(
    bytes: &[u8],
    lengths: impl Iterator<Item = usize>,
    bits: Vec<usize>,
) -> impl Iterator<Item = (String, Vec<u8>)> {
    let truncated = lengths.map(|at| (format!("truncated to {at}"), bytes[..at].to_vec()));
    let flips = bits.into_iter().map(|bit| (format!("bit {bit}"), with_flipped_bit(bytes, bit)));
    truncated.chain(flips)
}

/// Indexes, snapshots and checkpoints contain nothing that cannot be rebuilt from the log.
#[test]
fn corrupt_auxiliary_files_lose_no_records() {
    simulate(70, async move |env| {
        let written = WrittenLog::new(&env, 130).await;
        assert!(written.segment_base_offsets.len() > 2, "{:?}", written.segment_base_offsets);
        let is_auxiliary = |name: &str| !name.ends_with(".log") && name != "partition.metadata";
        let names: Vec<String> =
            written.disk_image.keys().filter(|name| is_auxiliary(name)).cloned().collect();
        for kind in [".index", ".timeindex", ".snapshot", "leader-epoch-checkpoint"] {
            assert!(names.iter().any(|name| name.ends_with(kind)), "{kind}");
        }
        let mut is_clean = false;
        for name in &names {
            let bytes = &written.disk_image[name];
            let lengths = (0..bytes.len()).step_by(step(3));
            let all = 0..bytes.len();
            let bits = sample_bits(&env, all.clone(), iter::once(all), (0, step(11)));
            for (how, content) in corrupted_variants(bytes, lengths, bits) {
                is_clean = !is_clean;
                let what = format!("{name} {how}, clean {is_clean}");
                written.restore_files(name, Some(&content)).await;
                let settings = written.settings(is_clean, written.end);
                let outcome = written.open_and_read(settings, Vec::new()).await;
                written.check_outcome(&outcome, &BTreeSet::new(), &what);
                let ReadOutcome { end, corrupt_ranges, unrecoverable_tail, .. } = outcome;
                assert_eq!(
                    (end, corrupt_ranges, unrecoverable_tail),
                    (written.end, 0, None),
                    "{what}"
                );
            }
        }
    });
}

/// The position of a WAL entry, and the offsets of its records.
struct WalEntry {
    start: usize,
    payload: usize,
    payload_end: usize,
    offsets: BTreeSet<Offset>,
}

/// Parses a WAL file. Returns the records to replay and the corrupt entries.
fn read_wal(bytes: &[u8]) -> (Vec<RedoRecord>, Vec<u64>) {
    match replay::parse_file(&Bytes::copy_from_slice(bytes)) {
        Ok(content) => {
            let corrupt = content.corrupt_entries.clone();
            (replay::merge_files(vec![content]).0.remove(&PARTITION).unwrap_or_default(), corrupt)
        }
        Err(_) => (Vec::new(), Vec::new()),
    }
}

/// Finds the entries of a WAL file by parsing ever longer parts of it.
fn wal_entries(whole: &[u8], written: &WrittenLog) -> Vec<WalEntry> {
    let mut entries: Vec<WalEntry> = Vec::new();
    let mut found = 0;
    for end in (BLOCK_BYTES..=whole.len()).step_by(BLOCK_BYTES) {
        let (redo, _) = read_wal(&whole[..end]);
        if redo.len() == found {
            continue;
        }
        let record = &redo[found];
        let from = record.position as usize;
        let to = from + record.bytes.len();
        let mut position = 0;
        let model = written.model.borrow();
        let inside = model.batches.iter().filter(|(_, _, bytes)| {
            position += bytes.len();
            position > from && position <= to
        });
        let offsets = inside.flat_map(|(base, next, _)| *base..*next).collect();
        let start = entries
            .last()
            .map_or(BLOCK_BYTES, |last| last.payload_end.next_multiple_of(BLOCK_BYTES));
        // Searched for, because records may end with zeros, like the padding after the payload.
        let payload =
            whole[start..end].windows(record.bytes.len()).position(|part| part == record.bytes);
        let payload = start + payload.unwrap();
        let payload_end = payload + record.bytes.len();
        entries.push(WalEntry { start, payload, payload_end, offsets });
        found = redo.len();
    }
    entries
}

/// All records are only in the WAL. A corrupt entry is reported if other entries follow it, because its
/// records had been acknowledged then. The last entry may be a torn write.
#[test]
fn corrupt_wal_entry_loses_only_its_own_records() {
    simulate(71, async move |env| {
        let mut shard = WrittenLog::append_batches(&env, 29).await;
        shard.commit();
        shard.wait_until_idle().await;
        let written = WrittenLog::capture(&shard).await;
        assert_eq!(shard.model.borrow().acked, written.end);
        let log = written.disk_image.get(&log_name(0)).map_or(0, Vec::len);
        assert_eq!(
            (log, written.segment_base_offsets.len()),
            (0, 1),
            "only the WAL contains the records"
        );
        let path = {
            let files = file_names(&env, Path::new(LOG_DIR)).await;
            let name = files.into_iter().find(|name| name.starts_with("millrace-wal"));
            Path::new(LOG_DIR).join(name.unwrap())
        };
        let whole = file_bytes(&env, &path).await;
        let used = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        let whole = &whole[..used.next_multiple_of(BLOCK_BYTES)];
        let entries = wal_entries(whole, &written);
        assert!(entries.len() >= 4, "{}", entries.len());
        let everything: BTreeSet<Offset> = (0..written.end).collect();
        let headers = entries.iter().map(|entry| entry.start..entry.payload);
        for bit in sample_bits(&env, BLOCK_BYTES..used, headers, (0, step(401))) {
            let what = format!("bit {bit}");
            let (redo, corrupt) = read_wal(&with_flipped_bit(whole, bit));
            written.restore_files("", None).await;
            let outcome = written.open_and_read(written.settings(false, 0), redo).await;
            let index = entries.iter().rposition(|entry| entry.start <= bit / 8).unwrap();
            let (entry, is_last) = (&entries[index], index + 1 == entries.len());
            let readable: BTreeSet<Offset> = readable_offsets(&outcome, &written);
            if readable == everything {
                assert!(outcome.unreadable.is_empty() && corrupt.is_empty(), "{what}: padding");
                continue;
            }
            assert!(
                bit / 8 < entry.payload_end,
                "{what}: the padding after an entry does not matter"
            );
            assert_eq!(corrupt.is_empty(), is_last, "{what}: reported unless it may be torn");
            let first = *entry.offsets.first().unwrap();
            assert!((0..first).all(|offset| readable.contains(&offset)), "{what}: earlier records");
            if is_last {
                assert_eq!((outcome.end, outcome.unrecoverable_tail), (first, None), "{what}");
            } else if outcome.end == written.end {
                // The header of the entry is valid, so later entries are replayed.
                assert_eq!(outcome.unreadable, entry.offsets, "{what}");
                assert_eq!(outcome.corrupt_ranges, 1, "{what}");
            } else {
                assert_eq!(outcome.end, first, "{what}: later entries are not replayed");
            }
        }
        // Entries do not depend on the superblock, as they contain the incarnation of their file.
        for bit in (0..40 * 8).step_by(step(7)) {
            let (redo, _) = read_wal(&with_flipped_bit(whole, bit));
            written.restore_files("", None).await;
            let outcome = written.open_and_read(written.settings(false, 0), redo).await;
            assert_eq!(
                readable_offsets(&outcome, &written),
                everything,
                "bit {bit} of the superblock"
            );
        }
        // The whole entries of a truncated file are replayed.
        for at in (BLOCK_BYTES..used).step_by(step(397)) {
            let (redo, _) = read_wal(&whole[..at]);
            written.restore_files("", None).await;
            let outcome = written.open_and_read(written.settings(false, 0), redo).await;
            let complete = entries.iter().filter(|entry| entry.payload_end <= at);
            let end =
                complete.filter_map(|entry| entry.offsets.last()).max().map_or(0, |last| last + 1);
            assert!(
                outcome.end >= end && outcome.unreadable.is_empty(),
                "truncated to {at}: {outcome:?}"
            );
        }
    });
}

fn readable_offsets(outcome: &ReadOutcome, written: &WrittenLog) -> BTreeSet<Offset> {
    let model = written.model.borrow();
    let readable = model.batches.iter().filter(|batch| outcome.readable.contains(&batch.0));
    readable.flat_map(|batch| batch.0..batch.1).collect()
}

/// The metadata log is useless if part of it is missing, so it is opened as a whole or not at all.
#[test]
fn corrupt_metadata_log_is_neither_opened_nor_changed() {
    sampling_ranges(3_001).into_iter().for_each(check_metadata_log);
}

fn check_metadata_log((begin, step): (usize, usize)) {
    const METADATA: LogId = LogId {
        partition: TopicPartition { topic_id: TopicId::METADATA_TOPIC, partition: 0 },
        generation: 0,
    };
    async fn reopen(env: &Env, was_clean: bool, recovery_point: Offset) -> Result<Offset, String> {
        let recovery_points = Arc::new(LogOffsets::from([(METADATA, recovery_point)]));
        let settings = StorageSettings { recovery_points, ..settings(was_clean) };
        let job = Job::Open(Box::new(Open {
            partition: METADATA.partition,
            topic: Arc::from("__cluster_metadata"),
            dir: partition_dir(),
            config: config(SEGMENT_BYTES),
            leader_epoch: LEADER_EPOCH,
            is_leader: true,
            redo: Vec::new(),
            log_start_offsets: LogOffsets::new(),
            reached_offsets: LogOffsets::new(),
            segment_checkpoint: None,
            truncation: None,
            copy: None,
            found: None,
        }));
        let opened = open(&Storage::new(env.clone(), settings), job).await;
        opened.map(|recovered| recovered.active.next_offset).map_err(|error| {
            assert!(error.is_corruption, "{error}");
            error.to_string()
        })
    }
    simulate(72, async move |env| {
        let mut written = WrittenLog::new(&env, 75).await;
        let metadata = format!("version: 0\ntopic_id: {}", METADATA.partition.topic_id);
        written.disk_image.insert("partition.metadata".to_owned(), metadata.into_bytes());
        let last = *written.segment_base_offsets.last().unwrap();
        for base in written.segment_base_offsets.clone() {
            let (name, whole) = (log_name(base), written.disk_image[&log_name(base)].clone());
            let mut rejected = 0;
            let lengths = (begin..whole.len()).step_by(step.min(1_999));
            let headers = batch_headers(&whole).into_iter();
            let bits = sample_bits(&env, 0..whole.len(), headers, (begin, step));
            for (how, content) in corrupted_variants(&whole, lengths, bits) {
                let what = format!("{name} {how}");
                written.restore_files(&name, Some(&content)).await;
                let before = read_disk_image(&env).await;
                match reopen(&env, false, written.end).await {
                    // Bits that are not covered by a checksum, or in a segment with a trusted index. They are
                    // checked when the log is read.
                    Ok(end) => assert_eq!(end, written.end, "{what}"),
                    Err(reason) => {
                        assert!(reason.contains("Nothing was changed"), "{what}: {reason}");
                        assert!(
                            read_disk_image(&env).await == before,
                            "{what}: the files are unchanged"
                        );
                        rejected += 1;
                    }
                }
                // A torn write at the end is truncated.
                if base == last && how.starts_with("truncated") {
                    let first =
                        *written.affected_offsets(base, content.len(), true).first().unwrap();
                    written.restore_files(&name, Some(&content)).await;
                    assert_eq!(reopen(&env, false, first).await, Ok(first), "{what}");
                }
            }
            assert!(rejected > 5 || base != last, "{name}: {rejected}");
        }
    });
}
