//! Keeps the cut in tiered logs, whose segments in the bucket still have the commits that it has aborted.

use std::collections::BTreeSet;
use std::io;

use millrace_engine::partition::producer_snapshot::has_transactions;
use millrace_formats::types::TimestampMs;
use millrace_metadata::controller::topic_name::REMOTE_LOG_METADATA;
use millrace_tiering::catalog::contents::Contents;
use millrace_tiering::catalog::{batches, deleted_values};

use super::{Cut, Repairs};

impl Repairs {
    /// Removes the uploads of changed segments from the copy of `__remote_log_metadata`. The restored broker uploads its own.
    pub(super) fn forget_changed_uploads(&mut self, now_ms: TimestampMs) -> io::Result<()> {
        let changed = self.edits.iter().filter_map(|(index, edits)| {
            let log = &self.logs.all[*index];
            Some((log.files.id().filter(|_| log.is_tiered())?, edits.first_segment(log)?))
        });
        let changed: Vec<_> = changed.collect();
        for (index, log) in self.logs.all.iter_mut().enumerate() {
            if changed.is_empty() || &*log.name.0 != REMOTE_LOG_METADATA {
                continue;
            }
            let (mut contents, mut is_intact) = (Contents::default(), true);
            for base in log.bases() {
                is_intact &= log.scan(base, |batch| {
                    let changes =
                        batches::decode(batch.bytes).into_iter().flat_map(|it| it.changes);
                    changes.for_each(|change| contents.apply(change));
                })?;
            }
            if !is_intact {
                self.problems.insert(format!(
                    "aborted transactions may return from the bucket: {} is corrupt",
                    log.dir.path
                ));
                continue;
            }
            for &(partition, first) in &changed {
                let segments = contents.segments(partition);
                for segment in segments.iter().filter(|it| it.end > first) {
                    for value in deleted_values(partition, segments.topic(), &segment) {
                        self.edits.entry(index).or_default().append_value(&value, now_ms);
                    }
                }
            }
        }
        Ok(())
    }

    /// Reports the logs with transactions in which records from the time of the backup had left the disk before they were copied.
    pub(super) fn report_uncopied_records(&mut self, cut: &Cut) -> io::Result<()> {
        let mut affected = BTreeSet::new();
        for (index, log) in self.logs.all.iter().enumerate().filter(|(_, it)| it.is_tiered()) {
            let Some(&first) = log.bases().first() else { continue };
            if first > cut.active_segments.get(&log.dir.path).copied().unwrap_or(0)
                && log.snapshot(first)?.is_none_or(|producers| has_transactions(&producers))
            {
                affected.insert(index);
            }
        }
        let reason = "local retention has deleted records from the time of the backup, so raise it and repeat the backup";
        self.report(affected, "transactions may be partial", reason);
        Ok(())
    }
}
