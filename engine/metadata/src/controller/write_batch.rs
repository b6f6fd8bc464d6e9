//! Collects the records of a call and the metadata after them.

use bytes::Bytes;
use millrace_formats::types::{Offset, TopicPartition};

use super::error::ControllerError;
use super::{CALL_BYTES_MAX, CALL_RECORDS_MAX, access_limit};
use crate::image::MetadataImage;
use crate::image_builder::ImageBuilder;
use crate::record::MetadataRecord;

pub(super) struct WriteBatch {
    state: ImageBuilder,
    base_offset: Offset,
    values: Vec<Bytes>,
    bytes: usize,
    unclean_elections: Vec<TopicPartition>,
    pub(super) access_entries_max: Option<usize>,
}

impl WriteBatch {
    pub(super) fn new(image: &MetadataImage, base_offset: Offset) -> Self {
        Self {
            state: ImageBuilder::new(image),
            base_offset,
            values: Vec::new(),
            bytes: 0,
            unclean_elections: Vec::new(),
            access_entries_max: None,
        }
    }

    /// The metadata after the records so far.
    pub(super) const fn image(&self) -> &MetadataImage {
        self.state.image()
    }

    /// The offset of the next record.
    pub(super) fn next_offset(&self) -> Offset {
        self.base_offset.saturating_add_unsigned(self.values.len() as u64)
    }

    /// Adds the records for one item of the call, or none of them.
    ///
    /// # Errors
    /// [`ControllerError::PolicyViolation`] if the batch would be too large, or the brokers have no memory for it.
    pub(super) fn push(&mut self, records: Vec<MetadataRecord>) -> Result<(), ControllerError> {
        if let Some(limit) = self.access_entries_max {
            access_limit::check(self.image(), &records, limit)?;
        }
        let values = self.encode(&records);
        let bytes: usize = values.iter().map(Bytes::len).sum();
        if self.values.len() + values.len() > CALL_RECORDS_MAX
            || self.bytes + bytes > CALL_BYTES_MAX
        {
            let message = "Unable to perform excessively large batch operation.";
            return Err(ControllerError::PolicyViolation(message.to_owned()));
        }
        self.apply(records, values);
        Ok(())
    }

    /// Adds records that brokers need, without a limit.
    pub(super) fn push_unbounded(&mut self, records: Vec<MetadataRecord>) {
        let values = self.encode(&records);
        self.apply(records, values);
    }

    fn apply(&mut self, records: Vec<MetadataRecord>, values: Vec<Bytes>) {
        self.bytes += values.iter().map(Bytes::len).sum::<usize>();
        self.values.extend(values);
        for record in records {
            if let MetadataRecord::PartitionChange(change) = &record
                && change.leader_recovery_state == 1
            {
                let (topic_id, partition) = (change.topic_id, change.partition_id);
                self.unclean_elections.push(TopicPartition { topic_id, partition });
            }
            self.state.apply(record).expect("the records were created for this state");
        }
    }

    fn encode(&self, records: &[MetadataRecord]) -> Vec<Bytes> {
        let level = self.image().features.metadata_version();
        records
            .iter()
            .map(|record| {
                record
                    .encode(record.version_at(level))
                    .expect("version_at returns supported versions")
            })
            .collect()
    }

    pub(super) fn log_unclean_elections(&self) {
        let name = |at: &TopicPartition| {
            let topic = self.image().topics.by_id(at.topic_id)?;
            Some(format!("{}-{}", topic.name, at.partition))
        };
        if !self.unclean_elections.is_empty() {
            let first: Vec<_> = self.unclean_elections.iter().take(10).filter_map(name).collect();
            let partitions = self.unclean_elections.len();
            tracing::warn!(
                partitions,
                ?first,
                "unclean leader election: committed records may be lost"
            );
        }
    }

    pub(super) fn into_parts(self) -> (ImageBuilder, Vec<Bytes>) {
        (self.state, self.values)
    }
}
