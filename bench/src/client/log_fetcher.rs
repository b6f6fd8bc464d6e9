//! Reads partitions in the order of their offsets, with incremental fetch sessions.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use millrace_client::error_code;

use super::arrival::Arrival;
use super::connection::Connection;
use super::consumer::{Fetcher, Received};
use super::read_position::ReadPosition;
use crate::batch::batch_iter::BatchIter;
use crate::wire::fetch::{FetchCodec, FetchSession, FetchedPartition};
use crate::wire::reader::Malformed;

const NO_SESSION: FetchSession = FetchSession { id: 0, epoch: 0 };

pub struct LogFetcher {
    codec: Arc<FetchCodec>,
    positions: BTreeMap<i32, ReadPosition>,
    session: FetchSession,
    /// Partitions whose offset differs from the one in the fetch session.
    changed_offsets: Vec<(i32, i64)>,
}

impl LogFetcher {
    pub fn new(codec: &Arc<FetchCodec>, positions: BTreeMap<i32, ReadPosition>) -> Self {
        Self {
            codec: Arc::clone(codec),
            positions,
            session: NO_SESSION,
            changed_offsets: Vec::new(),
        }
    }
}

impl Fetcher for LogFetcher {
    fn has_partitions(&self) -> bool {
        !self.positions.is_empty()
    }

    fn offsets(&self) -> Vec<(i32, i64)> {
        self.positions.iter().map(|(partition, position)| (*partition, position.offset)).collect()
    }

    fn enqueue_request(
        &mut self,
        connection: &mut Connection,
        correlation_id: i32,
    ) -> io::Result<()> {
        if self.session == NO_SESSION {
            self.changed_offsets = self.offsets();
        }
        let mut request = connection.new_request();
        self.codec.encode_request(
            correlation_id,
            self.session,
            &self.changed_offsets,
            &mut request.buffer,
        );
        self.changed_offsets.clear();
        connection.enqueue(request);
        Ok(())
    }

    fn handle_response(
        &mut self,
        frame: &[u8],
        arrival: &mut Arrival<'_>,
    ) -> Result<Received, Malformed> {
        let mut received = Received::default();
        let summary = self.codec.decode_response(frame, |fetched| {
            let Some(position) = self.positions.get_mut(&fetched.partition) else { return };
            let before = position.offset;
            arrival.count_error("fetch", fetched.error);
            if fetched.error == 0 {
                received.bytes += fetched.records.len();
                read_batches(&fetched, position, arrival);
            } else if fetched.error == error_code::OFFSET_OUT_OF_RANGE {
                position.offset = fetched.log_start_offset.max(position.rewind_to).max(0);
            }
            if position.offset != before {
                self.changed_offsets.push((fetched.partition, position.offset));
            }
        })?;
        arrival.count_error("fetch", summary.error);
        self.session = match (summary.error, summary.session_id) {
            (0, id) if id != 0 => FetchSession { id, epoch: (self.session.epoch % i32::MAX) + 1 },
            _ => NO_SESSION,
        };
        Ok(received)
    }

    fn reset_session(&mut self) {
        self.session = NO_SESSION;
    }
}

fn read_batches(
    fetched: &FetchedPartition<'_>,
    position: &mut ReadPosition,
    arrival: &mut Arrival<'_>,
) {
    for batch in BatchIter::new(fetched.records) {
        if batch.next_offset() <= position.offset {
            continue; // The first batch may start before the requested offset.
        }
        position.offset = batch.next_offset();
        if batch.is_control() {
            continue;
        }
        let all = 0..u64::from(batch.record_count().unsigned_abs());
        arrival.count(&batch, &all);
        // Records from before the run have no latency.
        if position.rewind_at == i64::MAX {
            arrival.measure_latency(fetched.partition, &batch, all);
        }
    }
    if position.offset >= position.rewind_at {
        position.offset = position.rewind_to;
    }
}
