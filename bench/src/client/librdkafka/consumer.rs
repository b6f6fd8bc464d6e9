//! A librdkafka consumer on a thread of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::client_config;
use super::event::{ConsumedRecord, Event, EventSink};
use crate::batch::stamp::Stamp;
use crate::client::read_position::ReadPosition;
use crate::client::run_error::RunError;
use crate::client::setup::{REQUEST_TIMEOUT, Target};
use crate::clock::sleep;
use crate::workload::Workload;

/// Bounds the delay until the end of the run is noticed.
const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(100);
const ARRIVALS_PER_EVENT: usize = 1000;

struct ConsumerCallbacks(EventSink);

impl ClientContext for ConsumerCallbacks {
    fn stats_raw(&self, json: &[u8]) {
        self.0.on_statistics(json);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.0.on_error(&error, reason);
    }
}

impl ConsumerContext for ConsumerCallbacks {
    fn post_rebalance(&self, consumer: &BaseConsumer<Self>, _: &Rebalance<'_>) {
        // In the consumer protocol, the argument has only the partitions that were added or removed.
        let partitions = consumer.assignment().map_or(0, |list| list.count());
        self.0.send(Event::Assigned { consumer: self.0.instance, partitions });
    }
}

pub struct ConsumerTask {
    /// Start positions of its partitions. A group member has those of all partitions.
    pub positions: BTreeMap<i32, ReadPosition>,
    /// librdkafka needs a group id even if the consumer does not join a group.
    pub group: String,
    pub run_id: u32,
    pub stop: Arc<AtomicBool>,
}

pub struct ConsumerThread {
    instance: BaseConsumer<ConsumerCallbacks>,
    task: ConsumerTask,
    topic: String,
    rate: Option<f64>,
    arrivals: Vec<ConsumedRecord>,
}

fn start_offsets(
    topic: &str,
    positions: &BTreeMap<i32, ReadPosition>,
) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (partition, position) in positions {
        list.add_partition_offset(topic, *partition, Offset::Offset(position.offset))?;
    }
    Ok(list)
}

/// Commits the start offsets of a group before its members join.
pub fn commit_start_offsets(
    workload: &Workload,
    target: &Target,
    group: &str,
    positions: &BTreeMap<i32, ReadPosition>,
) -> Result<(), RunError> {
    let instance: BaseConsumer = client_config::consumer(workload, target, group).create()?;
    instance.commit(&start_offsets(&workload.topic, positions)?, CommitMode::Sync)?;
    Ok(())
}

impl ConsumerThread {
    pub fn start(
        workload: &Workload,
        target: &Target,
        event_sink: EventSink,
        task: ConsumerTask,
    ) -> Result<JoinHandle<()>, RunError> {
        let name = format!("consumer-{}", event_sink.instance);
        let config = client_config::consumer(workload, target, &task.group);
        let instance: BaseConsumer<ConsumerCallbacks> =
            config.create_with_context(ConsumerCallbacks(event_sink))?;
        if workload.groups > 0 {
            instance.subscribe(&[&workload.topic])?;
        } else {
            instance.assign(&start_offsets(&workload.topic, &task.positions)?)?;
        }
        let (topic, rate) = (workload.topic.clone(), workload.consume_rate);
        let consumer = Self { instance, task, topic, rate, arrivals: Vec::new() };
        let what = "cannot start a consumer thread";
        Builder::new()
            .name(name)
            .spawn(move || consumer.run())
            .map_err(|source| RunError::Io { what, source })
    }

    fn run(mut self) {
        let mut next_poll_ns = 0;
        while !self.task.stop.load(Ordering::Relaxed) {
            let now_ns = self.event_sink().clock.now_ns();
            if next_poll_ns > now_ns {
                self.send_arrivals();
                sleep(Duration::from_nanos(next_poll_ns - now_ns).min(POLL_TIMEOUT_MAX));
                continue;
            }
            let wait = if self.arrivals.is_empty() { POLL_TIMEOUT_MAX } else { Duration::ZERO };
            let bytes = self.poll_record(wait);
            if let Some(rate) = self.rate {
                next_poll_ns = next_poll_ns.max(now_ns) + (bytes as f64 / rate * 1e9) as u64;
            }
        }
        self.send_arrivals();
    }

    fn event_sink(&self) -> &EventSink {
        &self.instance.context().0
    }

    /// Receives one record if one arrives within `wait`. Returns the size of its value.
    fn poll_record(&mut self, wait: Duration) -> u64 {
        let message = match self.instance.poll(wait) {
            None => {
                self.send_arrivals();
                return 0;
            }
            Some(Err(error)) => {
                self.event_sink().send(Event::FetchFailed(error.rdkafka_error_code()));
                return 0;
            }
            Some(Ok(message)) => message,
        };
        let at_ns = self.instance.context().0.clock.now_ns();
        let (partition, offset) = (message.partition(), message.offset());
        let stamp = message.payload().and_then(Stamp::decode);
        let stamp = stamp.filter(|stamp| stamp.run_id == self.task.run_id);
        let position = self.task.positions.get(&partition);
        let rewinds = position.filter(|position| position.rewind_at != i64::MAX);
        let bytes = message.payload_len() as u64;
        self.arrivals.push(ConsumedRecord {
            at_ns,
            partition,
            offset,
            bytes,
            scheduled_ns: stamp.map(|stamp| stamp.scheduled_ns),
            predates_run: rewinds.is_some(),
        });
        if let Some(position) = rewinds.filter(|position| offset + 1 >= position.rewind_at) {
            let to = Offset::Offset(position.rewind_to);
            if let Err(error) = self.instance.seek(&self.topic, partition, to, REQUEST_TIMEOUT) {
                self.event_sink().send(Event::FetchFailed(error.rdkafka_error_code()));
            }
        }
        if self.arrivals.len() >= ARRIVALS_PER_EVENT {
            self.send_arrivals();
        }
        bytes
    }

    fn send_arrivals(&mut self) {
        if !self.arrivals.is_empty() {
            let arrivals = std::mem::take(&mut self.arrivals);
            self.event_sink().send(Event::Consumed(arrivals));
        }
    }
}
