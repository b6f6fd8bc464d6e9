//! Decides when a snapshot of the metadata is taken, and collects the parts of one that another node sends.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use millrace_formats::record::control::ControlRecord;
use millrace_formats::types::Nanos;
use millrace_metadata::MetadataImage;

use super::Node;
use crate::log::{EncodedSnapshot, Position};
use crate::store::{Job, SNAPSHOT_BYTES_MAX};
use crate::voters;

#[derive(Debug)]
pub struct Schedule {
    last: Nanos,
    /// [`crate::applied::Applied::bytes`] at that time.
    bytes: u64,
}

impl Schedule {
    pub const fn new(now: Nanos) -> Self {
        Self { last: now, bytes: 0 }
    }

    pub const fn restart(&mut self, now: Nanos) {
        *self = Self::new(now);
    }
}

#[derive(Debug)]
pub struct Download {
    pub position: Position,
    pub bytes: BytesMut,
}

impl Node {
    /// What the next snapshot has to contain, if one is due.
    pub fn take_due_snapshot(
        &mut self,
    ) -> Option<(Position, Arc<MetadataImage>, Vec<ControlRecord>)> {
        let (settings, bytes) = (self.settings.snapshots, self.applied.bytes - self.schedule.bytes);
        let is_late = settings.interval_ms > 0
            && self.now().ms_since(self.schedule.last) >= settings.interval_ms;
        // A node can only join with a snapshot.
        let is_first = self.consensus.is_some() && self.log.borrow().snapshot().is_none();
        let is_due = bytes > 0 && (is_first || is_late || bytes >= settings.record_bytes_max);
        if !is_due || !self.applied.is_complete() || self.retired_leader().is_some() {
            return None;
        }
        self.schedule = Schedule { last: self.now(), bytes: self.applied.bytes };
        let quorum = voters::quorum_records(&self.applied.voters);
        Some((self.applied.position, Arc::clone(&self.applied.image), quorum))
    }

    pub fn on_snapshot_encoded(&mut self, snapshot: EncodedSnapshot) {
        let mut log = self.log.borrow_mut();
        // The log may have been replaced meanwhile.
        if snapshot.position.index > log.start().index
            && log.position(snapshot.position.index) == Some(snapshot.position)
        {
            log.compact(snapshot.clone());
            self.jobs.push(Job::Compact(snapshot));
        }
    }

    /// Adds a part at `at` of a snapshot with `size` bytes. Returns the snapshot when it is complete.
    pub(super) fn add_to_download(
        &mut self,
        position: Position,
        size: i64,
        at: i64,
        part: &Bytes,
    ) -> Option<EncodedSnapshot> {
        let size = usize::try_from(size).ok().filter(|size| *size <= SNAPSHOT_BYTES_MAX)?;
        let continued = self
            .download
            .take()
            .filter(|it| it.position == position && it.bytes.len() as i64 == at);
        let mut download =
            continued.or((at == 0).then(|| Download { position, bytes: BytesMut::new() }))?;
        download.bytes.extend_from_slice(part);
        if download.bytes.len() < size {
            self.download = Some(download);
            return None;
        }
        (position.offset > 0 && position.epoch >= 0)
            .then(|| EncodedSnapshot { position, bytes: download.bytes.freeze() })
    }
}
