//! Recovers a log from its segment files and the redo records for them. All segments are examined before any file is
//! changed, so a log that cannot be recovered stays as it was found.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_formats::types::{LeaderEpoch, Offset};
use millrace_io::EnvFile;

use crate::log::file_names::{FileKind, PartitionDirectoryName};
use crate::log::index::IndexRules;
use crate::log::offset_checkpoint::CLEANER_OFFSETS;
use crate::log::offset_gaps;
use crate::log::segment::{OpenSegment, SealedSegment};
use crate::partition::commit::Seal;
use crate::partition::epochs::LeaderEpochs;
use crate::partition::producer_snapshot;
use crate::partition::producers::{ProducerSnapshotEntry, ProducerStates};
use crate::partition::segment_checkpoint::SegmentCheckpoint;
use crate::shard::event::StorageError;
use crate::storage::Storage;
use crate::storage::corruption_error;
use crate::storage::largest_timestamp::LargestTimestamp;
use crate::storage::limits::SMALL_FILE_BYTES_MAX;
use crate::storage::none_if_missing;
use crate::storage::open_files::log_path;
use crate::storage::read_error;
use crate::storage::recovery::log_state::LogState;
use crate::storage::recovery::read_redo::RedoReader;
use crate::storage::recovery::segment_checkpoints::ResumedLog;
use crate::storage::recovery::segment_scan::ScannedSegment;
use crate::storage::recovery::transactions::TransactionIndexFiles;
use crate::storage::scheduler::partition_dirs::PartitionDir;
use crate::storage::write::seal::write_auxiliary_files;
use crate::storage::write::shared_flush::Flushes;
use crate::wal::replay::RedoRecord;

/// Redo records by the segment's base offset, each list in the order in which they were written.
pub type RedoBySegment = BTreeMap<Offset, Vec<RedoRecord>>;

/// Everything that is known of a log before its segments are read.
#[derive(Debug)]
pub struct RecoveryInput {
    /// Base offsets of the `.log` files.
    pub segments: BTreeSet<Offset>,
    /// Offsets of the `.snapshot` files.
    pub snapshots: BTreeSet<Offset>,
    pub(crate) largest_timestamps: BTreeSet<LargestTimestamp>,
    pub transaction_indexes: TransactionIndexFiles,
    /// Leader epochs, if their file can be read.
    pub epochs: Option<LeaderEpochs>,
    /// For a tiered log, the stored epochs. Those before its first segment cannot be rebuilt from batches.
    pub remote_epochs: Option<LeaderEpochs>,
    /// See [`group_by_segment`].
    pub redo: RedoBySegment,
    /// The log start offset that is recorded, or 0.
    pub log_start: Offset,
    /// Where the log begins if there are no segments.
    pub first_offset: Offset,
    /// The log is truncated to this offset. `Offset::MAX` if it is not truncated.
    pub end_offset_max: Offset,
    /// Everything before this offset had been flushed.
    pub recovery_point: Option<Offset>,
    pub segment_checkpoint: Option<Arc<SegmentCheckpoint>>,
    pub index_rules: IndexRules,
    /// Before this offset, the log may have been compacted (see [`offset_gaps`]).
    pub gaps_end: Offset,
    /// Whether the first timestamps of sealed segments are needed. Only the log cleaner uses them.
    pub needs_first_timestamps: bool,
    /// No batch can have a higher leader epoch.
    pub epoch_max: LeaderEpoch,
    /// Whether corruption is an error. The metadata log is of no use if a part of it is missing.
    pub is_strict: bool,
    /// Whether the log ends at the first bytes that are missing, because they may never have been flushed. Otherwise they are corrupt.
    pub may_have_holes: bool,
    /// Whether the repair of the last segment is left to a shared flush.
    pub defers_flush: bool,
}

impl RecoveryInput {
    /// The last batch of the log may follow a gap if it ends at or before this offset. A corrupt offset would lead beyond the
    /// recovery point.
    pub(super) fn last_gaps_end(&self) -> Offset {
        let truncated = Some(self.end_offset_max).filter(|end| *end != Offset::MAX);
        self.gaps_end.max(self.recovery_point.max(truncated).unwrap_or_default())
    }

