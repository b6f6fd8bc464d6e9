//! Reads one partition of `__remote_log_metadata` to its end, and notices when records have been removed from it.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future::yield_now;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::types::{LeaderEpoch, Offset, TopicPartition};

use super::contents::{Contents, Stored};
use super::{Catalog, batches, snapshot};
use crate::host::{Bound, Found, Led, Urgency};
use crate::shared_task::SharedTask;
use crate::{Host, TieringError};

/// The pauses between attempts. They bridge the creation of the topic and a change of its leader.
const BACKOFF_MS: [u64; 5] = [10, 40, 100, 250, 500];
/// A snapshot is due after this many records, and one more for every fourth segment.
const SNAPSHOT_RECORDS_MIN: usize = 128;
/// How many records are applied before other tasks of the shard run.
const RECORDS_PER_TURN: usize = 128;

pub(super) struct Consumer {
    host: Rc<dyn Host>,
    pub log: TopicPartition,
    pub contents: RefCell<Contents>,
    /// Whether the contents have reached the end of the log at some time.
    pub is_loaded: Cell<bool>,
    pub task: Rc<SharedTask>,
    /// The leader of this epoch has the records that were applied.
    verified_epoch: Cell<Option<LeaderEpoch>>,
    has_read_snapshot: Cell<bool>,
    unsaved_records: Cell<usize>,
}

impl Consumer {
    pub fn new(host: Rc<dyn Host>, log: TopicPartition) -> Self {
        Self {
            host,
            log,
            contents: RefCell::default(),
            is_loaded: Cell::new(false),
            task: Rc::default(),
            verified_epoch: Cell::new(None),
            has_read_snapshot: Cell::new(false),
            unsaved_records: Cell::new(0),
        }
    }

    /// Applies all committed records. Only [`Self::task`] runs this.
    pub async fn catch_up(self: Rc<Self>, catalog: Rc<Catalog>) -> Result<(), TieringError> {
        if !self.has_read_snapshot.replace(true) {
            self.read_snapshot(catalog.memory_bytes_max()).await;
        }
        let mut pauses = BACKOFF_MS.into_iter();
        while let Err(reason) = self.read_to_end(&catalog).await {
            let Some(pause_ms) = pauses.next() else { return Err(self.error(&reason)) };
            self.host.sleep_ms(pause_ms).await;
        }
        self.is_loaded.set(true);
        let due = SNAPSHOT_RECORDS_MIN + self.contents.borrow().segment_count() / 4;
        if self.unsaved_records.get() >= due {
            self.unsaved_records.set(0);
            catalog.save(self.log);
        }
        Ok(())
    }

    pub fn error(&self, reason: &str) -> TieringError {
        TieringError::Catalog(format!("partition {}: {reason}", self.log.partition))
    }

    fn next(&self) -> Offset {
        self.contents.borrow().stored.next
    }

    async fn read_to_end(&self, catalog: &Catalog) -> Result<(), String> {
        let epoch = self.host.image().topics.partition(self.log).map(|it| it.leader_epoch);
        let log = Led { partition: self.log, epoch: epoch.ok_or("the topic was deleted")? };
        let end = self.host.bound(log, Bound::End).await?;
        if end < self.next() || !self.is_continued_by(log).await? {
            self.restart(catalog, 0, "its log was truncated");
        }
        self.verified_epoch.set(Some(log.epoch));
        while self.next() < end {
            let offset = self.next();
            catalog.check_memory(catalog.memory_bytes_max())?;
            match self.host.fetch(log, offset).await? {
                Found::Batches(bytes) => self.apply(bytes).await?,
                Found::Corrupt => {
                    self.warn_of_unreadable(offset);
                    self.contents.borrow_mut().stored.next += 1;
                }
                Found::OutOfRange => {
                    let start = self.host.bound(log, Bound::Start).await?;
                    if start > offset {
                        self.restart(catalog, start, "its first records were deleted (keep its retention.ms and retention.bytes at -1)");
                    }
                }
            }
            if self.next() <= offset {
                return Err(format!("the leader has sent no batch for offset {offset}"));
            }
        }
        Ok(())
    }

    /// Whether the leader has the last batch that was applied, as far as it can tell.
    async fn is_continued_by(&self, log: Led) -> Result<bool, String> {
        let last_batch = self.contents.borrow().stored.last_batch;
        let unverified = last_batch.filter(|_| self.verified_epoch.get() != Some(log.epoch));
        let Some((offset, crc)) = unverified else { return Ok(true) };
        let Found::Batches(bytes) = self.host.fetch(log, offset).await? else { return Ok(true) };
        let header = BatchHeader::parse_stored(&bytes).map_err(|error| error.to_string())?;
        Ok((header.base_offset, header.crc) == (offset, crc))
    }

    /// Forgets all segments, because the missing records may have deleted any of them.
    fn restart(&self, catalog: &Catalog, next: Offset, cause: &str) {
        tracing::warn!(
            partition = self.log.partition,
            cause,
            "__remote_log_metadata has lost records: missing segments will be looked up in the store"
        );
        catalog.recoveries.borrow_mut().forget_outcomes();
        self.is_loaded.set(false);
        self.contents.replace(Contents::new(Stored { next, ..Stored::default() }));
        self.unsaved_records.set(SNAPSHOT_RECORDS_MIN);
    }

    /// Other tasks see the records of a batch together.
    async fn apply(&self, bytes: Bytes) -> Result<(), String> {
        let decoded = self.host.compute(Urgency::Client, move || batches::decode(&bytes)).await;
        let decoded = decoded.map_err(|error| error.to_string())?;
        if let Some(batch) = decoded.iter().find(|it| !it.is_readable) {
            self.warn_of_unreadable(batch.header.base_offset);
        }
        let mut in_turn = 0;
        for batch in decoded {
            if in_turn >= RECORDS_PER_TURN {
                in_turn = 0;
                yield_now().await;
            }
            in_turn += batch.changes.len();
            self.unsaved_records.update(|count| count + batch.changes.len().max(1));
            let mut contents = self.contents.borrow_mut();
            batch.changes.into_iter().for_each(|change| contents.apply(change));
            contents.stored.next = batch.header.next_offset();
            contents.stored.last_batch = Some((batch.header.base_offset, batch.header.crc));
        }
        Ok(())
    }

    fn warn_of_unreadable(&self, offset: Offset) {
        tracing::warn!(
            partition = self.log.partition,
            offset,
            "skipping unreadable records in __remote_log_metadata"
        );
    }

    async fn read_snapshot(&self, bytes_max: usize) {
        let (log, file) = (self.log, snapshot::file_name(self.log));
        let bytes = match self.host.read_file(file.clone(), bytes_max).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            result => result.unwrap_or_default(),
        };
        let decode = move || snapshot::decode(log, &bytes.into()).map(Contents::new);
        match self.host.compute(Urgency::Client, decode).await {
            Ok(Some(contents)) => *self.contents.borrow_mut() = contents,
            _ => tracing::info!(
                file,
                "the list of remote segments is outdated or corrupt: reading __remote_log_metadata instead"
            ),
        }
    }

    pub async fn write_snapshot(&self) {
        let (log, stored) = (self.log, self.contents.borrow().stored.clone());
        let encoded =
            self.host.compute(Urgency::Background, move || snapshot::encode(log, &stored));
        if let Ok(Some(bytes)) = encoded.await
            && !self.host.is_stopping()
            && let Err(error) = self.host.write_file(snapshot::file_name(log), bytes).await
        {
            tracing::warn!(%error, "cannot save the list of remote segments: the next start reads more of __remote_log_metadata");
        }
    }
}
