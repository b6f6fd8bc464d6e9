//! Writes the records of `verify`. Retries each batch until the broker accepts or rejects it.

use std::collections::{BTreeMap, VecDeque};

use millrace_client::error_code;
use millrace_client::request_error::RequestError;
use millrace_formats::codec::Records;
use millrace_protocol::messages::produce::{
    ProduceRequest, ProduceRequestPartition, ProduceRequestTopic,
};

use super::cluster::ClusterClient;
use super::expected_state::ExpectedState;
use super::record::{RecordId, VALUE_HEADER_BYTES};
use super::verify_error::VerifyError;
use super::write_plan::WritePlan;
use crate::batch;
use crate::batch::header::BatchHeader;
use crate::batch::payload::Prng;
use crate::clock::Clock;

/// The last version without flexible encoding. Supports zstd.
const PRODUCE_VERSION: i16 = 8;
const PRODUCE_TIMEOUT_MS: i32 = 10_000;
/// Stays below the request size limits of brokers.
const REQUEST_BYTES_MAX: usize = 8 << 20;

#[derive(Clone, Debug, Default)]
pub struct WriteStats {
    /// Records without a response that could not be retried. They may have been written or not.
    pub unknown: u64,
    /// How often the broker had forgotten the sequence numbers of a producer.
    pub producer_id_resets: u64,
    pub errors: BTreeMap<String, u64>,
    /// Why writing ended early, if the broker rejected batches for too long.
    pub stop_reason: Option<String>,
}

struct PendingBatch {
    first_number: u64,
    count: u64,
    sequence: i32,
    body: Vec<u8>,
    /// The broker may have written the batch although it did not acknowledge it.
    maybe_written: bool,
    is_done: bool,
}

struct PartitionQueue {
    partition: i32,
    producer_id: (i64, i16),
    sequence: i32,
    pending: VecDeque<PendingBatch>,
    needs_producer_id: bool,
}

pub struct Producer<'p> {
    plan: &'p WritePlan,
    writer_id: u64,
    queues: Vec<PartitionQueue>,
    clock: Clock,
    prng: Prng,
    records_created: u64,
    next_queue: usize,
    stats: WriteStats,
}

/// Partition, index of the pending batch, error code, base offset.
type PartitionResponse = (i32, usize, i16, i64);

impl<'p> Producer<'p> {
    /// Continues after the last record in `expected`.
    pub fn new(
        plan: &'p WritePlan,
        expected: &ExpectedState,
        cluster: &mut ClusterClient,
    ) -> Result<Self, VerifyError> {
        let producer_id = if plan.idempotent { init_producer_id(cluster)? } else { (-1, -1) };
        let queues = expected
            .partitions
            .keys()
            .map(|partition| PartitionQueue {
                partition: *partition,
                producer_id,
                sequence: 0,
                pending: VecDeque::new(),
                needs_producer_id: false,
            })
            .collect();
        Ok(Self {
            plan,
            writer_id: expected.id,
            queues,
            clock: Clock::start(),
            prng: Prng::new(plan.seed),
            records_created: 0,
            next_queue: 0,
            stats: WriteStats::default(),
        })
    }

    pub fn records_created(&self) -> u64 {
        self.records_created
    }

    /// Gives up all pending batches. They may have been written or not.
    pub fn abandon_pending(&mut self, error: &RequestError) {
        self.stats.stop_reason = Some(error.to_string());
        let pending = self.queues.iter_mut().flat_map(|queue| queue.pending.drain(..));
        self.stats.unknown += pending.map(|batch| batch.count).sum::<u64>();
    }

    pub fn into_stats(self) -> WriteStats {
        self.stats
    }

    /// Creates batches until `records_max` records have been created, sends all pending batches once, and handles the
    /// responses. Returns `true` if nothing was pending.
    pub fn send_pending(
        &mut self,
        cluster: &mut ClusterClient,
        expected: &mut ExpectedState,
        records_max: u64,
    ) -> Result<bool, VerifyError> {
        self.create_batches(expected, records_max)?;
        if self.queues.iter().all(|queue| queue.pending.is_empty()) {
            return Ok(true);
        }
        let mut leaders: BTreeMap<String, Vec<i32>> = cluster.partitions_by_leader().clone();
        leaders
            .values_mut()
            .for_each(|partitions| partitions.retain(|partition| self.has_pending(*partition)));
        leaders.retain(|_, partitions| !partitions.is_empty());
        let mut responses = Vec::new();
        let mut connection_error = None;
        for (address, partitions) in &leaders {
            if let Err(error) = self.send_to_leader(cluster, address, partitions, &mut responses) {
                self.mark_unacknowledged(partitions, &responses);
                connection_error = Some(error);
            }
        }
        let rejected = self.handle_responses(expected, &responses);
        if connection_error.is_none() && !responses.is_empty() && rejected.is_none() {
            cluster.record_success();
        }
        let no_leader = leaders.is_empty().then_some(error_code::LEADER_NOT_AVAILABLE);
        if let Some(error) = connection_error {
            cluster.recover(error)?;
        } else if let Some(code) = rejected.or(no_leader) {
            let what = format!("producing to `{}`", cluster.topic());
            cluster.recover(RequestError::ErrorResponse { what, code, detail: String::new() })?;
        }
        self.reset_producer_ids(cluster)?;
        Ok(false)
    }