    /// The offset up to which later starts accept gaps in the recovered log.
    pub(super) fn recovered_gaps_end(&self, state: &LogState) -> Offset {
        // This broker began a segment that only the write-ahead log has, so what is missing before it was lost.
        let own = self.redo.keys().find(|base| Some(*base) > self.segments.last());
        let before_own = own.map_or(Offset::MAX, |base| base.saturating_sub(1));
        self.gaps_end.min(before_own).min(state.next_offset).max(state.gaps_end)
    }
}

/// A log after recovery.
#[derive(Debug)]
pub struct RecoveredSegments {
    /// Sealed segments, oldest first.
    pub sealed: Vec<SealedSegment>,
    pub active: OpenSegment,
    pub state: LogState,
    /// If the end of the log is lost, the offset that it had at least reached.
    pub unrecoverable_tail: Option<Offset>,
}

/// A segment that was examined, with the snapshot of the producers at its end.
struct ExaminedSegment<F> {
    segment: ScannedSegment<F>,
    producer_snapshot: Bytes,
}

impl Storage {
    /// Recovers a partition's log. Removes from `input` what turns out to be wrong.
    pub(crate) async fn recover(
        &self,
        dir: &PartitionDir,
        input: &mut RecoveryInput,
    ) -> Result<RecoveredSegments, StorageError> {
        if let Some(log) = self.recover_after_clean_shutdown(dir, input).await? {
            return Ok(log);
        }
        if let Some(ResumedLog { sealed, active, state }) =
            self.recover_from_checkpoint(dir, input).await?
        {
            return self.finish_recovery(dir, input, (sealed, state), (Vec::new(), active)).await;
        }
        let (sealed, mut state) = self.find_scan_start(dir, input).await?;
        let scan_from = sealed.last().map_or(Offset::MIN, |last| last.next_offset);
        let files = input.segments.range(scan_from..).copied();
        let bases: BTreeSet<Offset> =
            files.chain(input.redo.range(scan_from..).map(|(base, _)| *base)).collect();
        let mut examined: Vec<ExaminedSegment<EnvFile>> = Vec::new();
        // Without a snapshot at its start, the scan misses the producers of deleted records. A later snapshot still has them.
        let mut lacks_producers =
            state.producer_snapshot_offset == Offset::MIN && state.next_offset > 0;
        for &base in &bases {
            let next = bases.range(base + 1..).next().copied();
            let previous = examined.last_mut().map(|examined| &mut examined.segment);
            let segment =
                self.examine_segment(dir, input, (base, next), previous, &mut state).await?;
            let Some(segment) = segment else { break };
            // Corruption or compaction may have taken the last batches of a sealed segment.
            let end =
                next.filter(|next| input.segments.contains(next)).unwrap_or(state.next_offset);
            if lacks_producers
                && input.snapshots.contains(&end)
                && let Some(entries) = self.read_producer_snapshot(dir, end).await?
            {
                state.producers.complete_from(self.load_producers(&entries));
                lacks_producers = false;
            }
            self.end_transactions_without_marker(dir, next, &mut state.producers).await?;
            let snapshot = producer_snapshot::encode(&state.producers.snapshot());
            // A log may have more segments than there are descriptors. Repairing a segment opens it again.
            if let Some(previous) = examined.last_mut() {
                previous.segment.file = None;
            }
            examined.push(ExaminedSegment { segment, producer_snapshot: Bytes::from(snapshot) });
        }
        if state.is_epoch_checkpoint_wrong {
            tracing::warn!(dir = %dir.path.display(),
                "leader-epoch-checkpoint contradicts the batches: rebuilding it from them");
            (input.epochs, input.segment_checkpoint) = (None, None);
            return Box::pin(self.recover(dir, input)).await;
        }
        match examined.pop() {
            Some(last) => {
                self.finish_recovery(dir, input, (sealed, state), (examined, last.segment)).await
            }
            None => self.recover_without_segments(dir, input, (sealed, state)).await,
        }
    }

