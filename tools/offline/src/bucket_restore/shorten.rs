//! Keeps the beginning of a last segment whose end an unclean election has abandoned. A log can continue only at the end of a segment.

use std::io;

use bytes::Bytes;
use millrace_engine::log::index::SegmentIndex;
use millrace_engine::partition::append::index_rules;
use millrace_engine::partition::producer_snapshot;
use millrace_engine::partition::producers::ProducerStates;
use millrace_formats::types::Offset;
use millrace_metadata::topic_config::TopicConfig;
use millrace_store::format::{Indexes, SegmentName, SegmentSummary};
use millrace_tiering::catalog::RemoteSegment;

use super::Result;
use super::bucket::Bucket;
use super::history::Chain;
use super::rewrite::replay;

/// The part of the segment that stays.
pub(super) struct Shortened {
    pub bytes: u64,
    pub producers: ProducerStates,
    end: Offset,
    epochs: String,
    index: SegmentIndex,
}

impl Shortened {
    /// Reads the last segment of a chain that has one.
    pub async fn read(
        bucket: &Bucket,
        chain: &Chain,
        name: impl Fn(&RemoteSegment) -> SegmentName,
    ) -> Result<Self> {
        let last = chain.segments.len() - 1;
        let (mut index, mut bytes) = (
            SegmentIndex::new(chain.segments[last].0.start, index_rules(&TopicConfig::default())),
            0,
        );
        let producers = replay(bucket, chain, name, last, |segment, batch, _| {
            if segment == last {
                let position = i32::try_from(batch.position)
                    .ok()
                    .filter(|_| index.can_hold(batch.header.last_offset()));
                let position = position.ok_or_else(|| io::Error::other("it is too large"))?;
                index.append(batch.header, position.unsigned_abs());
                bytes = batch.position + batch.header.size_bytes() as u64;
            }
            Ok(())
        })
        .await?;
        index.seal();
        Ok(Self { bytes, producers, end: chain.offsets.end, epochs: chain.epochs.to_text(), index })
    }

    /// Replaces what describes the whole segment, except for its aborted transactions.
    pub fn apply(&self, summary: &mut SegmentSummary, indexes: &mut Indexes<Bytes>) {
        summary.end_offset = self.end - 1;
        summary.max_timestamp = self.index.largest_timestamp().timestamp;
        summary.epochs.retain(|(_, start)| *start < self.end);
        indexes.offset = Bytes::copy_from_slice(self.index.offset_bytes());
        indexes.timestamp = Bytes::copy_from_slice(self.index.time_bytes());
        indexes.producer_snapshot = producer_snapshot::encode(&self.producers.snapshot()).into();
        indexes.leader_epoch = self.epochs.clone().into();
    }
}