    fn has_pending(&self, partition: i32) -> bool {
        self.queues.iter().any(|queue| queue.partition == partition && !queue.pending.is_empty())
    }

    fn create_batches(
        &mut self,
        expected: &mut ExpectedState,
        records_max: u64,
    ) -> Result<(), VerifyError> {
        let queues = self.queues.len();
        let mut full_queues = 0;
        while full_queues < queues && self.records_created < records_max {
            self.next_queue = (self.next_queue + 1) % queues;
            if self.queues[self.next_queue].pending.len() >= self.plan.in_flight_max {
                full_queues += 1;
                continue;
            }
            full_queues = 0;
            let partition = self.queues[self.next_queue].partition;
            let Some(partition_state) = expected.partitions.get_mut(&partition) else { continue };
            let (count, body) = self.encode_records(
                partition,
                partition_state.next,
                records_max - self.records_created,
            )?;
            let queue = &mut self.queues[self.next_queue];
            queue.pending.push_back(PendingBatch {
                first_number: partition_state.next,
                count,
                sequence: queue.sequence,
                body,
                maybe_written: false,
                is_done: false,
            });
            queue.sequence = queue.sequence.wrapping_add(count as i32) & i32::MAX;
            partition_state.next += count;
            self.records_created += count;
        }
        Ok(())
    }

    /// Returns the number of records and the compressed records of the next batch.
    fn encode_records(
        &mut self,
        partition: i32,
        first: u64,
        count_max: u64,
    ) -> Result<(u64, Vec<u8>), VerifyError> {
        let (mut value, mut records) = (Vec::new(), Vec::new());
        let mut count = 0;
        while count < count_max && (count == 0 || records.len() < self.plan.batch_bytes) {
            let size = self.plan.sizes.sample(&mut self.prng).max(VALUE_HEADER_BYTES);
            if count > 0 && records.len() + size > self.plan.batch_bytes {
                break;
            }
            let number = first + count;
            RecordId { writer_id: self.writer_id, partition, number }
                .encode_value(size, &mut value);
            let key = number.to_be_bytes();
            batch::record::encode_record(count as i32, Some(&key), &value, &mut records);
            count += 1;
        }
        let body = self.plan.compression.compress(&records).map_err(VerifyError::Compress)?;
        Ok((count, body))
    }