    /// A log without any segment is empty, unless it is known to have had records.
    async fn recover_without_segments(
        &self,
        dir: &PartitionDir,
        input: &RecoveryInput,
        (sealed, state): (Vec<SealedSegment>, LogState),
    ) -> Result<RecoveredSegments, StorageError> {
        let active = OpenSegment::new(state.next_offset, input.index_rules);
        let is_lost = |point: &Offset| *point > state.next_offset;
        let unrecoverable_tail = input.recovery_point.filter(is_lost);
        if input.is_strict && unrecoverable_tail.is_some() {
            let reason = "the log is gone: restore it from a copy";
            return Err(corruption_error("recover", &dir.path, reason));
        }
        self.report_unrecoverable_tail(dir, state.next_offset, unrecoverable_tail);
        if input.end_offset_max != Offset::MAX {
            // The log was truncated to nothing. The name of its empty segment preserves the offset at which it continues.
            self.0.open_files.segment_or_create(dir, state.next_offset).await?;
        }
        Ok(RecoveredSegments { sealed, active, state, unrecoverable_tail })
    }

    /// Repairs the files: those of `examined` segments, which are sealed, and of the `last` one, which becomes active.
    async fn finish_recovery(
        &self,
        dir: &PartitionDir,
        input: &RecoveryInput,
        (mut sealed, mut state): (Vec<SealedSegment>, LogState),
        (examined, mut last): (Vec<ExaminedSegment<EnvFile>>, ScannedSegment<EnvFile>),
    ) -> Result<RecoveredSegments, StorageError> {
        // Without flushes the end of a log may be torn anywhere, but not before a recovery point.
        let is_short = input.recovery_point.is_some_and(|point| point > last.next_offset);
        let unrecoverable_tail = match !input.may_have_holes || is_short {
            true => {
                let redo = input.redo.get(&last.base_offset).map(Vec::as_slice);
                let redo = redo.unwrap_or_default();
                last.recover_tail(redo, input.recovery_point, &mut state).await?
            }
            false => None,
        };
        let segments = examined.iter().map(|examined| &examined.segment).chain([&last]);
        if let Some((segment, range)) =
            segments.filter(|_| input.is_strict).find_map(|s| Some((s, s.corrupt_ranges.first()?)))
        {
            let reason = format!("{range}. Nothing was changed: restore the directory from a copy");
            return Err(corruption_error("recover", &segment.path, reason));
        }
        for ExaminedSegment { mut segment, producer_snapshot } in examined {
            self.index_corrupt_ranges(dir, &mut segment).await?;
            self.repair_segment(dir, &mut segment, false).await?;
            let corrupt_ranges = std::mem::take(&mut segment.corrupt_ranges);
            self.0.corrupt_ranges.add(dir, segment.base_offset, corrupt_ranges);
            sealed.push(SealedSegment {
                base_offset: segment.base_offset,
                next_offset: segment.next_offset,
                bytes: segment.valid_end,
                first_timestamp: segment.first_timestamp.unwrap_or(-1),
                max_timestamp: segment.max_timestamp,
                modified_ms: segment.modified_ms().await?,
            });
            let seal = build_seal(segment, producer_snapshot);
            write_auxiliary_files(self, dir, seal, &Flushes::default()).await?;
        }
        self.index_corrupt_ranges(dir, &mut last).await?;
        let end = Some(last.next_offset).filter(|_| !last.corrupt_ranges.is_empty());
        self.end_transactions_without_marker(dir, end, &mut state.producers).await?;
        last.keep_reserved_space().await?;
        self.repair_segment(dir, &mut last, input.defers_flush).await?;
        let corrupt_ranges = std::mem::take(&mut last.corrupt_ranges);
        self.0.corrupt_ranges.add(dir, last.base_offset, corrupt_ranges);
        self.report_unrecoverable_tail(dir, last.next_offset, unrecoverable_tail);
        let active = self.resume_active_segment(last).await?;
        Ok(RecoveredSegments { sealed, active, state, unrecoverable_tail })
    }

    fn report_unrecoverable_tail(
        &self,
        dir: &PartitionDir,
        offset: Offset,
        acknowledged_end: Option<Offset>,
    ) {
        let Some(acknowledged_end) = acknowledged_end else { return };
        let partition = dir.path.file_name().unwrap_or_default().to_string_lossy();
        tracing::error!(%partition, directory = %dir.path.display(), offset, acknowledged_end,
            "acknowledged records at the end of the log are lost: the partition accepts no records until its \
             directory is restored from a copy, or the loss is accepted with millrace-tools repair");
    }

