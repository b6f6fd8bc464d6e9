//! What a tiered partition has to contain, from what its clients have sent and seen.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use millrace_formats::record::batch::BatchHeader;
use millrace_formats::record::control::EndTransactionMarker;
use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TimestampMs, TopicPartition};

use super::super::super::batch::is_same_batch;
use super::topics::{Policy, RETENTION_BYTES, RETENTION_MS};

/// Brokers estimate the sizes of overlapping segments, and count records that are not committed.
const SIZE_ERROR_SEGMENTS: usize = 2;

#[derive(Clone)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

impl Batch {
    /// Takes the first batch, if it is whole.
    pub fn take(bytes: &mut Bytes) -> Option<Self> {
        let header =
            BatchHeader::parse_stored(bytes).ok().filter(|it| it.size_bytes() <= bytes.len())?;
        Some(Self { bytes: bytes.split_to(header.size_bytes()), header })
    }

    /// Whether it aborts a transaction, if it is a marker.
    pub fn aborts(&self) -> Option<bool> {
        EndTransactionMarker::from_batch(&self.header, &self.bytes).map(|marker| !marker.commit)
    }
}

pub struct ExpectedLog {
    pub id: TopicPartition,
    pub policy: Policy,
    /// The batches of its producers, by their checksums.
    pub sent: RefCell<BTreeMap<u32, Bytes>>,
    /// The batches that were acknowledged or read since the last unclean election, and the epoch of that.
    pub batches: RefCell<BTreeMap<Offset, Batch>>,
    pub unclean_epoch: Cell<Option<LeaderEpoch>>,
    /// Whether consumers had to drop a transactional batch.
    pub dropped: RefCell<BTreeMap<Offset, bool>>,
    /// The highest offset in a DeleteRecords request.
    pub requested_start: Cell<Offset>,
    /// The segments whose manifests the store has ever had.
    pub uploaded: RefCell<Vec<Range<Offset>>>,
    /// The first segment on each broker's disk.
    pub local_starts: RefCell<BTreeMap<NodeId, Offset>>,
}

impl fmt::Display for ExpectedLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.policy.topic(), self.id.partition)
    }
}

impl ExpectedLog {
    pub fn new(id: TopicPartition, policy: Policy) -> Self {
        let (sent, batches, unclean_epoch, dropped, requested_start, uploaded, local_starts) =
            Default::default();
        Self {
            id,
            policy,
            sent,
            batches,
            unclean_epoch,
            dropped,
            requested_start,
            uploaded,
            local_starts,
        }
    }

    /// The offset after the last record that is known to be committed.
    pub fn end(&self) -> Offset {
        self.batches.borrow().values().next_back().map_or(0, |it| it.header.next_offset())
    }

    pub fn local_start(&self, broker: NodeId) -> Offset {
        self.local_starts.borrow().get(&broker).copied().unwrap_or_default()
    }

    pub fn uploaded_end(&self) -> Offset {
        self.uploaded.borrow().iter().map(|it| it.end).max().unwrap_or_default()
    }

    /// The first offset that neither a client nor total retention may have deleted by this time.
    pub fn retained_start(&self, wall_ms: TimestampMs) -> Offset {
        let batches = self.batches.borrow();
        match self.policy {
            Policy::Size => {
                let mut bytes = SIZE_ERROR_SEGMENTS * self.policy.segment_bytes();
                let first = batches.iter().rfind(|(_, it)| {
                    bytes += it.bytes.len();
                    bytes >= RETENTION_BYTES
                });
                first.map_or(0, |(offset, _)| *offset)
            }
            Policy::Time => {
                let first = batches
                    .iter()
                    .find(|(_, it)| it.header.max_timestamp + RETENTION_MS >= wall_ms);
                first.map_or(Offset::MAX, |(offset, _)| *offset)
            }
            _ => self.requested_start.get(),
        }
    }

    /// The highest log start that loses no records. Turning tiering off drops uploaded ones.
    pub fn start_max(&self, wall_ms: TimestampMs) -> Offset {
        if self.policy == Policy::Switched {
            self.uploaded_end()
        } else {
            self.retained_start(wall_ms)
        }
    }

    /// Adds a batch that was acknowledged or read.
    pub fn add(&self, batch: Batch) -> Result<(), String> {
        let (header, mut batches) = (batch.header, self.batches.borrow_mut());
        let was_sent = match self.policy {
            Policy::Transactions => header.is_intact(&batch.bytes),
            _ => self
                .sent
                .borrow()
                .get(&header.crc)
                .is_some_and(|it| is_same_batch(it, &batch.bytes)),
        };
        if !was_sent {
            return Err(format!("{header:?} was never sent"));
        }
        if let Some((offset, known)) = batches.range(..header.next_offset()).next_back()
            && known.header.next_offset() > header.base_offset
            && !(*offset == header.base_offset && is_same_batch(&known.bytes, &batch.bytes))
        {
            return Err(format!("{header:?} is in the place of {:?}", known.header));
        }
        batches.insert(header.base_offset, batch);
        Ok(())
    }

    /// A batch that consumers have dropped although it is committed, or the reverse. The whole log must have been read.
    pub fn misjudged_batch(&self) -> Option<Offset> {
        let batches = self.batches.borrow();
        let is_aborted = |offset: &Offset| {
            let producer = batches.get(offset)?.header.producer_id;
            let mut later =
                batches.range(offset..).filter(|(_, it)| it.header.producer_id == producer);
            later.find_map(|(_, it)| it.aborts())
        };
        let dropped = self.dropped.borrow();
        dropped
            .iter()
            .find(|(offset, it)| is_aborted(offset) != Some(**it))
            .map(|(offset, _)| *offset)
    }
}

/// The first of `offsets` that is in none of the segments.
pub fn first_uncovered(
    offsets: &Range<Offset>,
    mut segments: Vec<Range<Offset>>,
) -> Option<Offset> {
    segments.sort_by_key(|it| it.start);
    let end =
        segments.iter().fold(offsets.start, |end, it| if it.contains(&end) { it.end } else { end });
    (end < offsets.end).then_some(end)
}
