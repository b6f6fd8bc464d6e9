//! Opens a partition: creates its directory, or recovers the log in it.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_formats::types::{Generation, LeaderEpoch, LogId, Offset, TopicId};

use crate::log::end_mark::MARK_KEY;
use crate::log::file_names::{FileKind, FileState, LogFileName, parse_placeholder_file};
use crate::log::first_segment::FirstSegment;
use crate::log::offset_gaps;
use crate::log::partition_metadata::{LogChange, PARTITION_METADATA, PartitionMetadata};
use crate::partition::RecoveredLog;
use crate::partition::append::index_rules;
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::partition::tier::Tier;
use crate::shard::event::{Open, StorageError, Truncation};
use crate::shard::tiering::records_uploads;
use crate::storage::Storage;
use crate::storage::corruption_error;
use crate::storage::largest_timestamp::LargestTimestamp;
use crate::storage::limits::SMALL_FILE_BYTES_MAX;
use crate::storage::none_if_missing;
use crate::storage::read_error;
use crate::storage::recovery::epoch_file::{read_epochs, trim_epochs, update_epochs};
use crate::storage::recovery::generation::{StatedLog, begin_generation, log_start};
use crate::storage::recovery::kafka_swap::complete_kafka_swap;
use crate::storage::recovery::recover_log::RecoveryInput;
use crate::storage::recovery::recover_log::group_by_segment;
use crate::storage::recovery::tiered_log::{
    find_remote_start, rebuild_log, recovered_tier, reserve_for_uploads,
};
use crate::storage::recovery::transactions::{IndexOrigin, TransactionIndexFiles};
use crate::storage::scheduler::partition_dirs::DirGuard;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::storage_error;
use crate::storage::write::copy_log::adopt_copy;
use crate::storage::write::quarantine::{quarantine_end, quarantined_path};
use crate::storage::write::replace_segments::swap_segment_files;
use crate::storage::write::seal::replace_file;
use crate::storage::write::shared_flush::Flushes;

/// The files in a partition's directory.
#[derive(Debug, Default)]
struct DirListing {
    /// Base offsets of the `.log` files.
    segments: BTreeSet<Offset>,
    /// Offsets of the `.snapshot` files.
    snapshots: BTreeSet<Offset>,
    index_files: Vec<LogFileName>,
    /// Files of an interrupted deletion, replacement or atomic write.
    stale_files: Vec<String>,
    /// Whether there are `.swap` files, which only Apache Kafka makes.
    has_swap_files: bool,
    has_mark_key: bool,
    first_segments: Vec<FirstSegment>,
    largest_timestamps: BTreeSet<LargestTimestamp>,
    placeholders: BTreeSet<Offset>,
}

impl DirListing {
    fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.index_files.is_empty() && self.stale_files.is_empty()
    }

    fn transaction_indexes(&self, origin: IndexOrigin) -> TransactionIndexFiles {
        let files = self.index_files.iter().filter(|file| file.kind == FileKind::TransactionIndex);
        let segments = files.map(|file| file.offset).collect();
        TransactionIndexFiles { origin, segments, placeholders: self.placeholders.clone() }
    }
}

/// Creates or recovers a partition.
pub(crate) async fn open(
    storage: &Storage,
    dir: &DirGuard,
    open: Box<Open>,
) -> Result<RecoveredLog, StorageError> {
    let is_among_many =
        storage.opens_many_partitions() && open.truncation.is_none() && open.copy.is_none();
    let needs_reserve = records_uploads(&open.topic, &open.config);
    dir.wait_for_previous().await;
    let permit = storage.0.open_permits.acquire_with_key(dir.incarnation).await;
    let flushes = storage.flushes_in(&dir.path, is_among_many).await;
    // All partitions wait for their permits at once, so the large state is allocated only now.
    let recovered = Box::pin(open_dir(storage, dir, *open, &flushes)).await;
    drop(permit);
    let mut recovered = Box::pin(flushes.finish(storage, recovered)).await?;
    if needs_reserve && recovered.unrecoverable_tail.is_none() {
        recovered = Box::pin(reserve_for_uploads(storage, dir, recovered)).await?;
    }
    Ok(recovered)
}

