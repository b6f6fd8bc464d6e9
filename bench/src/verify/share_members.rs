//! The members of the share group that `verify` checks, each in its own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_client::clock::now;
use millrace_client::cluster::{Cluster, ClusterSettings};
use millrace_client::consumer::ConsumerError;
use millrace_client::partition::NamedPartition;
use millrace_client::share::{
    AcknowledgeType, AcquiredRecords, ShareConsumer, ShareConsumerSettings,
};

use super::expected_state::ExpectedState;
use super::ranges::RangeSet;
use super::record::RecordId;
use super::share_history::{DeliveryEvent, ShareHistory, ShareReport};
use crate::client::share_groups::ShareGroups;
use crate::clock::sleep;
use crate::sys;
use crate::workload::ShareSpec;

/// More than the default number of partitions, so that members share some.
const MEMBERS: usize = 8;
/// One of this many records is released in its first delivery, which leaves holes in the state that the broker stores.
const RELEASE_EVERY: u64 = 97;
const FETCH_WAIT_MS: i32 = 100;
const FETCH_BYTES_MAX: i32 = 16 << 20;
const TICK_INTERVAL: Duration = Duration::from_millis(20);

pub struct ShareMembers {
    threads: Vec<JoinHandle<Result<(), ConsumerError>>>,
    events: Receiver<DeliveryEvent>,
    is_over: Arc<AtomicBool>,
    group: ShareGroups,
}

impl ShareMembers {
    /// Starts a new group at the start offsets of `expected`.
    pub fn start(
        cluster: &ClusterSettings,
        spec: &ShareSpec,
        expected: &ExpectedState,
    ) -> Result<Self, ConsumerError> {
        let (topic, writer_id, work_ns) = (&expected.topic, expected.id, spec.work_ns);
        let name = format!("{topic}-{writer_id:016x}");
        let starts = expected
            .partitions
            .iter()
            .map(|(index, it)| (NamedPartition::new(topic, *index), it.start_offset));
        let group = ShareGroups::create(
            cluster.clone(),
            std::iter::once(name.clone()),
            &spec.group_configs,
            &starts.collect(),
        )?;
        let (sender, events) = channel();
        let mut members = Self { threads: Vec::new(), events, is_over: Arc::default(), group };
        for _ in 0..MEMBERS {
            let settings =
                ShareConsumerSettings::from(spec.limits(FETCH_WAIT_MS, 1, FETCH_BYTES_MAX));
            let mut consumer =
                ShareConsumer::new(Cluster::new(cluster.clone()), settings, &name, topic);
            let worker = ShareWorker {
                writer_id,
                work_ns,
                events: sender.clone(),
                is_over: Arc::clone(&members.is_over),
            };
            let run = move || {
                let result = worker.run(&mut consumer);
                consumer.close();
                result
            };
            members
                .threads
                .push(std::thread::Builder::new().spawn(run).map_err(ConsumerError::Thread)?);
        }
        Ok(members)
    }

    /// Waits until all records are accepted, or no further one for `timeout`. A group with violations is not deleted.
    pub fn finish(
        mut self,
        expected: &ExpectedState,
        timeout: Duration,
    ) -> Result<ShareReport, ConsumerError> {
        let (mut history, mut progress_at) = (ShareHistory::default(), now());
        while !history.is_complete(expected)
            && now() - progress_at < timeout
            && !sys::is_interrupted()
            && !self.threads.iter().any(JoinHandle::is_finished)
        {
            sleep(TICK_INTERVAL);
            for event in self.events.try_iter() {
                if history.push(event) {
                    progress_at = now();
                }
            }
        }
        self.stop()?;
        for event in self.events.try_iter() {
            history.push(event);
        }
        let report = history.check((!sys::is_interrupted()).then_some(expected));
        if !report.is_clean() {
            self.group.groups.clear();
        }
        Ok(report)
    }

    fn stop(&mut self) -> Result<(), ConsumerError> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut result = Ok(());
        for thread in self.threads.drain(..) {
            result =
                result.and(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        result
    }
}

impl Drop for ShareMembers {
    fn drop(&mut self) {
        // Members are left only after another error, which the user sees.
        self.stop().ok();
    }
}

struct ShareWorker {
    writer_id: u64,
    work_ns: u64,
    events: Sender<DeliveryEvent>,
    is_over: Arc<AtomicBool>,
}

impl ShareWorker {
    fn run(&self, consumer: &mut ShareConsumer) -> Result<(), ConsumerError> {
        while !self.is_over.load(Ordering::Relaxed) {
            let Some(mut delivery) = consumer.poll(None)? else { continue };
            let events =
                delivery.partitions.iter_mut().map(|it| self.read(it, delivery.requested_at));
            let events = events.collect::<Result<Vec<_>, _>>()?;
            self.work(events.iter().map(|event| event.delivered.len()).sum());
            // The report counts the records of a failed request as unconfirmed.
            consumer.acknowledge(&mut delivery).ok();
            for (event, records) in events.into_iter().zip(&delivery.partitions) {
                let confirmed_at = records.is_confirmed().then(now);
                self.events.send(DeliveryEvent { confirmed_at, ..event }).ok();
            }
        }
        Ok(())
    }

    fn work(&self, records: u64) {
        let end = now() + Duration::from_nanos(self.work_ns.saturating_mul(records));
        while now() < end && !self.is_over.load(Ordering::Relaxed) {
            sleep(TICK_INTERVAL.min(end - now()));
        }
    }

    fn read(
        &self,
        records: &mut AcquiredRecords,
        requested_at: Instant,
    ) -> Result<DeliveryEvent, ConsumerError> {
        let partition = records.partition().index;
        let (mut delivered, mut accepted, mut corrupted) =
            (RangeSet::default(), RangeSet::default(), 0);
        records.read(|record, delivery_count| {
            let id = record.content.value.and_then(RecordId::decode_value);
            let Some(id) =
                id.filter(|id| (id.writer_id, id.partition) == (self.writer_id, partition))
            else {
                corrupted += 1;
                return Some(AcknowledgeType::Reject);
            };
            delivered.insert(id.number, id.number + 1);
            if delivery_count == 1 && id.number.is_multiple_of(RELEASE_EVERY) {
                return Some(AcknowledgeType::Release);
            }
            accepted.insert(id.number, id.number + 1);
            Some(AcknowledgeType::Accept)
        })?;
        Ok(DeliveryEvent {
            partition,
            requested_at,
            delivered,
            accepted,
            confirmed_at: None,
            corrupted,
        })
    }
}
