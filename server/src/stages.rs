//! Latency of Produce and Fetch requests, by stage: histograms since the start, and the slowest Produce requests of the last minute.
//!
//! Each shard measures the requests of its own connections. This is always on, so it allocates nothing and reads the clock at most
//! twice per request: the connection knows when a frame was complete and when its response was sent, the engine returns the times of a
//! Produce with its reply, and a Fetch reads the clock after its reads.

pub mod fetch;
pub mod histogram;
pub mod phases;
pub mod slowest;

use std::cell::Cell;

pub use fetch::{FETCH_STAGES, FetchHistograms, FetchTimes, FetchTrace};
pub use histogram::Histogram;
use millrace_engine::shard::stages::AppendTimes;
use millrace_formats::codec::Str;
use millrace_formats::types::{Nanos, TopicId};
use phases::{RequestPhases, Sends};
pub use slowest::{SlowProduce, SlowestRequests};

/// The stages of a Produce request in order. Each is named after the event that ends it.
pub const PRODUCE_STAGES: [&str; 5] =
    ["queued", "admitted", "wal_write_started", "flushed", "responded"];

/// Nanoseconds in each of [`PRODUCE_STAGES`].
pub type StageTimes = [u64; PRODUCE_STAGES.len()];

/// The topic with the most bytes of records in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MainTopic {
    /// Its ID.
    pub id: TopicId,
    /// The size of its records.
    pub bytes: u64,
}

/// A Produce request whose batches are durable and whose response has not been sent yet.
#[derive(Debug, Clone)]
pub struct ProduceTrace {
    /// When the last byte of the request was received.
    pub received: Nanos,
    /// When its batches reached each stage, on the shard that made them durable last.
    pub times: AppendTimes,
    /// The correlation id of the request.
    pub correlation_id: i32,
    /// The client id in the request header.
    pub client_id: Option<Str>,
    /// Size of the request. Bytes.
    pub bytes: usize,
    /// Number of partitions with batches in the request.
    pub partitions: usize,
    /// Its main topic, if the console records it.
    pub topic: Option<MainTopic>,
    /// Whether it has asked for the acknowledgement of other brokers.
    pub awaits_followers: bool,
}

impl ProduceTrace {
    /// The duration of each stage. The sum is exactly the time from the last byte of the request to the response.
    fn stage_durations(&self, responded: Nanos) -> StageTimes {
        let AppendTimes { queued, admitted, write_started, flushed } = self.times;
        let mut before = self.received;
        [queued, admitted, write_started, flushed, responded].map(|reached| {
            // The shard uses the start time of its event-loop iteration, which can be earlier than the call.
            let reached = reached.max(before);
            reached.0 - std::mem::replace(&mut before, reached).0
        })
    }
}

/// A processed request whose response has not been sent yet.
#[derive(Debug, Clone)]
pub enum CompletedRequest {
    /// A Produce request whose batches are durable.
    Produce(ProduceTrace),
    /// A Fetch request that has read its records.
    Fetch(FetchTrace),
}

impl CompletedRequest {
    /// Nanoseconds in each of [`PRODUCE_STAGES`] or [`FETCH_STAGES`].
    pub fn stage_durations(&self, responded: Nanos) -> StageTimes {
        match self {
            Self::Produce(trace) => trace.stage_durations(responded),
            Self::Fetch(trace) => {
                let [queued, reading, sending] = trace.durations(responded);
                let (tail, cold) = if trace.times.is_cold { (0, reading) } else { (reading, 0) };
                [queued, tail, cold, sending, 0]
            }
        }
    }
}

/// Since when the next request of a connection has been queued: since it was received, but not while an earlier Fetch request
/// waited for new records. That wait is what the client asked for, so it must not make the next request look slow.
#[derive(Debug, Default)]
pub struct QueueClock {
    received: Cell<Nanos>,
    fetch_wait_ended: Cell<Nanos>,
}

impl QueueClock {
    /// Records that bytes were received.
    pub fn record_received(&self, now: Nanos) {
        self.received.set(now);
    }

    /// Records that a request has been processed.
    pub fn record_completed(&self, request: &CompletedRequest) {
        if let CompletedRequest::Fetch(trace) = request
            && trace.times.waited_ns.is_some()
        {
            self.fetch_wait_ended.set(trace.times.read_finished);
        }
    }

    /// The start of the queueing time of a request whose last byte was received last.
    pub fn queued_since(&self) -> Nanos {
        self.received.get().max(self.fetch_wait_ended.get())
    }
}

/// Histograms of the latency of Produce requests. Nanoseconds.
#[derive(Debug, Clone, Default)]
pub struct ProduceHistograms {
    /// One histogram per stage, in the order of [`PRODUCE_STAGES`].
    pub stages: [Histogram; PRODUCE_STAGES.len()],
    /// From the last byte of the request to the response.
    pub total: Histogram,
}

impl ProduceHistograms {
    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (stage, more) in self.stages.iter_mut().zip(&other.stages) {
            stage.merge(more);
        }
        self.total.merge(&other.total);
    }
}

/// The measurements of one shard's connections.
#[derive(Debug, Default)]
pub struct StageMetrics {
    /// Latency of Produce requests since the start.
    pub produce: ProduceHistograms,
    /// The slowest Produce requests of the last minute.
    pub slowest: SlowestRequests,
    /// Latency of Fetch requests since the start.
    pub fetch: FetchHistograms,
    /// The times of all requests, for Kafka's metrics.
    pub phases: RequestPhases,
}