async fn open_dir(
    storage: &Storage,
    dir: &PartitionDir,
    mut open: Open,
    flushes: &Flushes,
) -> Result<RecoveredLog, StorageError> {
    dir.recycling.forget().await;
    storage.0.open_files.evict_dir(dir);
    if let Some(copy) = &open.copy {
        adopt_copy(storage, dir, &copy.path).await?;
    }
    let found = open.found.take().filter(|it| open.copy.is_none() && *it.dir == *dir.path);
    let (stored, listing) = match found {
        Some(found) => (Some(found.metadata), classify(&mut found.names.split('/'))),
        None => (
            identify_or_create_dir(storage, dir, &open, flushes).await?,
            list_files(storage, dir).await?,
        ),
    };
    let is_new = stored.is_none();
    let metadata = match stored {
        Some(metadata) => metadata,
        None => create_metadata(storage, dir, &listing, &open, flushes).await?,
    };
    if metadata.pending_change.is_some() {
        // A process that was killed may not have flushed the commit point. Without it, its consequences must not survive.
        sync_dir(storage, dir).await?;
    }
    let (mut metadata, mut listing) =
        complete_interrupted_swaps(storage, dir, metadata, listing).await?;
    check_first_segment(storage, dir, &metadata, &mut listing, &open).await?;
    if open.config.cleanup_policy.compact && !metadata.is_compacted {
        // Kafka may have compacted the log. Its offsets stay incomplete if the topic's policy changes.
        metadata.is_compacted = true;
        write_metadata(storage, dir, &metadata).await?;
    }
    if !is_new
        && !storage.settings().was_clean
        && !flushes.is_shared()
        && !are_names_durable(&listing, open.segment_checkpoint.as_deref())
    {
        // A killed process may have created files whose names are not durable yet.
        sync_dir(storage, dir).await?;
    }
    if let Some(truncation) = &open.truncation {
        let Truncation { first_segment, end_offset, is_restart, has_offset_gaps, .. } = *truncation;
        if let Some(log_end) = truncation.quarantines_until {
            Box::pin(quarantine_end(storage, &open, &metadata, end_offset..log_end)).await?;
        }
        metadata = match is_restart {
            true => metadata.begin_restart(end_offset),
            false => metadata.begin_truncation(first_segment, end_offset),
        };
        metadata.is_compacted |= has_offset_gaps;
        write_metadata(storage, dir, &metadata).await?;
    }
    remove_stale_files(storage, dir, &listing).await?;
    let listing = remove_cut_files(storage, dir, &metadata, listing).await?;
    let listing = match open.truncation.as_ref().and_then(|it| it.rebuild.as_deref()) {
        Some(rebuild) => {
            rebuild_log(storage, dir, &mut metadata, rebuild).await?;
            list_files(storage, dir).await?
        }
        None => listing,
    };
    let is_tiered = Tier::applies(&open.config, metadata.is_tiered, metadata.tiered_recovery);
    let permit = match listing.segments.is_empty() && open.redo.is_empty() {
        true => None,
        false => Some(storage.0.scan_permits.acquire_with_key(dir.incarnation).await),
    };
    let stated = StatedLog::new(&metadata, &open);
    let has_marker = open.partition.topic_id != TopicId::METADATA_TOPIC;
    let mut recovered = recover(storage, dir, &mut metadata, &listing, open, flushes).await?;
    drop(permit);
    recovered.tier = recovered_tier(storage, dir, is_tiered, &metadata, &recovered).await?;
    // If the end of the log is corrupt, nothing was cut yet. The next start tries again.
    if (metadata.pending_change.is_some() || stated.exceeds(&recovered))
        && recovered.unrecoverable_tail.is_none()
    {
        begin_generation(storage, dir, metadata, &mut recovered).await?;
    }
    storage.remove_void_timestamps(dir, listing.largest_timestamps, &recovered).await;
    if has_marker {
        storage.adopt_first_segment(dir, &listing.first_segments, &recovered).await?;
    }
    Ok(recovered)
}

