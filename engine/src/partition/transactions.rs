//! Transactions in a partition: appends their markers, and finds the aborted ones for readers and the log cleaner.
//!
//! An aborted transaction belongs to the segment that has its marker. The partition has those of its open segments. When a segment
//! is sealed, they move to its `.txnindex` file, where storage jobs look them up.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_base::limits::ABORTED_TRANSACTIONS_MAX;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{Clock, Offset};
use millrace_io::memory::Pool;

use super::producers::{EndedTransaction, Origin};
use super::{Admitted, AppendError, Partition};
use crate::log::transaction_index::{AbortedTransaction, ending_from};

impl EndedTransaction {
    /// Its entry in the transaction index, if it was aborted.
    #[must_use]
    pub fn index_entry(self) -> Option<AbortedTransaction> {
        let Self { producer_id, first_offset, last_offset, aborted, last_stable_offset } = self;
        let entry =
            AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset };
        aborted.then_some(entry)
    }
}

impl<W> Partition<W> {
    /// Appends a batch that the coordinator of a transaction has sent. `transaction_version` determines which epoch a marker
    /// needs (KIP-890).
    ///
    /// # Errors
    /// If the producer or the coordinator has been replaced. The partition is unchanged then.
    ///
    /// # Panics
    /// If `batch` is not exactly one batch.
    pub fn append_from_coordinator(
        &mut self,
        pool: &Arc<Pool>,
        now: Clock,
        batch: &Bytes,
        transaction_version: i16,
    ) -> Result<Admitted, AppendError> {
        let header = BatchHeader::parse(batch).expect("a built batch has a valid header");
        match EndTransactionMarker::from_batch(&header, batch) {
            Some(end) => self.producers.check_end(&header, end, transaction_version)?,
            None => self.producers.check(&header, Origin::Coordinator).map(drop)?,
        }
        Ok(self.append_internal(pool, now, batch))
    }

    /// Indexes the transaction that the last batch has ended, if there is one and it was aborted.
    pub(super) fn index_transaction(&mut self, ended: Option<EndedTransaction>) {
        if let Some(aborted) = ended.and_then(EndedTransaction::index_entry) {
            self.active_mut().aborted.push(aborted);
        }
    }

    /// The aborted transactions that overlap with these offsets and have their marker in an open segment.
    #[must_use]
    pub fn recently_aborted(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let ending = self.aborted_from(offsets.start);
        ending.filter(|aborted| aborted.overlaps(&offsets)).copied().collect()
    }

    /// Where a read of committed records from `offset` ends at the latest, so that it has a limited number of aborted
    /// transactions. A segment that Kafka has written may have millions.
    pub(super) fn committed_read_limit(&self, offset: Offset) -> Offset {
        let last = self.aborted_from(offset).nth(ABORTED_TRANSACTIONS_MAX);
        last.map_or(Offset::MAX, |last| last.last_offset + 1)
    }

    fn aborted_from(&self, offset: Offset) -> impl Iterator<Item = &AbortedTransaction> {
        self.open.iter().flat_map(move |segment| ending_from(&segment.aborted, offset))
    }
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::batch::stamp_leader;
    use millrace_formats::record::builder::{BatchOptions, single_record};
    use millrace_formats::record::control::end_transaction_batch;
    use millrace_formats::types::{Nanos, ProducerId};
    use millrace_metadata::topic_config::TopicConfig;

    use super::*;
    use crate::partition::test_partition::{TestPartition, flush, partition};

    /// A follower with a durable batch for each producer id: a record, or a marker that commits or aborts.
    fn follower(batches: &[(ProducerId, Option<bool>)]) -> TestPartition {
        let mut records = Vec::new();
        for (offset, &(producer_id, commit)) in (0..).zip(batches) {
            let options = BatchOptions { producer_id, transactional: true, ..Default::default() };
            let batch = match commit {
                None => single_record(options, 0, None, Some(b"value")),
                Some(commit) => {
                    let end = EndTransactionMarker { commit, coordinator_epoch: 0 };
                    end_transaction_batch(producer_id, 0, 0, end)
                }
            };
            let mut batch = batch.unwrap().to_vec();
            stamp_leader(batch.first_chunk_mut().unwrap(), offset, 0);
            records.extend(batch);
        }
        let mut partition = partition(TopicConfig::default());
        partition.follow();
        let now = Clock { monotonic: Nanos(1), wall_ms: 0 };
        partition.append_fetched(&Pool::new(0), now, &records.into()).unwrap();
        flush(&mut partition);
        partition
    }

    #[test]
    fn a_follower_indexes_aborted_transactions_and_waits_for_their_markers() {
        let mut partition = follower(&[(1, None), (2, None), (1, Some(false)), (2, Some(true))]);
        let aborted = AbortedTransaction {
            producer_id: 1,
            first_offset: 0,
            last_offset: 2,
            last_stable_offset: 1,
        };
        assert_eq!(partition.recently_aborted(0..1), [aborted]);
        assert_eq!(partition.recently_aborted(3..4), []);
        assert_eq!(partition.seal_active().aborted, [aborted]);
        for (high_watermark, last_stable) in [(2, 0), (3, 1), (4, 4)] {
            partition.set_leader_high_watermark(high_watermark);
            assert_eq!(partition.offsets.last_stable(), last_stable);
        }
    }
}
