//! Events that the threads of librdkafka send to the event loop.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use millrace_client::error_code;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use serde::Deserialize;

use crate::clock::Clock;

/// Passed to librdkafka with each record and returned with its delivery report.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryContext {
    /// Nanoseconds of the run's clock.
    pub scheduled_ns: u64,
    pub sent_ns: u64,
    /// Size of the value.
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct ConsumedRecord {
    pub at_ns: u64,
    pub partition: i32,
    pub offset: i64,
    /// Size of the value.
    pub bytes: u64,
    /// From the stamp of the record, if it has one.
    pub scheduled_ns: Option<u64>,
    /// Records from before the run have no latency.
    pub predates_run: bool,
}

#[derive(Debug)]
pub enum Event {
    Acked {
        producer: usize,
        context: DeliveryContext,
        at_ns: u64,
        partition: i32,
        offset: i64,
    },
    DeliveryFailed {
        producer: usize,
        code: Option<RDKafkaErrorCode>,
    },
    Consumed(Vec<ConsumedRecord>),
    FetchFailed(Option<RDKafkaErrorCode>),
    /// A group member was assigned this many partitions.
    Assigned {
        consumer: usize,
        partitions: usize,
    },
    /// Total number of requests that an instance has sent.
    RequestCount {
        instance: usize,
        at_ns: u64,
        count: u64,
    },
    AllBrokersDown(String),
}

/// Sends the events of one instance.
pub struct EventSink {
    pub clock: Clock,
    pub events: Sender<Event>,
    pub instance: usize,
    /// The requests to count: `Produce` or `Fetch`.
    pub request_type: &'static str,
}

/// The part of the librdkafka statistics that is used.
#[derive(Deserialize)]
struct Statistics {
    brokers: BTreeMap<String, BrokerStatistics>,
}

#[derive(Deserialize)]
struct BrokerStatistics {
    req: BTreeMap<String, u64>,
}

impl EventSink {
    /// Ignores events after the end of the run.
    pub fn send(&self, event: Event) {
        self.events.send(event).ok();
    }

    pub fn on_statistics(&self, json: &[u8]) {
        let Ok(statistics) = serde_json::from_slice::<Statistics>(json) else { return };
        let count =
            statistics.brokers.values().filter_map(|broker| broker.req.get(self.request_type));
        let (instance, at_ns) = (self.instance, self.clock.now_ns());
        self.send(Event::RequestCount { instance, at_ns, count: count.sum() });
    }

    /// librdkafka retries by itself, so only the loss of all brokers matters.
    pub fn on_error(&self, error: &KafkaError, reason: &str) {
        if error.rdkafka_error_code() == Some(RDKafkaErrorCode::AllBrokersDown) {
            self.send(Event::AllBrokersDown(reason.to_owned()));
        }
    }
}

/// The name in the Kafka protocol, or that of librdkafka for its own errors.
pub fn error_name(code: Option<RDKafkaErrorCode>) -> String {
    let Some(code) = code else { return "unknown".into() };
    match i16::try_from(code as i32) {
        Ok(wire) if wire > 0 => error_code::name(wire),
        _ => code.to_string(),
    }
}