    /// After a clean shutdown, loads the log from its index files and the producer snapshot. None if they are not
    /// consistent.
    async fn recover_after_clean_shutdown(
        &self,
        dir: &PartitionDir,
        input: &RecoveryInput,
    ) -> Result<Option<RecoveredSegments>, StorageError> {
        let is_trusted = self.settings().was_clean && input.end_offset_max == Offset::MAX;
        let Some(epochs) = input.epochs.clone().filter(|_| is_trusted) else { return Ok(None) };
        let Some(&last) = input.segments.last() else { return Ok(None) };
        if !input.redo.is_empty() || !input.snapshots.iter().any(|offset| *offset >= last) {
            return Ok(None);
        }
        let Some(sealed) = self.load_all_if_consistent(dir, input, &epochs).await? else {
            return Ok(None);
        };
        let segment = self.load_active_if_consistent(dir, last, input, &epochs).await?;
        let Some((mut segment, markers)) = segment else { return Ok(None) };
        let next_offset = segment.next_offset;
        if input.recovery_point.is_some_and(|point| point > next_offset) {
            return Ok(None);
        }
        let Some(entries) = self.read_producer_snapshot(dir, next_offset).await? else {
            return Ok(None);
        };
        let files = &input.transaction_indexes;
        if !self.load_active_transaction_index(dir, files, &mut segment, &entries).await? {
            return Ok(None);
        }
        let mut producers = self.load_producers(&entries);
        producers.recent_markers = markers;
        let state = LogState {
            next_offset,
            producers,
            epochs,
            epoch_max: input.epoch_max,
            ..LogState::offsets_only(next_offset)
        };
        let active = self.resume_active_segment(segment).await?;
        Ok(Some(RecoveredSegments { sealed, active, state, unrecoverable_tail: None }))
    }

    /// Loads all segments but the last one from their indexes. None if one of them has to be scanned.
    pub(crate) async fn load_all_if_consistent(
        &self,
        dir: &PartitionDir,
        input: &RecoveryInput,
        epochs: &LeaderEpochs,
    ) -> Result<Option<Vec<SealedSegment>>, StorageError> {
        let mut sealed = Vec::new();
        for (&base, &next) in input.segments.iter().zip(input.segments.iter().skip(1)) {
            match self.load_if_consistent(dir, base, next, input, epochs).await? {
                Some(segment) => sealed.push(segment),
                None => return Ok(None),
            }
        }
        Ok(Some(sealed))
    }

    /// Loads as many segments as possible from their indexes. The scan has to start with the first segment that cannot be
    /// loaded, or earlier if the last usable producer snapshot is older.
    async fn find_scan_start(
        &self,
        dir: &PartitionDir,
        input: &RecoveryInput,
    ) -> Result<(Vec<SealedSegment>, LogState), StorageError> {
        let mut sealed = Vec::new();
        for (&base, &next) in input.segments.iter().zip(input.segments.iter().skip(1)) {
            let redo_end = input.redo.get(&base).into_iter().flatten().map(RedoRecord::end).max();
            let loaded = match &input.epochs {
                Some(epochs) => self.load_if_consistent(dir, base, next, input, epochs).await?,
                // They have to be rebuilt from the batches.
                None => None,
            };
            match loaded.filter(|segment| redo_end.is_none_or(|end| end <= segment.bytes)) {
                Some(segment) => sealed.push(segment),
                None => break,
            }
        }
        // A log without segment files continues with the producers of its deleted or remote records.
        let first = input.segments.first().or(input.redo.keys().next());
        let first = first.copied().unwrap_or(input.first_offset);
        let scan_from = sealed.last().map_or(first, |segment| segment.next_offset);
        let mut producers = ProducerStates::default();
        let mut producer_snapshot_offset = Offset::MIN;
        // A snapshot within a segment would hide the transactions that were aborted before it.
        let is_base = |offset: &&Offset| input.segments.contains(offset) || first == **offset;
        for &offset in input.snapshots.range(..=scan_from).rev().filter(is_base) {
            if let Some(entries) = self.read_producer_snapshot(dir, offset).await? {
                producers = self.load_producers(&entries);
                producer_snapshot_offset = offset;
                break;
            }
        }
        while sealed.last().is_some_and(|segment| segment.next_offset > producer_snapshot_offset) {
            sealed.pop();
        }
        let next_offset = sealed.last().map_or(first, |segment| segment.next_offset);
        let epochs = input.epochs.clone().unwrap_or_else(|| {
            let mut remote = input.remote_epochs.clone().unwrap_or_default();
            remote.truncate_end(next_offset);
            remote
        });
        let state = LogState {
            producers,
            producer_snapshot_offset,
            checkpointed_epochs: input.epochs.clone().unwrap_or_default(),
            epochs,
            epoch_max: input.epoch_max,
            log_start: input.log_start,
            ..LogState::offsets_only(next_offset)
        };
        Ok((sealed, state))
    }

