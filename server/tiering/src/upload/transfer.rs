//! Uploads one segment: records its start, writes its objects, and records that it has finished.

use std::cell::Cell;

use bytes::Bytes;
use millrace_engine::log::segment::SealedSegment;
use millrace_engine::shard::tiering::{ExportSegment, LogVersion, ReadSegment, TieredLog};
use millrace_store::ObjectWriter;
use millrace_store::config::{Compression, PART_BYTES_MIN};
use millrace_store::format::{Checksum, ChunkIndex, Indexes, Manifest};

use super::encoder::Encoder;
use super::pace::Pace;
use super::{plan, steps};
use crate::catalog::{RemoteSegment, SegmentState};
use crate::{Tiering, TieringError, ownership};

/// A flush of a producer waits for at most one such read.
const PIECE_BYTES: usize = 512 << 10;

/// An upload that has not finished. It is repeated under the same id, so that an outage adds no records to the catalog. The
/// repetition writes the same bytes, which makes late requests harmless.
pub(super) struct Attempt {
    source: Source,
    record: RemoteSegment,
}

/// Everything that determines the bytes of the objects.
type Source = (LogVersion, SealedSegment, Indexes<Checksum>);

pub(super) struct Transfer<'a> {
    pub tiering: &'a Tiering,
    pub pace: &'a Pace,
    pub log: &'a TieredLog,
    pub segment: SealedSegment,
}