/// Keeps the log from starting later because its oldest segments are lost. A tiered log records its start in another way.
async fn check_first_segment(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &PartitionMetadata,
    listing: &mut DirListing,
    open: &Open,
) -> Result<(), StorageError> {
    let is_current = |marker: &&FirstSegment| marker.generation == metadata.recorded_generation();
    if let Some(&marker) = listing.first_segments.iter().filter(is_current).max()
        && let Some(&found) = listing.segments.first()
        && !matches!(metadata.pending_change, Some(LogChange::Restart { .. }))
        && !Tier::applies(&open.config, metadata.is_tiered, metadata.tiered_recovery)
    {
        let start = log_start(metadata, open).unwrap_or(0);
        if storage.replace_lost_segments(dir, marker, (found, start)).await? {
            listing.segments.insert(marker.base_offset);
        }
    }
    Ok(())
}

/// Recovers the log from the files that belong to it.
async fn recover(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &mut PartitionMetadata,
    listing: &DirListing,
    open: Open,
    flushes: &Flushes,
) -> Result<RecoveredLog, StorageError> {
    let end_offset_max = metadata.end_offset_max();
    let recorded = LogId { partition: open.partition, generation: metadata.recorded_generation() };
    let log_start_offset = log_start(metadata, &open);
    let mut redo = open.redo;
    redo.retain(|it| {
        metadata.is_redo_valid(it.generation, it.segment) && !metadata.removes(&it.bytes)
    });
    let recovery_point = storage.settings().recovery_points.get(&recorded).copied();
    // A copy was flushed completely.
    let recovery_point = recovery_point.max(open.copy.as_ref().map(|copy| copy.end_offset));
    if listing.has_mark_key {
        Box::pin(storage.remove_old_bytes(&dir.path, &redo, recovery_point)).await?;
    }
    let stored_epochs = match metadata.pending_change {
        // They are those of the removed records.
        Some(LogChange::Restart { .. }) => None,
        _ => read_epochs(storage, dir).await?,
    };
    let is_tiered = Tier::applies(&open.config, metadata.is_tiered, metadata.tiered_recovery);
    let remote_start = match (is_tiered, stored_epochs.as_ref()) {
        (true, known) => find_remote_start(storage, dir, metadata, log_start_offset, known).await?,
        (false, _) => Offset::MAX,
    };
    let first_offset = match end_offset_max {
        Offset::MAX => log_start_offset.unwrap_or(0).max(0),
        end_offset => end_offset,
    };
    let is_strict = open.partition.topic_id == TopicId::METADATA_TOPIC;
    let indexes = listing.index_files.iter().map(|file| file.offset);
    let gaps_end =
        if is_strict { 0 } else { offset_gaps::gaps_end(metadata, &listing.segments, indexes) };
    let origin = storage.index_origin(metadata, recovery_point);
    // Completing a change and adopting indexes write metadata that rely on the repaired log.
    let defers_flush =
        flushes.is_shared() && metadata.pending_change.is_none() && origin == IndexOrigin::Own;
    let mut input = RecoveryInput {
        redo: group_by_segment(&listing.segments, redo),
        segments: listing.segments.clone(),
        snapshots: listing.snapshots.clone(),
        largest_timestamps: listing.largest_timestamps.clone(),
        transaction_indexes: listing.transaction_indexes(origin),
        epochs: stored_epochs.clone(),
        remote_epochs: is_tiered.then(|| stored_epochs.clone().unwrap_or_default()),
        log_start: log_start_offset.unwrap_or(0),
        first_offset,
        end_offset_max,
        segment_checkpoint: open.segment_checkpoint.filter(|checkpoint| {
            checkpoint.generation == recorded.generation && metadata.pending_change.is_none()
        }),
        recovery_point: recovery_point.map(|point| point.min(end_offset_max)),
        index_rules: index_rules(&open.config),
        gaps_end,
        needs_first_timestamps: open.config.cleanup_policy.compact,
        // The metadata log is opened before its leader epoch is known.
        epoch_max: if open.leader_epoch == -1 { LeaderEpoch::MAX } else { open.leader_epoch },
        is_strict,
        // No power failure precedes a truncation or a move.
        may_have_holes: storage.settings().may_have_holes
            && open.truncation.is_none()
            && open.copy.is_none(),
        defers_flush,
    };
    let log = storage.recover_with_transactions(dir, &mut input, metadata).await?;
    let (sealed, active, mut state, unrecoverable_tail) =
        (log.sealed, log.active, log.state, log.unrecoverable_tail);
    let end = state.next_offset;
    if !is_strict {
        record_gaps_end(storage, dir, metadata, input.recovered_gaps_end(&state)).await?;
    }
    let first = sealed.first().map_or(active.base_offset, |segment| segment.base_offset);
    let log_start_offset = log_start_offset.unwrap_or(0).max(first.min(remote_start)).min(end);
    trim_epochs(&mut state.epochs, log_start_offset..end, !open.is_leader && !is_strict);
    if open.is_leader && state.epochs.latest().is_none_or(|known| known.epoch < open.leader_epoch) {
        state.epochs.assign(open.leader_epoch, end);
    }
    let deferred = defers_flush.then_some(flushes);
    update_epochs(storage, dir, stored_epochs, (&state.epochs, end), deferred).await?;
    let bases = sealed.iter().map(|segment| segment.base_offset).chain([active.base_offset]);
    remove_stale_snapshots(storage, dir, &listing.snapshots, &bases.collect(), end).await?;
    Ok(RecoveredLog {
        ended_generation: None,
        // Checkpoints must keep describing this generation while a truncation cannot complete.
        generation: recorded.generation,
        is_compacted: metadata.is_compacted,
        log_start_offset,
        sealed,
        active,
        producers: state.producers,
        epochs: state.epochs,
        tier: Tier::default(),
        unrecoverable_tail,
    })
}