    /// Sends all pending batches of `partitions`, at most one per partition in each request, and collects the
    /// responses.
    fn send_to_leader(
        &self,
        cluster: &mut ClusterClient,
        address: &str,
        partitions: &[i32],
        responses: &mut Vec<PartitionResponse>,
    ) -> Result<(), RequestError> {
        let topic = cluster.topic().to_owned();
        let client = cluster.connection(address)?;
        let queues: Vec<&PartitionQueue> =
            self.queues.iter().filter(|queue| partitions.contains(&queue.partition)).collect();
        let mut sent = Vec::new();
        for index in 0..self.plan.in_flight_max {
            let mut queues = queues.iter().filter(|queue| index < queue.pending.len()).peekable();
            while queues.peek().is_some() {
                let mut bytes = 0;
                let mut data = Vec::new();
                while let Some(queue) = queues.next_if(|_| bytes < REQUEST_BYTES_MAX) {
                    let batch = self.encode_batch(queue, &queue.pending[index]);
                    bytes += batch.len();
                    data.push(ProduceRequestPartition {
                        index: queue.partition,
                        records: Some(Records::from(bytes::Bytes::from(batch))),
                    });
                }
                let request = ProduceRequest {
                    transactional_id: None,
                    acks: -1,
                    timeout_ms: PRODUCE_TIMEOUT_MS,
                    topic_data: vec![ProduceRequestTopic {
                        name: topic.as_str().into(),
                        partition_data: data,
                        ..Default::default()
                    }],
                };
                client.send(PRODUCE_VERSION, &request)?;
                sent.push(index);
            }
        }
        for index in sent {
            let response = client.receive::<ProduceRequest>(PRODUCE_VERSION)?;
            for outcome in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                responses.push((outcome.index, index, outcome.error_code, outcome.base_offset));
            }
        }
        Ok(())
    }

    fn encode_batch(&self, queue: &PartitionQueue, batch: &PendingBatch) -> Vec<u8> {
        let header = BatchHeader {
            timestamp_ms: self.clock.unix_ms(self.clock.now_ns()),
            producer_id: queue.producer_id.0,
            producer_epoch: queue.producer_id.1,
            base_sequence: if self.plan.idempotent { batch.sequence } else { -1 },
            count: batch.count as i32,
            attributes: self.plan.compression.attribute_bits(),
        };
        header.encode_batch(&batch.body)
    }

    /// Handles the batches that were in flight on a broken connection. They may have been written or not.
    fn mark_unacknowledged(&mut self, partitions: &[i32], responses: &[PartitionResponse]) {
        for queue in self.queues.iter_mut().filter(|queue| partitions.contains(&queue.partition)) {
            for (index, batch) in queue.pending.iter_mut().enumerate() {
                let has_response = |response: &PartitionResponse| {
                    (response.0, response.1) == (queue.partition, index)
                };
                batch.maybe_written |= !responses.iter().any(has_response);
                if batch.maybe_written && !self.plan.idempotent {
                    self.stats.unknown += batch.count;
                    batch.is_done = true;
                }
            }
        }
    }

    /// Returns the last retriable error code, if any.
    fn handle_responses(
        &mut self,
        expected: &mut ExpectedState,
        responses: &[PartitionResponse],
    ) -> Option<i16> {
        let mut retriable = None;
        for queue in &mut self.queues {
            let Some(partition_state) = expected.partitions.get_mut(&queue.partition) else {
                continue;
            };
            let mut is_blocked = false;
            for (_, index, code, offset) in responses.iter().filter(|a| a.0 == queue.partition) {
                let Some(batch) = queue.pending.get_mut(*index) else { continue };
                let range = (batch.first_number, batch.first_number + batch.count);
                match *code {
                    0 => {
                        partition_state.acknowledge(
                            range.0,
                            range.1,
                            (*offset >= 0).then_some(*offset),
                        );
                        batch.is_done = true;
                    }
                    error_code::DUPLICATE_SEQUENCE_NUMBER => {
                        partition_state.acknowledge(range.0, range.1, None);
                        batch.is_done = true;
                    }
                    code if error_code::is_retriable(code) => {
                        // With some errors the batch may have been appended nevertheless.
                        batch.maybe_written |= error_code::may_have_been_appended(code);
                        if batch.maybe_written && !self.plan.idempotent {
                            self.stats.unknown += batch.count;
                            batch.is_done = true;
                        }
                        *self.stats.errors.entry(error_code::name(code)).or_default() += 1;
                        retriable = Some(code);
                        is_blocked = true;
                    }
                    // Batches after a rejected one are out of sequence. They are retried after it.
                    code if error_code::is_sequence_error(code) && is_blocked => {}
                    code if error_code::is_sequence_error(code) => {
                        *self.stats.errors.entry(error_code::name(code)).or_default() += 1;
                        queue.needs_producer_id = true;
                        is_blocked = true;
                    }
                    code => {
                        *self.stats.errors.entry(error_code::name(code)).or_default() += 1;
                        if batch.maybe_written {
                            self.stats.unknown += batch.count;
                        } else {
                            partition_state.rejected.insert(range.0, range.1);
                        }
                        batch.is_done = true;
                        queue.needs_producer_id = self.plan.idempotent;
                        is_blocked = true;
                    }
                }
            }
            queue.pending.retain(|batch| !batch.is_done);
        }
        retriable
    }

    /// Gets a new producer id for partitions whose sequence numbers the broker has forgotten. Batches that may have
    /// been written with the old id are not retried, because that could duplicate them.
    fn reset_producer_ids(&mut self, cluster: &mut ClusterClient) -> Result<(), VerifyError> {
        for queue in self.queues.iter_mut().filter(|queue| queue.needs_producer_id) {
            queue.producer_id = init_producer_id(cluster)?;
            queue.needs_producer_id = false;
            queue.sequence = 0;
            self.stats.producer_id_resets += 1;
            queue.pending.retain(|batch| {
                if batch.maybe_written {
                    self.stats.unknown += batch.count;
                }
                !batch.maybe_written
            });
            for batch in &mut queue.pending {
                batch.sequence = queue.sequence;
                queue.sequence = queue.sequence.wrapping_add(batch.count as i32) & i32::MAX;
            }
        }
        Ok(())
    }
}

fn init_producer_id(cluster: &mut ClusterClient) -> Result<(i64, i16), RequestError> {
    cluster.retry(|cluster| {
        let any = cluster.partitions_by_leader().keys().next().cloned().unwrap_or_default();
        cluster.connection(&any)?.init_producer_id()
    })
}