impl Transfer<'_> {
    /// The memory for two parts and a piece, and for a chunk before and after its compression.
    pub fn memory_bytes(&self) -> u64 {
        let config = &self.tiering.config;
        let chunk = if config.compression == Compression::Off { 0 } else { config.chunk_bytes };
        let parts = (2 * self.part_bytes() + PIECE_BYTES) as u64;
        parts.min(self.segment.bytes) + 2 * self.segment.bytes.min(chunk.into())
    }

    /// A failure starts no deletion, because the record that finishes the upload may still take effect. Expiry removes the objects once
    /// they are replaced.
    pub async fn run(&self, failed: &Cell<Option<Attempt>>) -> Result<(), TieringError> {
        let Self { tiering, log, .. } = *self;
        let partition = log.version.partition;
        ownership::ensure(tiering).await?;
        let (record, indexes) = self.export().await?;
        let (checksums, indexes) =
            self.pace.compute(&*tiering.host, || (indexes.checksums(), indexes)).await?;
        let source = (log.version, self.segment, checksums.clone());
        let record = self.start(Attempt { source, record }, failed).await?;
        let result = self.complete(&record, indexes, checksums).await;
        if result.is_ok() {
            failed.set(None);
        } else if tiering.catalog.current(partition).await?.get(record.start, record.id).is_none() {
            failed.set(None);
            self.clean_up(&record).await?;
        }
        result
    }

    /// Handles an upload that has outlasted its record, without which expiry would never find the objects.
    async fn clean_up(&self, record: &RemoteSegment) -> Result<(), TieringError> {
        let (tiering, partition, topic) =
            (self.tiering, self.log.version.partition, &*self.log.topic);
        match tiering.catalog.add(partition, topic, record).await {
            // The catalog remembers the deletion, so the record was not merely lost.
            Err(TieringError::SegmentDeleted) => {
                ownership::ensure(tiering).await?;
                Ok(tiering.store.delete(tiering.keys(partition, topic, record)?.all()).await?)
            }
            other => other,
        }
    }

    async fn complete(
        &self,
        record: &RemoteSegment,
        indexes: Indexes<Bytes>,
        checksums: Indexes<Checksum>,
    ) -> Result<(), TieringError> {
        let Self { tiering, pace, log, .. } = *self;
        let keys = tiering.keys(log.version.partition, &log.topic, record)?;
        let (pieces, layout) = indexes.join();
        let indexes = ObjectWriter::whole(&*tiering.store, keys.indexes, pieces);
        let batches = async {
            let (writer, chunks) = self.write_batches(keys.log).await?;
            let segment = Some(record.summary(log.version.partition, &log.topic));
            Ok((writer, Manifest { chunks, indexes: layout, segment }))
        };
        steps::complete(tiering, log, record, indexes, Some(checksums), batches, Some(pace)).await
    }

    /// Parts shrink until two uploads fit into the memory.
    fn part_bytes(&self) -> usize {
        let affordable = (self.tiering.host.settings().upload_bytes() / 4) as usize;
        self.tiering
            .config
            .part_bytes
            .min(affordable.saturating_sub(PIECE_BYTES).max(PART_BYTES_MIN))
    }

    async fn export(&self) -> Result<(RemoteSegment, Indexes<Bytes>), TieringError> {
        let (host, segment, log) = (&self.tiering.host, self.segment, self.log.version);
        let too_large = |_| TieringError::Corrupt("the local segment exceeds 2 GiB".to_owned());
        let bytes = i32::try_from(segment.bytes).map_err(too_large)?.cast_unsigned();
        let export = host.call(host.owner(log.partition), ExportSegment { log, segment }).await?;
        let indexes = Indexes {
            offset: export.offset_index,
            timestamp: export.time_index,
            producer_snapshot: export.producer_snapshot,
            leader_epoch: export.epochs.to_text().into(),
            transaction: Some(export.transaction_index).filter(|it| !it.is_empty()),
        };
        let record = RemoteSegment {
            id: host.random_id(),
            start: segment.base_offset,
            end: segment.next_offset,
            max_timestamp: segment.newest_ms(),
            changed_ms: host.wall_ms(),
            bytes,
            broker: host.node_id(),
            state: SegmentState::CopyStarted,
            is_transaction_index_empty: indexes.transaction.is_none(),
            epochs: plan::epochs_of(&segment, export.epochs),
            plugin_data: None,
        };
        Ok((record, indexes))
    }

    /// Continues the failed attempt if that is possible, and records the new one otherwise.
    async fn start(
        &self,
        new: Attempt,
        failed: &Cell<Option<Attempt>>,
    ) -> Result<RemoteSegment, TieringError> {
        let (catalog, partition) = (&self.tiering.catalog, self.log.version.partition);
        let segments = catalog.current(partition).await?;
        // An id that the catalog lacks may have been deleted, and a late request could delete its objects again.
        let earlier = failed.take().filter(|it| {
            let known = segments.get(it.record.start, it.record.id);
            it.source == new.source
                && known.is_some_and(|known| known.state == SegmentState::CopyStarted)
        });
        drop(segments);
        let is_recorded = earlier.is_some();
        let attempt = earlier.unwrap_or(new);
        let record = attempt.record.clone();
        failed.set(Some(attempt));
        if !is_recorded {
            catalog.add(partition, &self.log.topic, &record).await?;
        }
        Ok(record)
    }

    async fn write_batches(
        &self,
        key: String,
    ) -> Result<(ObjectWriter<'_>, ChunkIndex), TieringError> {
        let Tiering { host, store, config, .. } = self.tiering;
        let (log, segment) = (self.log.version, self.segment);
        let mut writer = ObjectWriter::new(&**store, key, self.part_bytes());
        let mut encoder = Encoder::new(&segment, config.compression, config.chunk_bytes);
        while let Some(position) = encoder.position() {
            let read = ReadSegment { log, segment, position, bytes_max: PIECE_BYTES };
            let piece = host.call(host.owner(log.partition), read).await?;
            self.pace.admit(self.tiering, piece.len() as u64).await;
            let pieces;
            (pieces, encoder) =
                self.pace.compute(&**host, move || (encoder.push(piece), encoder)).await?;
            for piece in pieces? {
                writer.write(piece).await?;
            }
        }
        Ok((writer, encoder.finish()))
    }
}