    /// Examines a segment. `next` is the base offset of the segment after it, if there is one. None if the log ends before
    /// this segment.
    async fn examine_segment(
        &self,
        dir: &PartitionDir,
        input: &RecoveryInput,
        (base, next): (Offset, Option<Offset>),
        previous: Option<&mut ScannedSegment<EnvFile>>,
        state: &mut LogState,
    ) -> Result<Option<ScannedSegment<EnvFile>>, StorageError> {
        let path = log_path(dir, base);
        if base != state.next_offset {
            // Compaction may have removed the last batches of the previous segment, but leaves no torn batch.
            let is_whole = previous.as_deref().is_none_or(ScannedSegment::ends_cleanly);
            let is_file = input.segments.contains(&base);
            // No segment can contain offsets that are further apart, so a new one began behind the gap.
            let is_far = base.saturating_sub(state.next_offset) > i64::from(i32::MAX);
            let is_gap = is_whole
                && (is_file || is_far)
                && base > state.next_offset
                && (base <= input.gaps_end
                    || previous.as_ref().is_some_and(|previous| previous.has_offset_gaps)
                    || base <= self.read_cleaned_end(dir).await?);
            if is_gap {
                state.gaps_end = base;
            } else {
                if input.may_have_holes && !is_file {
                    self.report_unflushed_loss(dir, base, state.next_offset);
                    return Ok(None);
                }
                let Some(previous) = previous.filter(|_| base > state.next_offset) else {
                    let reason = format!("the segments before it end at {}", state.next_offset);
                    return Err(corruption_error("recover", &path, reason));
                };
                previous.mark_tail_corrupt(base);
            }
            state.next_offset = base;
        }
        let file = match input.segments.contains(&base) {
            true => self.0.open_files.segment(dir, base).await?,
            false => None,
        };
        let gaps_end = next.unwrap_or(input.last_gaps_end());
        let mut segment =
            ScannedSegment::new(base, input.index_rules, gaps_end, path, file).await?;
        segment.is_last = next.is_none();
        segment.end_offset_max = input.end_offset_max;
        segment.redo_reader = RedoReader::new(self.env());
        let redo = input.redo.get(&base).map(Vec::as_slice).unwrap_or_default();
        // A segment is flushed before the file of the next one is created.
        if !input.may_have_holes || next.is_some_and(|next| input.segments.contains(&next)) {
            segment.apply_redo_past_corruption(redo, next, state).await?;
        } else if segment.apply_redo(redo, state).await?.is_some() {
            self.report_unflushed_loss(dir, base, segment.next_offset);
        }
        Ok(Some(segment))
    }

    /// The offset up to which the partition was compacted according to Kafka's checkpoint file.
    async fn read_cleaned_end(&self, dir: &PartitionDir) -> Result<Offset, StorageError> {
        let name = dir.path.file_name().unwrap_or_default().to_string_lossy();
        let Some(name) = PartitionDirectoryName::parse(&name) else { return Ok(0) };
        let path = self.log_dir().join(CLEANER_OFFSETS);
        let read = none_if_missing(self.env().read_file(&path, SMALL_FILE_BYTES_MAX).await);
        let content = read.map_err(|error| read_error("read", &path, error))?.unwrap_or_default();
        Ok(offset_gaps::cleaned_end(
            &String::from_utf8_lossy(&content),
            &name.topic,
            name.partition,
        ))
    }

    fn report_unflushed_loss(&self, dir: &PartitionDir, segment: Offset, offset: Offset) {
        tracing::warn!(dir = %dir.path.display(), segment, offset,
            "records from this offset on are lost: they had been acknowledged without a flush");
    }

