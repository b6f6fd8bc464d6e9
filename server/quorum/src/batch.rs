//! A batch of the metadata log, which is one entry of the consensus protocol.

use bytes::Bytes;
use millrace_coordinators::coordinator::CoordinatorRecord;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::control::{self, ControlRecord};
use millrace_formats::record::layout::HEADER_BYTES;
use millrace_formats::record::records::{Records, decompress_records};
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs};

use crate::voters::Voters;

/// Kafka's limits for a batch of metadata, with room for the headers of its records.
const RECORDS_MAX: i32 = 10_000;
const VALUE_BYTES_MAX: usize = 7 << 20;
/// A header that announces more is corrupt. Bytes.
const STORED_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    pub bytes: Bytes,
    pub offset: Offset,
    pub next_offset: Offset,
    pub epoch: LeaderEpoch,
    /// The new voters, if it has a record with them.
    pub voters: Option<Voters>,
    /// The leader of the epoch, if it has a record that names it.
    pub leader_id: Option<NodeId>,
}

/// Why some bytes do not begin with a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoBatch {
    Incomplete,
    Invalid,
}

impl Batch {
    /// Verifies and copies the batch at the start of `bytes`.
    pub fn parse(bytes: &[u8]) -> Result<Self, NoBatch> {
        if bytes.len() < HEADER_BYTES {
            return Err(NoBatch::Incomplete);
        }
        let header = BatchHeader::parse(bytes).map_err(|_| NoBatch::Invalid)?;
        if header.size_bytes() > STORED_BYTES_MAX
            || !(0..Offset::MAX / 2).contains(&header.base_offset)
            || !(0..LeaderEpoch::MAX).contains(&header.partition_leader_epoch)
            || header.last_offset_delta < 0
        {
            return Err(NoBatch::Invalid);
        }
        let bytes = bytes.get(..header.size_bytes()).ok_or(NoBatch::Incomplete)?;
        if !header.is_intact(bytes) {
            return Err(NoBatch::Invalid);
        }
        let mut batch = Self {
            bytes: Bytes::copy_from_slice(bytes),
            offset: header.base_offset,
            next_offset: header.next_offset(),
            epoch: header.partition_leader_epoch,
            voters: None,
            leader_id: None,
        };
        if header.is_control() {
            batch.read_control_records(&header, bytes).ok_or(NoBatch::Invalid)?;
        }
        Ok(batch)
    }

    fn read_control_records(&mut self, header: &BatchHeader, bytes: &[u8]) -> Option<()> {
        let plain = decompress_records(header, bytes, STORED_BYTES_MAX as u64).ok()?;
        for record in Records::new(&plain, header.record_count) {
            match ControlRecord::parse(&record.ok()?).ok()? {
                ControlRecord::KraftVoters(voters) if voters.is_empty() => return None,
                ControlRecord::KraftVoters(voters) => self.voters = Some(voters.into()),
                ControlRecord::LeaderChange(change) => self.leader_id = Some(change.leader_id),
                _ => {}
            }
        }
        Some(())
    }

    pub fn timestamp_ms(&self) -> Option<TimestampMs> {
        BatchHeader::parse(&self.bytes).ok().map(|header| header.max_timestamp)
    }

    pub fn control(
        offset: Offset,
        epoch: LeaderEpoch,
        now_ms: TimestampMs,
        records: &[ControlRecord],
    ) -> Self {
        let bytes = control::control_batch(options(offset, epoch), now_ms, records);
        Self::built(&bytes.expect("control records are small"))
    }

    /// Puts records into as few batches as Kafka's limits allow.
    pub fn split(
        mut offset: Offset,
        epoch: LeaderEpoch,
        records: &[CoordinatorRecord],
    ) -> Vec<Self> {
        let (mut batches, mut records) = (Vec::new(), records.iter().peekable());
        while records.peek().is_some() {
            let (mut builder, mut bytes) = (BatchBuilder::new(options(offset, epoch)), 0);
            while let Some(record) = records.next_if(|record| {
                bytes += record.value.as_ref().map_or(0, Bytes::len);
                builder.is_empty()
                    || (builder.record_count() < RECORDS_MAX && bytes <= VALUE_BYTES_MAX)
            }) {
                let pushed = builder.push(record.timestamp_ms, None, record.value.as_deref(), &[]);
                pushed.expect("the size is limited");
            }
            offset += i64::from(builder.record_count());
            batches.push(Self::built(&builder.finish()));
        }
        batches
    }

    fn built(bytes: &[u8]) -> Self {
        Self::parse(bytes).expect("the batch was just encoded")
    }
}

fn options(base_offset: Offset, partition_leader_epoch: LeaderEpoch) -> BatchOptions {
    BatchOptions { base_offset, partition_leader_epoch, ..BatchOptions::default() }
}
