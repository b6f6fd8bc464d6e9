//! Tells the producers at an offset of the remote part, for logs that have lost them.

use std::collections::BTreeMap;

use millrace_engine::log::transaction_index::AbortedTransaction;
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerSnapshotEntry;
use millrace_engine::shard::tiering::TieredLog;
use millrace_formats::types::Offset;

use crate::catalog::RemoteSegment;
use crate::{Tiering, TieringError};

impl Tiering {
    /// The producers at `offset`, which is within `segment` or at its end.
    pub(crate) async fn producers_at(
        &self,
        log: &TieredLog,
        segment: &RemoteSegment,
        offset: Offset,
    ) -> Result<Vec<ProducerSnapshotEntry>, TieringError> {
        let mut claim = self.reads.layouts.claim();
        claim.resize(0).await;
        let id = log.version.partition;
        let found = self.download_indexes(id, &log.topic, segment, &mut claim).await?;
        let at_end =
            found.files.producer_snapshot.and_then(|it| producer_snapshot::decode(&it).ok());
        let aborted = found.files.transaction.map_or(Some(Vec::new()), |file| {
            AbortedTransaction::parse_index_of(&file?, segment.start..segment.end)
        });
        let (at_end, aborted) = at_end.zip(aborted).ok_or_else(|| {
            let key = self.config.describe(&found.log_key);
            TieringError::Corrupt(format!(
                "the producer snapshot or the transaction index of {key} is corrupt (put the objects back, or delete the records before {offset})"
            ))
        })?;
        Ok(rewind(at_end, &aborted, offset))
    }
}

/// Takes the snapshot at the end of a segment back to `offset`. A transaction that the rest of the segment commits does not count as open,
/// which changes nothing for readers.
fn rewind(
    at_end: Vec<ProducerSnapshotEntry>,
    aborted: &[AbortedTransaction],
    offset: Offset,
) -> Vec<ProducerSnapshotEntry> {
    let ending = aborted.iter().filter(|it| it.last_offset >= offset);
    let mut open: BTreeMap<_, _> = (at_end.iter())
        .filter_map(|it| Some((it.producer_id, it.transaction_first_offset?)))
        .chain(ending.map(|it| (it.producer_id, it.first_offset)))
        .filter(|(_, first_offset)| *first_offset < offset)
        .collect();
    let epochs: BTreeMap<_, _> = at_end.iter().map(|it| (it.producer_id, it.epoch)).collect();
    let mut entries = at_end;
    entries.retain(|it| it.batch.is_none_or(|batch| batch.last_offset < offset));
    for entry in &mut entries {
        entry.transaction_first_offset = open.get(&entry.producer_id).copied();
    }
    for entry in &entries {
        open.remove(&entry.producer_id);
    }
    entries.extend(open.into_iter().map(|(producer_id, first_offset)| ProducerSnapshotEntry {
        producer_id,
        epoch: epochs.get(&producer_id).copied().unwrap_or(0),
        batch: None,
        last_timestamp: -1,
        coordinator_epoch: -1,
        transaction_first_offset: Some(first_offset),
    }));
    entries
}

#[cfg(test)]
mod tests {
    use millrace_engine::partition::producers::BatchMetadata;

    use super::*;
    use crate::test_log::producer;

    #[test]
    fn a_snapshot_is_taken_back_to_the_middle_of_its_segment() {
        let wrote = |last_offset, entry| ProducerSnapshotEntry {
            batch: Some(BatchMetadata { last_offset, ..BatchMetadata::default() }),
            ..entry
        };
        let at_end = vec![
            wrote(12, producer(1, None)),
            wrote(17, producer(2, Some(4))),
            wrote(18, producer(3, Some(18))),
            wrote(19, producer(4, Some(19))),
        ];
        let aborted = [(1, 2, 14), (3, 6, 15), (5, 16, 17)].map(
            |(producer_id, first_offset, last_offset)| AbortedTransaction {
                producer_id,
                first_offset,
                last_offset,
                last_stable_offset: 4,
            },
        );
        let found = rewind(at_end, &aborted, 15);
        let open = found.iter().map(|it| (it.producer_id, it.transaction_first_offset));
        assert_eq!(Vec::from_iter(open), [(1, None), (2, Some(4)), (3, Some(6))]);
    }
}
