//! Finds the aborted transactions of remote records. Their markers may be in later segments, or in the local log.

use std::ops::Range;
use std::rc::Rc;

use millrace_base::inject_fault;
use millrace_engine::log::transaction_index::{AbortedTransaction, ending_from, sort_by_marker};
use millrace_engine::shard::call::Isolation;
use millrace_engine::shard::tiering::FindAborted;
use millrace_formats::types::Offset;

use super::remote_log::{Extent, RemoteLog};
use super::verify::Batch;
use crate::TieringError;

impl RemoteLog {
    /// The aborted transactions that overlap with the first batches of an extent, which ends at or before the last stable offset.
    pub async fn aborted(
        &self,
        extent: &Extent,
        batches: &[Batch],
        isolation: Isolation,
    ) -> Result<Vec<AbortedTransaction>, TieringError> {
        let mut found = Vec::new();
        let last = (isolation == Isolation::Committed)
            .then(|| batches.iter().rfind(|it| it.is_transactional));
        let Some(last) = last.flatten() else { return Ok(found) };
        let offsets = extent.start..last.offsets.end;
        if !self.add_aborted(extent, &offsets, &mut found).await? && !inject_fault!(MissLaterAborts)
        {
            let later = self.aborted_after(extent.end).await?;
            found.extend(later.iter().filter(|it| it.overlaps(&offsets)));
        }
        Ok(found)
    }

    /// The transactions that are open at `offset` and aborted afterwards.
    pub async fn aborted_after(
        &self,
        offset: Offset,
    ) -> Result<Rc<Vec<AbortedTransaction>>, TieringError> {
        let mut log = Self { end: self.replica.local_start, ..self.clone() };
        let found =
            self.tiering.reads.aborted.get((self.replica.log, offset), 0, async move |_| {
                let (offsets, mut found) = (offset - 1..offset, Vec::new());
                if !log.add_aborted_from(offset, &offsets, &mut found).await? {
                    let host = &log.tiering.host;
                    let call = FindAborted { log: log.replica.log, offsets: offsets.clone() };
                    let local = host.call(host.owner(log.partition()), call).await;
                    let local =
                        local.map_err(|error| TieringError::Unavailable(error.to_string()))?;
                    found.extend(local.aborted);
                    // Local retention may have deleted more segments meanwhile.
                    let searched_end = std::mem::replace(&mut log.end, local.local_start);
                    log.add_aborted_from(searched_end, &offsets, &mut found).await?;
                }
                found.retain(|it| it.last_offset >= offset);
                sort_by_marker(&mut found);
                let bytes = size_of_val(&found[..]);
                Ok((found, bytes))
            });
        found.await
    }

    /// Like [`Self::add_aborted`], for all remote markers from `from` on.
    async fn add_aborted_from(
        &self,
        mut from: Offset,
        offsets: &Range<Offset>,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, TieringError> {
        while from < self.end {
            let extent = self.extent(from).await?;
            if self.add_aborted(&extent, offsets, found).await? {
                return Ok(true);
            }
            from = extent.end;
        }
        Ok(false)
    }

    /// Adds the transactions that overlap with `offsets` and have their marker in the extent. Returns whether no others can follow.
    async fn add_aborted(
        &self,
        extent: &Extent,
        offsets: &Range<Offset>,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<bool, TieringError> {
        let layout = self.layout(extent).await?;
        let corrupt = || {
            let key = self.tiering.config.describe(&layout.log_key);
            TieringError::Corrupt(format!("the transaction index of {key} is corrupt"))
        };
        let entries = ending_from(layout.aborted.as_ref().ok_or_else(corrupt)?, offsets.start);
        for entry in entries.iter().take_while(|it| it.last_offset < extent.end) {
            found.extend(entry.overlaps(offsets).then_some(entry));
            if entry.last_stable_offset >= offsets.end {
                return Ok(true);
            }
        }
        Ok(extent.end == extent.segment.end && layout.stable_end >= offsets.end)
    }
}
