//! Acquires records for a member of a share group. Each fetch accepts the records of the previous one, as Kafka's consumer
//! does by default.

use std::io;

use millrace_client::share::{AcknowledgeType, Acknowledgement, ShareSession};

use super::arrival::Arrival;
use super::connection::Connection;
use super::consumer::{Fetcher, Received};
use crate::batch::batch_iter::BatchIter;
use crate::wire::reader::Malformed;
use crate::wire::share_fetch::{self, AcquiredPartition};

/// The pause after a broker has refused a session.
const RETRY_BACKOFF_NS: u64 = 50_000_000;

pub struct ShareFetcher {
    session: ShareSession,
    version: i16,
    /// Simulated work for each record.
    work_ns: u64,
    acknowledgements: Vec<Acknowledgement>,
}

impl ShareFetcher {
    pub fn new(session: ShareSession, version: i16, work_ns: u64) -> Self {
        Self { session, version, work_ns, acknowledgements: Vec::new() }
    }

    fn accept(&mut self, acquired: &AcquiredPartition<'_>) {
        let (partition, kind) = (acquired.partition, AcknowledgeType::Accept);
        for range in acquired.ranges {
            let (first, last) = (range.first, range.last);
            match self.acknowledgements.last_mut() {
                Some(run)
                    if run.partition == partition && run.last.checked_add(1) == Some(first) =>
                {
                    run.last = last
                }
                _ => self.acknowledgements.push(Acknowledgement { partition, first, last, kind }),
            }
        }
    }
}

impl Fetcher for ShareFetcher {
    fn has_partitions(&self) -> bool {
        !self.session.partitions().is_empty()
    }

    fn offsets(&self) -> Vec<(i32, i64)> {
        Vec::new()
    }

    fn enqueue_request(
        &mut self,
        connection: &mut Connection,
        correlation_id: i32,
    ) -> io::Result<()> {
        let request = self.session.fetch_request(&self.acknowledgements);
        self.acknowledgements.clear();
        connection.enqueue_message(&request, self.version, correlation_id)
    }

    fn handle_response(
        &mut self,
        frame: &[u8],
        arrival: &mut Arrival<'_>,
    ) -> Result<Received, Malformed> {
        let (mut bytes, mut records) = (0, 0);
        let error = share_fetch::decode_response(frame, |acquired| {
            arrival.count_error("fetch", acquired.error);
            arrival.count_error("acknowledge", acquired.acknowledge_error);
            bytes += acquired.records.len();
            records += read_batches(&acquired, arrival);
            self.accept(&acquired);
        })?;
        if error != 0 {
            arrival.count_error("fetch", error);
            self.session.reset();
            return Ok(Received { bytes, pause_ns: RETRY_BACKOFF_NS });
        }
        Ok(Received { bytes, pause_ns: self.work_ns.saturating_mul(records) })
    }

    fn reset_session(&mut self) {
        self.session.reset();
    }
}

/// Returns the number of acquired records. Only a first delivery counts as consumed, since the members accept everything.
fn read_batches(acquired: &AcquiredPartition<'_>, arrival: &mut Arrival<'_>) -> u64 {
    let mut records = 0;
    for batch in BatchIter::new(acquired.records).filter(|batch| !batch.is_control()) {
        let (base, end) = (batch.base_offset(), batch.next_offset());
        // Compaction leaves a batch with fewer records than offsets.
        let index = |offset: i64| {
            offset.max(base).abs_diff(base).min(batch.record_count().unsigned_abs().into())
        };
        let later = &acquired.ranges[acquired.ranges.partition_point(|range| range.last < base)..];
        for range in later.iter().take_while(|range| range.first < end) {
            let part = index(range.first)..index(range.last.saturating_add(1).max(range.first));
            records += part.end - part.start;
            if range.delivery_count > 1 {
                arrival.recorder.record_error("fetch: records were delivered again");
            } else {
                arrival.count(&batch, &part);
                arrival.measure_latency(acquired.partition, &batch, part);
            }
        }
    }
    records
}