/// Records up to which offset Kafka may have left gaps in the log. A segment that is missing after it is lost.
async fn record_gaps_end(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &mut PartitionMetadata,
    gaps_end: Offset,
) -> Result<(), StorageError> {
    let is_new = metadata.is_new_from_kafka() || gaps_end > metadata.gaps_end.unwrap_or_default();
    if metadata.is_compacted || !is_new {
        return Ok(());
    }
    metadata.gaps_end = Some(gaps_end);
    write_metadata(storage, dir, metadata).await
}

/// Makes sure that the partition has a directory of its own. Returns its metadata, if it has any yet.
async fn identify_or_create_dir(
    storage: &Storage,
    dir: &PartitionDir,
    open: &Open,
    flushes: &Flushes,
) -> Result<Option<PartitionMetadata>, StorageError> {
    if let Some(stored) = read_metadata(storage, dir).await? {
        if stored.topic_id == open.partition.topic_id {
            return Ok(Some(stored));
        }
        quarantine(storage, dir, open, stored.topic_id).await?;
    }
    let created = match flushes.is_shared() {
        true => storage.env().create_one_dir(&dir.path).await.map(drop),
        false => storage.env().create_dir(&dir.path).await,
    };
    created.map_err(|error| storage_error("create", &dir.path, error))?;
    Ok(None)
}

/// Writes the metadata of a directory that has none.
async fn create_metadata(
    storage: &Storage,
    dir: &PartitionDir,
    listing: &DirListing,
    open: &Open,
    flushes: &Flushes,
) -> Result<PartitionMetadata, StorageError> {
    let generation = if listing.segments.is_empty() {
        // The partition may have been on this broker before. Then WAL files and checkpoints may still describe its earlier
        // log, so this one gets another generation. 0 is that of logs which Kafka made.
        Generation::try_from(storage.env().random() >> 32).unwrap_or_default() | 1
    } else {
        // Kafka writes no such file for the metadata log; or somebody deleted it, and the write-ahead log still has
        // records of this log.
        open.redo.last().map_or(0, |redo| redo.generation)
    };
    let metadata = PartitionMetadata {
        is_compacted: open.config.cleanup_policy.compact,
        is_tiered: open.config.is_tiered() && listing.segments.is_empty(),
        has_transaction_indexes: listing.segments.is_empty()
            && open.partition.topic_id != TopicId::METADATA_TOPIC,
        ..PartitionMetadata::new(open.partition.topic_id, generation)
    };
    // In any other directory, the next steps may write the file again or remove its temporary file.
    if listing.is_empty() {
        let path = dir.path.join(PARTITION_METADATA);
        flushes.replace_file(storage, &path, metadata.to_text().into()).await?;
    } else {
        write_metadata(storage, dir, &metadata).await?;
    }
    Ok(metadata)
}

