//! Counters of the measured window.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub acked_records: u64,
    /// Size of the record values.
    pub acked_bytes: u64,
    /// Size of the encoded batches.
    pub acked_batch_bytes: u64,
    pub produce_requests: u64,
    pub consumed_records: u64,
    /// Size of the record values. Compressed batches count with their compressed size.
    pub consumed_bytes: u64,
    pub consumed_batch_bytes: u64,
    pub fetch_requests: u64,
    /// Records sent more than `LATE_THRESHOLD_NS` after they were ready.
    pub late_sends: u64,
    /// The late sends that the load generator caused, see [`Lateness`](super::lateness::Lateness).
    pub late_sends_by_client: u64,
    /// Those of them that were late by more than `STALL_THRESHOLD_NS`.
    pub stalled_sends: u64,
}

impl Counters {
    pub fn add(&mut self, other: &Self) {
        self.acked_records += other.acked_records;
        self.acked_bytes += other.acked_bytes;
        self.acked_batch_bytes += other.acked_batch_bytes;
        self.produce_requests += other.produce_requests;
        self.consumed_records += other.consumed_records;
        self.consumed_bytes += other.consumed_bytes;
        self.consumed_batch_bytes += other.consumed_batch_bytes;
        self.fetch_requests += other.fetch_requests;
        self.late_sends += other.late_sends;
        self.late_sends_by_client += other.late_sends_by_client;
        self.stalled_sends += other.stalled_sends;
    }
}