/// The leader flushes while it waits for its followers, which is remote time in Kafka.
const fn local_and_remote(ns: u64, awaits_followers: bool) -> [u64; 2] {
    if awaits_followers { [0, ns] } else { [ns, 0] }
}

impl StageMetrics {
    /// Records a request whose response was just passed to the socket.
    pub fn record_response(&mut self, request: &CompletedRequest, now: Nanos) {
        match request {
            CompletedRequest::Produce(trace) => self.record_produce(trace, now),
            CompletedRequest::Fetch(trace) => self.fetch.record(trace, now),
        }
    }

    /// Records a request whose response the socket has taken.
    pub fn record_sent(&mut self, request: &CompletedRequest, sends: &Sends) {
        let (responded, now) = (sends.current.start, sends.current.end);
        match request {
            CompletedRequest::Produce(trace) => self.phases.produce.record(now, || {
                let [queued, admitted, started, flushed, rest] = trace.stage_durations(responded);
                let blocked = sends.blocked_ns(trace.times.flushed).min(rest);
                let [local, remote] = local_and_remote(flushed, trace.awaits_followers);
                [
                    queued,
                    admitted + started + local,
                    remote + rest - blocked,
                    blocked,
                    sends.sending_ns(),
                ]
            }),
            CompletedRequest::Fetch(trace) => self.phases.fetch[usize::from(trace.is_follower)]
                .record(now, || {
                    let [queued, reading, rest] = trace.durations(responded);
                    [queued, reading, trace.times.waited_ns.unwrap_or(0), rest, sends.sending_ns()]
                }),
        }
    }

    /// Records a Produce request that has no stages, because it has failed or gets no response.
    pub fn record_unstaged_produce(&mut self, received: Nanos, now: Nanos, awaits_followers: bool) {
        self.phases.produce.record(now, || {
            let [local, remote] =
                local_and_remote(now.0.saturating_sub(received.0), awaits_followers);
            [0, local, remote, 0, 0]
        });
    }

    fn record_produce(&mut self, trace: &ProduceTrace, now: Nanos) {
        let stages = trace.stage_durations(now);
        let total = stages.iter().sum();
        for (histogram, nanos) in self.produce.stages.iter_mut().zip(stages) {
            histogram.record(nanos);
        }
        self.produce.total.record(total);
        self.slowest.record(now, total, || SlowProduce::new(trace, now, stages));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(received: u64, times: [u64; 4]) -> ProduceTrace {
        let [queued, admitted, write_started, flushed] = times.map(Nanos);
        ProduceTrace {
            received: Nanos(received),
            times: AppendTimes { queued, admitted, write_started, flushed },
            correlation_id: 4,
            awaits_followers: false,
            client_id: Some("me".into()),
            bytes: 100,
            partitions: 2,
            topic: None,
        }
    }

    #[test]
    fn stages_add_up_to_the_total() {
        for (times, responded, stages) in [
            ([110, 130, 135, 200], 207, [10, 20, 5, 65, 7]),
            // The iteration that processed the call had started before the last byte arrived.
            ([90, 130, 130, 200], 200, [0, 30, 0, 70, 0]),
            ([100, 100, 100, 100], 90, [0, 0, 0, 0, 0]),
        ] {
            let trace = trace(100, times);
            assert_eq!(trace.stage_durations(Nanos(responded)), stages);
            let total: u64 = stages.iter().sum();
            assert_eq!(total, responded.saturating_sub(100));
        }
    }

    #[test]
    fn waiting_for_an_idle_fetch_is_not_queueing() {
        let clock = QueueClock::default();
        let fetch = |waited_ns, read_finished| {
            let (started, read_finished) = (Nanos(100), Nanos(read_finished));
            let times = FetchTimes { started, waited_ns, read_finished, is_cold: false };
            CompletedRequest::Fetch(FetchTrace {
                received: Nanos(90),
                times,
                topic: None,
                is_follower: false,
            })
        };
        clock.record_received(Nanos(200));
        clock.record_completed(&fetch(None, 700));
        assert_eq!(clock.queued_since(), Nanos(200), "a slow read delays the next request");
        clock.record_completed(&fetch(Some(300), 800));
        assert_eq!(clock.queued_since(), Nanos(800));
        clock.record_received(Nanos(900));
        assert_eq!(clock.queued_since(), Nanos(900));
    }

    #[test]
    fn requests_are_counted_in_every_stage() {
        let mut stages = StageMetrics::default();
        stages.record_produce(&trace(100, [110, 130, 135, 200]), Nanos(207));
        stages.record_produce(&trace(100, [110, 130, 135, 300]), Nanos(307));
        let sums = stages.produce.stages.each_ref().map(Histogram::sum_ns);
        assert_eq!(sums, [20, 40, 10, 230, 14]);
        assert_eq!(stages.produce.total.sum_ns(), 314);
        assert_eq!(stages.produce.total.count(), 2);
        let mut slowest = stages.slowest.since(Nanos(0));
        slowest.sort_by_key(|slow| slow.responded);
        assert_eq!(slowest.len(), 2);
        assert_eq!((slowest[1].total_ns(), &*slowest[1].client_id), (207, "me"));
    }
}