/// Completes replacements of segments that were interrupted after their commit point, also those of Apache Kafka.
async fn complete_interrupted_swaps(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: PartitionMetadata,
    listing: DirListing,
) -> Result<(PartitionMetadata, DirListing), StorageError> {
    let metadata =
        if let Some(LogChange::Replace { first_offset, end_offset }) = metadata.pending_change {
            swap_segment_files(storage, dir, first_offset, end_offset).await?;
            let metadata = metadata.complete_change();
            write_metadata(storage, dir, &metadata).await?;
            metadata
        } else if listing.has_swap_files {
            complete_kafka_swap(storage, dir, metadata).await?
        } else {
            return Ok((metadata, listing));
        };
    Ok((metadata, list_files(storage, dir).await?))
}

/// Reads and classifies the names in a directory.
async fn list_files(storage: &Storage, dir: &PartitionDir) -> Result<DirListing, StorageError> {
    let entries = storage.env().list_dir(&dir.path).await;
    let entries = entries.map_err(|error| storage_error("list", &dir.path, error))?;
    Ok(classify(&mut entries.iter().map(|entry| entry.name.as_str())))
}

fn classify(names: &mut dyn Iterator<Item = &str>) -> DirListing {
    let mut listing = DirListing::default();
    for name in names {
        let Some(file) = LogFileName::parse(name) else {
            listing.has_mark_key |= name == MARK_KEY;
            listing.placeholders.extend(parse_placeholder_file(name));
            if let Some(marker) = FirstSegment::parse(name) {
                listing.first_segments.push(marker);
            } else if let Some(largest) = LargestTimestamp::parse(name) {
                listing.largest_timestamps.insert(largest);
            } else if name.ends_with(".tmp") {
                listing.stale_files.push(name.to_owned());
            }
            continue;
        };
        match (file.state, file.kind) {
            (FileState::Live, FileKind::Log) => {
                listing.segments.insert(file.offset);
            }
            (FileState::Live, FileKind::ProducerSnapshot) => {
                listing.snapshots.insert(file.offset);
            }
            (FileState::Live, _) => listing.index_files.push(file),
            (state @ (FileState::Deleted | FileState::Cleaned | FileState::Swap), _) => {
                listing.has_swap_files |= state == FileState::Swap;
                listing.stale_files.push(name.to_owned());
            }
        }
    }
    listing
}

/// Whether all relevant names in a directory are certainly durable. A segment gets a checkpoint only after some of it was
/// flushed, which happens after its own name and those of all earlier segments were. An interrupted deletion or
/// replacement would have left another file.
fn are_names_durable(listing: &DirListing, checkpoint: Option<&SegmentCheckpoint>) -> bool {
    let newest = listing.segments.last();
    listing.stale_files.is_empty()
        && checkpoint.is_some_and(|checkpoint| newest == Some(&checkpoint.segment))
}

/// Removes the files that a pending truncation or restart makes obsolete. Returns what is left.
async fn remove_cut_files(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &PartitionMetadata,
    listing: DirListing,
) -> Result<DirListing, StorageError> {
    match metadata.pending_change {
        Some(LogChange::Truncate { end_offset }) => {
            remove_truncated_segments(storage, dir, listing, end_offset).await
        }
        Some(LogChange::Restart { .. }) => {
            remove_stale_snapshots(storage, dir, &listing.snapshots, &BTreeSet::new(), Offset::MIN)
                .await?;
            let listing = DirListing { snapshots: BTreeSet::new(), ..listing };
            remove_truncated_segments(storage, dir, listing, Offset::MIN).await
        }
        _ => Ok(listing),
    }
}

/// Removes the segments that a truncation to `end_offset` removes completely, and the index files of the segment that it
/// cuts. Recovery cuts the segment itself. Returns what is left.
async fn remove_truncated_segments(
    storage: &Storage,
    dir: &PartitionDir,
    mut listing: DirListing,
    end_offset: Offset,
) -> Result<DirListing, StorageError> {
    let truncated = listing.segments.split_off(&end_offset);
    let last = listing.segments.last().copied();
    let (stale, index_files) = listing
        .index_files
        .into_iter()
        .partition(|file| file.offset >= end_offset || Some(file.offset) == last);
    listing.index_files = index_files;
    let logs = truncated.into_iter().map(|base| LogFileName::live(base, FileKind::Log));
    for file in logs.chain::<Vec<_>>(stale) {
        remove_file(storage, dir, &file.to_string()).await?;
    }
    Ok(listing)
}

