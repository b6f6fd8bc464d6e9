//! The model of idempotent producers. For each partition it holds the next sequence number and the
//! batches without an acknowledgement, which are sent again until they are acknowledged.

use std::collections::{BTreeMap, VecDeque};

use millrace_formats::types::{ProducerEpoch, ProducerId};

use super::batch::BatchId;
use super::model::{PartitionKey, TopicIndex};

/// Maximum number of requests in flight per partition, as in Kafka's clients.
pub const IN_FLIGHT_MAX: usize = 5;

/// Index of a producer in the model.
pub type ProducerIndex = usize;

/// State of a producer for one partition.
#[derive(Debug, Default, Clone)]
pub struct ProducerPartition {
    /// Sequence number of the next new record.
    pub next_sequence: i32,
    /// Batches without an acknowledgement, in order.
    pub unacked: VecDeque<BatchId>,
    pub first_acked: Option<BatchId>,
    pub last_acked: Option<BatchId>,
    /// The last batch that was rejected because the partition was moving.
    pub last_misdirected: Option<BatchId>,
    pub in_flight: usize,
    /// A request failed. All of `unacked` is sent again before any new batch.
    pub is_resending: bool,
}

#[derive(Debug, Clone)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    partitions: BTreeMap<PartitionKey, ProducerPartition>,
}

#[derive(Debug, Default, Clone)]
pub struct IdempotentProducers {
    pub producers: Vec<Producer>,
}

impl IdempotentProducers {
    pub fn add(&mut self, id: ProducerId) -> ProducerIndex {
        self.producers.push(Producer { id, epoch: 0, partitions: BTreeMap::new() });
        self.producers.len() - 1
    }

    pub fn partition_mut(
        &mut self,
        producer: ProducerIndex,
        key: PartitionKey,
    ) -> &mut ProducerPartition {
        self.producers[producer].partitions.entry(key).or_default()
    }

    /// Returns the partitions in which batches must be sent again.
    pub fn partitions_to_resend(&self, producer: ProducerIndex) -> Vec<PartitionKey> {
        let streams = self.producers[producer].partitions.iter();
        streams.filter(|(_, stream)| stream.is_resending).map(|(key, _)| *key).collect()
    }

    /// Returns the partitions without pending batches, each with its last acknowledged batch.
    pub fn fully_acked_partitions(&self, producer: ProducerIndex) -> Vec<(PartitionKey, BatchId)> {
        let streams = self.producers[producer].partitions.iter();
        streams
            .filter(|(_, stream)| stream.unacked.is_empty())
            .filter_map(|(key, stream)| Some((*key, stream.last_acked?)))
            .collect()
    }

    pub fn record_ack(&mut self, producer: ProducerIndex, key: PartitionKey, id: BatchId) {
        let stream = self.partition_mut(producer, key);
        stream.unacked.retain(|unacked| *unacked != id);
        stream.first_acked = Some(stream.first_acked.unwrap_or(id).min(id));
        stream.last_acked = stream.last_acked.max(Some(id));
    }

    pub fn remove_topic(&mut self, topic: TopicIndex) {
        for producer in &mut self.producers {
            producer.partitions.retain(|key, _| key.topic != topic);
        }
    }

    /// Forgets all requests that were in flight.
    pub fn on_crash(&mut self) {
        for producer in &mut self.producers {
            for stream in producer.partitions.values_mut() {
                stream.in_flight = 0;
                stream.is_resending = !stream.unacked.is_empty();
            }
        }
    }
}