    /// Brings a segment's file in line with its recovered content.
    async fn repair_segment(
        &self,
        dir: &PartitionDir,
        segment: &mut ScannedSegment<EnvFile>,
        defers_flush: bool,
    ) -> Result<(), StorageError> {
        // Even if a corrupt WAL entry is all that is known of the segment: its file name keeps the offsets before it from
        // being assigned again.
        if segment.file.is_none() {
            let (files, base) = (&self.0.open_files, segment.base_offset);
            segment.file = Some(match defers_flush {
                true => files.segment_or_create_unflushed(dir, base).await?,
                false => files.segment_or_create(dir, base).await?,
            });
        }
        let is_changed = !segment.patches.is_empty()
            || segment.file_bytes != segment.valid_end
                && !segment.keeps_tail
                && !segment.keeps_reserved_space;
        if let Some(file) = segment.file.take_if(|_| is_changed) {
            segment.file = Some(self.writable_segment(dir, segment.base_offset, file).await?);
        }
        let (bytes_before, bytes, patches) =
            (segment.file_bytes, segment.valid_end, segment.patches.len());
        let is_repaired = match defers_flush {
            true => segment.repair_unflushed(self.env()).await?,
            false => segment.repair(self.env()).await?,
        };
        if is_repaired {
            tracing::debug!(file = %segment.path.display(), bytes_before, bytes, patches,
                stop = ?segment.stop, "recovered a segment: applied redo records, truncated it to its content");
        }
        Ok(())
    }

    /// Turns the last segment into the active one.
    async fn resume_active_segment(
        &self,
        segment: ScannedSegment<EnvFile>,
    ) -> Result<OpenSegment, StorageError> {
        let mut partial_block = segment.partial_block().await?;
        if !partial_block.is_empty() && inject_fault!(DropLastPartialBlock) {
            partial_block = Bytes::from(vec![0; partial_block.len()]);
        }
        let timestamps = (segment.max_timestamp, segment.first_timestamp);
        let modified_ms = segment.modified_ms().await?;
        let end = segment.valid_end;
        let allocated = if segment.keeps_reserved_space { segment.file_bytes } else { end };
        let (index, next_offset) = (segment.index, segment.next_offset);
        let mut active =
            OpenSegment::resume(index, next_offset, end, partial_block, timestamps, modified_ms);
        active.allocated_bytes = allocated;
        active.aborted = segment.aborted;
        Ok(active)
    }

    /// Reads a producer snapshot. None if it is missing or corrupt.
    pub(crate) async fn read_producer_snapshot(
        &self,
        dir: &PartitionDir,
        offset: Offset,
    ) -> Result<Option<Vec<ProducerSnapshotEntry>>, StorageError> {
        let bytes = self.read_auxiliary_file(dir, offset, FileKind::ProducerSnapshot).await?;
        let Some(bytes) = bytes else { return Ok(None) };
        match producer_snapshot::decode(&bytes) {
            Ok(entries) => Ok(Some(entries)),
            Err(error) => {
                tracing::warn!(dir = %dir.path.display(), offset, %error,
                    "a producer snapshot is corrupt: using an older one");
                Ok(None)
            }
        }
    }

    pub(crate) fn load_producers(&self, entries: &[ProducerSnapshotEntry]) -> ProducerStates {
        let mut producers = ProducerStates::default();
        if !inject_fault!(IgnoreProducerSnapshots) {
            producers.load(entries);
        }
        producers
    }
}

/// Groups redo records by segment, without those for segments that retention deleted. `segments` are the base offsets of
/// the `.log` files.
pub fn group_by_segment(segments: &BTreeSet<Offset>, redo: Vec<RedoRecord>) -> RedoBySegment {
    let first = segments.first().copied();
    // Without any file, the log begins with the first segment whose start the write-ahead log has.
    let mut has_started = first.is_some();
    let mut by_segment = RedoBySegment::new();
    for record in redo {
        has_started |= record.position == 0;
        let is_current = first.is_none_or(|first| record.segment >= first);
        if has_started && (is_current || inject_fault!(ReplayStaleWalEntries)) {
            by_segment.entry(record.segment).or_default().push(record);
        }
    }
    by_segment
}

/// The auxiliary files of a segment that recovery found sealed.
fn build_seal<F>(segment: ScannedSegment<F>, producers_at_end: Bytes) -> Seal {
    let index = segment.index.into_sealed();
    Seal {
        segment: segment.base_offset,
        bytes: segment.valid_end,
        offset_index: Bytes::copy_from_slice(index.offset_bytes()),
        time_index: Bytes::copy_from_slice(index.time_bytes()),
        aborted: segment.aborted,
        snapshot: Some((segment.next_offset, producers_at_end)),
        is_active: false,
    }
}