pub(crate) async fn read_metadata(
    storage: &Storage,
    dir: &PartitionDir,
) -> Result<Option<PartitionMetadata>, StorageError> {
    let path = dir.path.join(PARTITION_METADATA);
    let read = none_if_missing(storage.env().read_file(&path, SMALL_FILE_BYTES_MAX).await);
    let Some(content) = read.map_err(|error| read_error("read", &path, error))? else {
        return Ok(None);
    };
    let metadata = PartitionMetadata::from_text(&String::from_utf8_lossy(&content));
    metadata.map(Some).map_err(|error| corruption_error("open", &path, error.to_string()))
}

pub(crate) async fn write_metadata(
    storage: &Storage,
    dir: &PartitionDir,
    metadata: &PartitionMetadata,
) -> Result<(), StorageError> {
    replace_file(storage, &dir.path.join(PARTITION_METADATA), Bytes::from(metadata.to_text())).await
}

/// Renames the directory of an earlier topic of the same name. Nothing shows that this topic was deleted.
async fn quarantine(
    storage: &Storage,
    dir: &PartitionDir,
    open: &Open,
    topic_id: TopicId,
) -> Result<(), StorageError> {
    let target = quarantined_path(storage.env(), &dir.path, &open.topic, open.partition.partition);
    tracing::warn!(directory = %dir.path.display(), renamed = %target.display(), %topic_id,
        "the directory belongs to an earlier topic of the same name: quarantined it");
    let renamed = storage.env().rename(&dir.path, &target).await;
    renamed.map_err(|error| storage_error("rename", &dir.path, error))?;
    let parent = target.parent().unwrap_or(&target);
    let synced = storage.env().sync_dir(parent).await;
    synced.map_err(|error| storage_error("flush directory", parent, error))
}

/// Removes leftovers, and index files without a segment.
async fn remove_stale_files(
    storage: &Storage,
    dir: &PartitionDir,
    listing: &DirListing,
) -> Result<(), StorageError> {
    let mut spares = BTreeSet::new();
    for name in &listing.stale_files {
        match LogFileName::parse(name).filter(|_| listing.has_mark_key) {
            Some(LogFileName { offset, kind: FileKind::Log, state: FileState::Deleted }) => {
                spares.insert(offset);
            }
            _ => remove_file(storage, dir, name).await?,
        }
    }
    if !spares.is_empty() {
        storage.discard_spares(dir, &spares);
    }
    for file in listing.index_files.iter().filter(|file| !listing.segments.contains(&file.offset)) {
        remove_file(storage, dir, &file.to_string()).await?;
    }
    Ok(())
}

pub(super) async fn sync_dir(storage: &Storage, dir: &PartitionDir) -> Result<(), StorageError> {
    let synced = storage.env().sync_dir(&dir.path).await;
    synced.map_err(|error| storage_error("flush directory", &dir.path, error))
}

async fn remove_file(
    storage: &Storage,
    dir: &PartitionDir,
    name: &str,
) -> Result<(), StorageError> {
    let path = dir.path.join(name);
    let removed = none_if_missing(storage.env().remove_file(&path).await);
    removed.map(|_| ()).map_err(|error| storage_error("remove", &path, error))
}

/// Removes producer snapshots that are of no use: those outside the log, and those of earlier clean shutdowns, which do
/// not belong to the start of a segment.
async fn remove_stale_snapshots(
    storage: &Storage,
    dir: &PartitionDir,
    snapshots: &BTreeSet<Offset>,
    bases: &BTreeSet<Offset>,
    end: Offset,
) -> Result<(), StorageError> {
    for offset in snapshots.iter().filter(|offset| !bases.contains(offset) && **offset != end) {
        let file = LogFileName::live(*offset, FileKind::ProducerSnapshot);
        remove_file(storage, dir, &file.to_string()).await?;
    }
    Ok(())
}
