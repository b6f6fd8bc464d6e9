//! Restores the producers of a tiered log that has lost the snapshot at its first local segment.
//!
//! Only that snapshot tells which transactions have begun in the remote part. Without it, recovery does not list them as aborted. Until the
//! remote tier has supplied them, the log exports and releases no segment, and does not tell readers of the remote part what is aborted.

use millrace_formats::types::Offset;

use super::Partition;
use super::producers::ProducerSnapshotEntry;
use crate::log::segment::SealedSegment;

/// A snapshot that recovery has not found.
#[derive(Debug, Clone, Copy)]
pub struct MissingSnapshot {
    offset: Offset,
    /// The log is scanned once the records before this offset are sealed.
    scan_end: Option<Offset>,
}

impl MissingSnapshot {
    /// The snapshot at this offset.
    #[must_use]
    pub const fn at(offset: Offset) -> Self {
        Self { offset, scan_end: None }
    }
}

/// The producers of a snapshot that have an open transaction.
pub fn in_transaction(
    producers: &[ProducerSnapshotEntry],
) -> impl Iterator<Item = &ProducerSnapshotEntry> {
    producers.iter().filter(|it| it.transaction_first_offset.is_some())
}

impl<W> Partition<W> {
    /// Whether the log has a remote part, and does not know the producers at its end.
    #[must_use]
    pub fn lacks_remote_producers(&self) -> bool {
        self.has_remote_part()
            && self.tier.missing_snapshot.is_some_and(|it| it.offset == self.local_start())
    }

    /// The segments in which to look for the markers of the transactions that are open in `remote`. None if the scan has to wait.
    pub fn begin_producer_scan(
        &mut self,
        remote: &[ProducerSnapshotEntry],
    ) -> Option<Vec<SealedSegment>> {
        let (log_end, sealed_end) = (self.offsets.log_end(), self.first_open_segment());
        let missing = self.tier.missing_snapshot.as_mut()?;
        if in_transaction(remote).next().is_none() {
            return Some(Vec::new());
        }
        let is_known_open = in_transaction(remote).any(|it| {
            let known = self.producers.get(it.producer_id);
            known.is_some_and(|known| {
                known.transaction_first_offset() == it.transaction_first_offset
            })
        });
        let is_ready = !is_known_open
            && *missing.scan_end.get_or_insert(log_end) <= sealed_end
            && self.replacing_from.is_none();
        is_ready.then(|| self.sealed.to_vec())
    }

    /// Whether a scan waits until the active segment is sealed.
    pub(super) fn is_roll_awaited(&self) -> bool {
        let scan_end = self.tier.missing_snapshot.and_then(|it| it.scan_end);
        scan_end.is_some_and(|end| self.active().base_offset < end)
    }

    /// Takes the remote producers whose transactions the scan has not seen end, and those without one. The scan is repeated when the former
    /// have their markers.
    pub fn finish_producer_scan(&mut self, mut remote: Vec<ProducerSnapshotEntry>) {
        let is_complete = in_transaction(&remote).next().is_none();
        let missing = self.tier.missing_snapshot.filter(|_| !is_complete);
        self.tier.missing_snapshot = missing.map(|it| MissingSnapshot::at(it.offset));
        remote.retain(|it| self.producers.get(it.producer_id).is_none());
        self.producers.load(&remote);
    }
}
