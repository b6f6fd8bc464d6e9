//! Keeps a few of the slowest requests for each of the last seconds.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_formats::codec::Str;
use millrace_formats::types::Nanos;

use super::{ProduceTrace, StageTimes};
use crate::limits::{SLOW_CLIENT_ID_BYTES, SLOW_REQUESTS_PER_SECOND, SLOW_SECONDS};

/// A request that was among the slowest of its second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowProduce {
    /// When the response was sent.
    pub responded: Nanos,
    /// Nanoseconds in each stage.
    pub stages: StageTimes,
    /// The correlation id of the request.
    pub correlation_id: i32,
    /// The client id, truncated to [`SLOW_CLIENT_ID_BYTES`].
    pub client_id: Arc<str>,
    /// Size of the request. Bytes.
    pub bytes: usize,
    /// Number of partitions with batches in the request.
    pub partitions: usize,
}

impl SlowProduce {
    pub(super) fn new(trace: &ProduceTrace, responded: Nanos, stages: StageTimes) -> Self {
        let client_id = trace.client_id.as_ref().map_or("", Str::as_str);
        let client_id = &client_id[..client_id.floor_char_boundary(SLOW_CLIENT_ID_BYTES)];
        let ProduceTrace { correlation_id, bytes, partitions, .. } = *trace;
        let client_id = client_id.into();
        Self { responded, stages, correlation_id, client_id, bytes, partitions }
    }

    /// Time from the last byte of the request to the response. Nanoseconds.
    #[must_use]
    pub fn total_ns(&self) -> u64 {
        self.stages.iter().sum()
    }
}

#[derive(Debug)]
struct SecondBucket {
    number: u64,
    /// With their durations in nanoseconds, the slowest first.
    requests: Vec<(u64, SlowProduce)>,
}

/// The slowest requests of each of the last [`SLOW_SECONDS`] seconds in which there were any.
#[derive(Debug, Default)]
pub struct SlowestRequests {
    seconds: VecDeque<SecondBucket>,
}

impl SlowestRequests {
    /// Keeps a request if it is among the slowest of its second; `slow` is called only then.
    pub(super) fn record(&mut self, now: Nanos, total_ns: u64, slow: impl FnOnce() -> SlowProduce) {
        let number = now.0 / 1_000_000_000;
        if self.seconds.back().is_none_or(|second| second.number != number) {
            // Reuse the memory of the oldest second.
            let is_full = self.seconds.len() == SLOW_SECONDS;
            let oldest = if is_full { self.seconds.pop_front() } else { None };
            let mut requests = oldest.map_or_else(Vec::new, |second| second.requests);
            requests.clear();
            self.seconds.push_back(SecondBucket { number, requests });
        }
        let Some(second) = self.seconds.back_mut() else { return };
        if second.requests.len() == SLOW_REQUESTS_PER_SECOND
            && second.requests.pop_if(|(least_ns, _)| *least_ns < total_ns).is_none()
        {
            return;
        }
        let at = second.requests.partition_point(|(kept_ns, _)| *kept_ns >= total_ns);
        second.requests.insert(at, (total_ns, slow()));
    }

    /// The kept requests with a response after `from`, in no particular order.
    #[must_use]
    pub fn since(&self, from: Nanos) -> Vec<SlowProduce> {
        let requests = self.seconds.iter().flat_map(|second| &second.requests);
        requests.map(|(_, slow)| slow).filter(|slow| slow.responded > from).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow(responded: u64, total: u64) -> SlowProduce {
        SlowProduce {
            responded: Nanos(responded),
            stages: [0, 0, total, 0, 0],
            correlation_id: 0,
            client_id: "".into(),
            bytes: 0,
            partitions: 1,
        }
    }

    #[test]
    fn slowest_requests_of_the_last_seconds_are_kept() {
        const PER_SECOND: u64 = 500;
        let mut slowest = SlowestRequests::default();
        let seconds = SLOW_SECONDS as u64 + 7;
        for second in 0..seconds {
            for number in 0..PER_SECOND {
                // Neither ascending nor descending.
                let total = number * 173 % PER_SECOND;
                let now = second * 1_000_000_000 + number;
                slowest.record(Nanos(now), total, || slow(now, total));
            }
        }
        let kept = slowest.since(Nanos(0));
        assert_eq!(kept.len(), SLOW_SECONDS * SLOW_REQUESTS_PER_SECOND);
        for slow in &kept {
            assert!(slow.responded.0 / 1_000_000_000 >= 7);
            assert!(slow.total_ns() >= PER_SECOND - SLOW_REQUESTS_PER_SECOND as u64);
        }
        let last = slowest.since(Nanos((seconds - 1) * 1_000_000_000 - 1));
        assert_eq!(last.len(), SLOW_REQUESTS_PER_SECOND);
    }

    #[test]
    fn long_client_id_is_truncated_between_characters() {
        let trace = ProduceTrace {
            awaits_followers: false,
            received: Nanos(0),
            times: millrace_engine::shard::stages::AppendTimes::queued(Nanos(0)),
            correlation_id: 1,
            client_id: Some("é".repeat(SLOW_CLIENT_ID_BYTES).into()),
            bytes: 1,
            topic: None,
            partitions: 1,
        };
        let slow = SlowProduce::new(&trace, Nanos(9), [0; 5]);
        assert_eq!(slow.client_id.len(), SLOW_CLIENT_ID_BYTES);
        assert!(slow.client_id.chars().all(|c| c == 'é'));
    }
}
