//! Attributes late sends of an open loop to the broker or to the load generator. The broker causes them if requests in
//! flight or full buffers kept the producer from sending; the load generator causes them if it did not run in time.

use std::ops::Range;

/// Sends are late if they happen more than this after the record was ready.
pub const LATE_THRESHOLD_NS: u64 = 1_000_000;
/// A longer delay exceeds the time slices of a busy machine, so the load generator has fallen behind its schedule.
pub const STALL_THRESHOLD_NS: u64 = 50_000_000;

/// When a producer could send, and when it could but did not run.
#[derive(Debug, Default)]
pub struct Lateness {
    /// Since when another request has been allowed.
    capacity_since_ns: u64,
    /// Records that became ready in this span would have been sent in time if the producer had run.
    stalled_ns: Range<u64>,
}

impl Lateness {
    pub fn record_capacity(&mut self, now_ns: u64) {
        self.capacity_since_ns = now_ns;
    }

    /// Returns whether the load generator caused the send at `sent_ns` of records that were ready at `ready_ns` to be
    /// late. Must be called in the order in which records became ready.
    ///
    /// Records that accumulate while the producer does not run use up all capacity as soon as it runs again. The load
    /// generator is therefore also responsible for those that then have to wait for capacity.
    pub fn record_send(&mut self, ready_ns: u64, sent_ns: u64) -> bool {
        let was_missed = self.stalled_ns.contains(&ready_ns);
        let did_not_run = sent_ns > self.capacity_since_ns.max(ready_ns) + LATE_THRESHOLD_NS;
        if did_not_run {
            let start = if was_missed { self.stalled_ns.start } else { self.capacity_since_ns };
            self.stalled_ns = start..sent_ns - LATE_THRESHOLD_NS;
        }
        did_not_run || was_missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn waiting_for_responses_is_attributed_to_the_broker() {
        let mut lateness = Lateness::default();
        for at_ms in 10..20 {
            lateness.record_capacity(at_ms * MS);
            assert!(!lateness.record_send((at_ms - 8) * MS, at_ms * MS + 5));
        }
    }

    #[test]
    fn backlog_of_a_stalled_producer_is_attributed_to_the_client() {
        let mut lateness = Lateness::default();
        lateness.record_capacity(MS);
        assert!(!lateness.record_send(9 * MS, 9 * MS));
        // The producer stalls from 10 to 100 ms. Afterwards one request is allowed at a time.
        for ready_ms in 10..98 {
            let at_ns = 100 * MS + ready_ms * 1_000;
            assert!(lateness.record_send(ready_ms * MS, at_ns), "{ready_ms}");
            lateness.record_capacity(at_ns + 500);
        }
        assert!(!lateness.record_send(100 * MS, 101 * MS));
    }

    #[test]
    fn short_stall_does_not_excuse_a_broker_with_a_backlog() {
        let mut lateness = Lateness::default();
        // Capacity is available from 1,000 ms on, the producer runs at 1,003 ms, and half a second of records is
        // waiting.
        lateness.record_capacity(1_000 * MS);
        assert!(lateness.record_send(500 * MS, 1_003 * MS));
        lateness.record_capacity(1_010 * MS);
        for ready_ms in 501..1_000 {
            assert!(!lateness.record_send(ready_ms * MS, 1_010 * MS), "{ready_ms}");
        }
        assert!(lateness.record_send(1_001 * MS, 1_010 * MS));
    }

    #[test]
    fn backlog_of_repeated_stalls_is_attributed_to_the_client() {
        let mut lateness = Lateness::default();
        lateness.record_capacity(MS);
        assert!(lateness.record_send(10 * MS, 100 * MS));
        lateness.record_capacity(101 * MS);
        assert!(lateness.record_send(11 * MS, 110 * MS));
        lateness.record_capacity(111 * MS);
        assert!(lateness.record_send(12 * MS, 111 * MS));
        assert!(lateness.record_send(98 * MS, 111 * MS));
    }
}
