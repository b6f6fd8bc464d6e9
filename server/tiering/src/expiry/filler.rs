//! Uploads empty batches for the offsets that `repair --accept-loss` has discarded, so that consumers and retention can pass them.
//!
//! The markers of the transactions that are open before these offsets were among them. Nothing shows a commit, so the filler aborts them.

use std::ops::Range;

use bytes::Bytes;
use millrace_base::inject_fault;
use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::partition::epochs::{EpochStart, LeaderEpochs};
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerStates;
use millrace_engine::shard::tiering::TieredLog;
use millrace_formats::record::batch::{BatchHeader, stamp_leader};
use millrace_formats::record::builder::empty_batches;
use millrace_formats::record::control::{EndTransactionMarker, end_transaction_batch};
use millrace_formats::types::{LeaderEpoch, Offset};
use millrace_store::ObjectWriter;
use millrace_store::format::{ChunkIndex, Indexes, Manifest};

use crate::catalog::{RemoteSegment, Segments};
use crate::upload::steps;
use crate::{Tiering, TieringError, local_log, ownership};

/// Uploads a segment without records for the start of `hole`.
pub(super) async fn upload(
    tiering: &Tiering,
    log: &TieredLog,
    hole: Range<Offset>,
) -> Result<(), TieringError> {
    let Tiering { host, store, catalog, config, .. } = tiering;
    let (partition, topic) = (log.version.partition, &*log.topic);
    let segments = catalog.current(partition).await?;
    let before = segments.finished_from(hole.start - 1).find(|it| it.end == hole.start);
    let epoch = log
        .epochs
        .epoch_of(hole.start)
        .or_else(|| Some(before.as_ref()?.epochs.last()?.epoch))
        .unwrap_or(0);
    // The segment has one epoch, and offsets that fit into its indexes.
    let later = log.epochs.starts().iter().map(|it| it.start_offset).find(|it| *it > hole.start);
    let end =
        hole.end.min(later.unwrap_or(Offset::MAX)).min(hole.start.saturating_add(i32::MAX.into()));
    let mut producers = ProducerStates::default();
    let history = local_log::history_from(log, log.offsets.log_start());
    if let Some((last, _)) = segments.find(hole.start - 1, history)
        && !inject_fault!(FillWithoutAborts)
    {
        producers.load(&tiering.producers_at(log, &last, hole.start).await?);
    }
    // The records of a transaction that stays open would share the outcome of its producer's next one.
    let open = producers.iter().filter(|(_, it)| it.transaction_first_offset().is_some()).count();
    if open as u64 > hole.end.abs_diff(hole.start) {
        return Err(TieringError::Unavailable(format!(
            "the lost offsets {hole:?} are too few for the abort markers of the {open} transactions that are open before them \
             (save the earlier records that you need, and delete the records before {})",
            hole.end
        )));
    }
    let (batches, aborted) = fill(hole.start..end, epoch, &mut producers);
    let new = RemoteSegment {
        id: host.random_id(),
        start: hole.start,
        end,
        // It expires with the segment before it.
        max_timestamp: before.map_or(0, |it| it.max_timestamp),
        changed_ms: host.wall_ms(),
        bytes: batches.len() as u32,
        broker: host.node_id(),
        is_transaction_index_empty: aborted.is_empty(),
        epochs: [EpochStart { epoch, start_offset: hole.start }].into(),
        ..RemoteSegment::default()
    };
    // A failed attempt is continued, so that an outage does not grow the catalog.
    let is_same = |it: &RemoteSegment| {
        *it == RemoteSegment { id: it.id, changed_ms: it.changed_ms, ..new.clone() }
    };
    let earlier = segments.iter().find(|it| it.start == new.start && is_same(it));
    let segment = earlier.clone().unwrap_or(new);
    let files = Indexes {
        producer_snapshot: producer_snapshot::encode(&producers.snapshot()).into(),
        transaction: (!aborted.is_empty())
            .then(|| AbortedTransaction::encode_index(&aborted).into()),
        leader_epoch: epochs_up_to(log, &segments, &segment).to_text().into(),
        ..Indexes::<Bytes>::default()
    };
    let (checksums, (pieces, indexes)) = (files.checksums(), files.join());
    let chunks = ChunkIndex::plain(config.chunk_bytes, segment.bytes.into());
    let own = Manifest { chunks, indexes, segment: Some(segment.summary(partition, topic)) };
    let keys = tiering.keys(partition, topic, &segment)?;
    ownership::ensure(tiering).await?;
    if earlier.is_none() {
        catalog.add(partition, topic, &segment).await?;
    }
    let indexes = ObjectWriter::whole(&**store, keys.indexes, pieces);
    let batches = async { Ok((ObjectWriter::whole(&**store, keys.log, vec![batches]), own)) };
    steps::complete(tiering, log, &segment, indexes, Some(checksums), batches, None).await?;
    tracing::warn!(partition = %local_log::name(log), offsets = ?(hole.start..end), "the repair has given up records that were not uploaded: consumers now skip their offsets");
    Ok(())
}

/// The batches for these offsets, and their transaction index. They begin with an abort marker for each open transaction.
fn fill(
    mut offsets: Range<Offset>,
    epoch: LeaderEpoch,
    producers: &mut ProducerStates,
) -> (Bytes, Vec<AbortedTransaction>) {
    let open = producers.iter().filter(|(_, it)| it.transaction_first_offset().is_some());
    let markers = Vec::from_iter(open.filter_map(|(id, it)| {
        let abort = EndTransactionMarker {
            commit: false,
            coordinator_epoch: it.coordinator_epoch().max(0),
        };
        let batch =
            end_transaction_batch(id, it.epoch(), it.last_timestamp().max(0), abort).ok()?;
        Some((batch.to_vec(), abort))
    }));
    let (mut batches, mut aborted) = (Vec::new(), Vec::new());
    for ((mut batch, abort), offset) in markers.into_iter().zip(&mut offsets) {
        stamp_leader(batch.first_chunk_mut().expect("a batch has a header"), offset, epoch);
        let header = BatchHeader::parse(&batch).expect("the batch was just built");
        aborted.extend(producers.replay(&header, Some(abort)).and_then(|it| it.index_entry()));
        batches.extend(batch);
    }
    batches.extend(empty_batches(offsets, epoch));
    (batches.into(), aborted)
}

/// A follower that begins after `last` takes these epochs. The log has lost its older ones, but the remote segments have them.
fn epochs_up_to(log: &TieredLog, segments: &Segments, last: &RemoteSegment) -> LeaderEpochs {
    let history = local_log::history_from(log, log.offsets.log_start());
    let earlier = segments
        .finished_from(history.start)
        .filter(|it| it.end <= last.start && it.is_within(history));
    let mut epochs = LeaderEpochs::default();
    for it in earlier.flat_map(|it| it.epochs).chain(last.epochs.clone()) {
        if epochs.latest().is_none_or(|latest| latest.epoch < it.epoch) {
            epochs.assign(it.epoch, it.start_offset);
        }
    }
    epochs
}
