//! Sends the queued records of each partition in batches, and repeats a batch until its leader acknowledges it.
//!
//! One batch per partition is in flight. It is repeated with the same sequence number, so a new leader recognizes a duplicate.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use millrace_formats::record::batch::{BatchHeader, increment_sequence};
use millrace_formats::record::builder::{BatchBuilder, BatchOptions};
use millrace_formats::record::compression::CompressionType;
use millrace_formats::record::recompress::recompress;
use millrace_protocol::messages::produce::{
    ProduceRequest, ProduceRequestPartition, ProduceRequestTopic, ProduceResponse,
};
use millrace_protocol::{ApiKey, ErrorCode};

use super::{OnFailure, ProducerRecord, ProducerSettings};
use crate::blocking_client::BlockingClient;
use crate::clock::unix_ms;
use crate::cluster::Cluster;
use crate::error_code::{self, DUPLICATE_SEQUENCE_NUMBER};
use crate::metadata::TopicSelection;
use crate::partition::NamedPartition;
use crate::request_error::{RequestError, check_error_code};

/// The id and the epoch of a producer that is not idempotent.
const NO_PRODUCER: (i64, i16) = (-1, -1);

/// The first records of a queue, encoded.
struct SealedBatch {
    bytes: Bytes,
    count: usize,
    producer: (i64, i16),
    base_sequence: i32,
    failures: u32,
}

/// The records of a partition that are not acknowledged yet.
#[derive(Default)]
struct PartitionQueue {
    records: VecDeque<ProducerRecord>,
    sealed: Option<SealedBatch>,
    /// Set when the broker has refused a larger batch.
    batch_records_max: Option<usize>,
}

pub(super) struct Delivery {
    pub(super) topic: String,
    pub(super) settings: ProducerSettings,
    queues: BTreeMap<i32, PartitionQueue>,
    /// `None` until the next batch needs an id.
    producer: Option<(i64, i16)>,
    /// The next sequence number of `producer` by partition.
    sequences: BTreeMap<i32, i32>,
    is_metadata_stale: bool,
}

impl Delivery {
    pub(super) fn new(topic: &str, settings: ProducerSettings) -> Self {
        Self {
            topic: topic.to_owned(),
            settings,
            queues: BTreeMap::new(),
            producer: None,
            sequences: BTreeMap::new(),
            is_metadata_stale: false,
        }
    }

    pub(super) fn enqueue(&mut self, index: i32, record: ProducerRecord) {
        self.queues.entry(index).or_default().records.push_back(record);
    }

    /// Empties the queues.
    pub(super) fn flush(&mut self, cluster: &mut Cluster, on_failure: OnFailure<'_>) {
        while !self.queues.is_empty() {
            let sent = cluster.retry_for(self.settings.delivery_timeout, |cluster| {
                let result = self.send_round(cluster, on_failure);
                self.queues.retain(|_, queue| !queue.records.is_empty());
                self.is_metadata_stale |= result.is_err();
                result
            });
            if let Err(error) = sent {
                let queues = std::mem::take(&mut self.queues);
                queues
                    .values()
                    .flat_map(|queue| &queue.records)
                    .for_each(|record| on_failure(record, &error));
                self.producer = None;
            }
        }
    }

    /// Sends one batch of each partition, to all leaders at once. Fails if one of them has to be repeated.
    fn send_round(
        &mut self,
        cluster: &mut Cluster,
        on_failure: OnFailure<'_>,
    ) -> Result<(), RequestError> {
        if self.is_metadata_stale {
            cluster.refresh_metadata(TopicSelection::CreatedIfMissing(std::slice::from_ref(
                &self.topic,
            )))?;
            self.is_metadata_stale = false;
        }
        if self.settings.is_idempotent && self.producer.is_none() {
            self.producer = Some(cluster.with_any_broker(BlockingClient::init_producer_id)?);
            self.sequences.clear();
        }
        let mut outcome = Ok(());
        let mut by_leader: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for index in self.queues.keys() {
            match cluster.last_metadata().leader(&NamedPartition::new(&self.topic, *index)) {
                Ok((node, _)) => by_leader.entry(node.address.clone()).or_default().push(*index),
                Err(error) => outcome = Err(error),
            }
        }
        let mut in_flight = Vec::new();
        for (address, indexes) in by_leader {
            let request = self.request(cluster, &indexes)?;
            match send_request(cluster, &address, &request) {
                Ok(client) => in_flight.push((client, indexes)),
                Err(error) => outcome = Err(error),
            }
        }
        for (client, indexes) in in_flight {
            let response = self.receive_response(cluster, client);
            for index in indexes {
                let result = match &response {
                    Ok(Some(response)) => partition_result(response, &self.topic, index),
                    Ok(None) => Ok(()),
                    Err(error) => Err(RequestError::ErrorResponse {
                        what: format!("producing to {}-{index}", self.topic),
                        code: ErrorCode::NetworkException.code(),
                        detail: format!(": {error}"),
                    }),
                };
                outcome = self.complete(index, result, on_failure).and(outcome);
            }
        }
        outcome
    }

    fn request(
        &mut self,
        cluster: &Cluster,
        indexes: &[i32],
    ) -> Result<ProduceRequest, RequestError> {
        let mut partition_data = Vec::new();
        for (index, queue) in
            self.queues.iter_mut().filter(|(index, _)| indexes.binary_search(index).is_ok())
        {
            if queue.sealed.is_none() {
                let sequence =
                    self.producer.map_or(-1, |_| self.sequences.get(index).copied().unwrap_or(0));
                let sealed =
                    queue.seal(&self.settings, self.producer.unwrap_or(NO_PRODUCER), sequence);
                let too_large = || {
                    RequestError::from_code("encoding a batch".into(), ErrorCode::MessageTooLarge)
                };
                queue.sealed = Some(sealed.ok_or_else(too_large)?);
            }
            let records = queue.sealed.as_ref().map(|sealed| sealed.bytes.clone().into());
            partition_data.push(ProduceRequestPartition { index: *index, records });
        }
        let topic = ProduceRequestTopic {
            name: (&self.topic).into(),
            partition_data,
            ..Default::default()
        };
        Ok(ProduceRequest {
            transactional_id: None,
            acks: self.settings.acks,
            timeout_ms: i32::try_from(cluster.settings.connection.timeout.as_millis())
                .unwrap_or(i32::MAX),
            topic_data: vec![topic],
        })
    }

    /// There is no response with `acks=0`.
    fn receive_response(
        &self,
        cluster: &mut Cluster,
        mut client: BlockingClient,
    ) -> Result<Option<ProduceResponse>, RequestError> {
        let response = if self.settings.acks == 0 {
            client.skip_response();
            None
        } else {
            let version = client.version(ApiKey::Produce)?;
            Some(client.receive::<ProduceRequest>(version)?)
        };
        cluster.release(client);
        Ok(response)
    }

    /// Handles the result for the sealed batch of a partition. Fails if the batch has to be repeated later.
    fn complete(
        &mut self,
        index: i32,
        result: Result<(), RequestError>,
        on_failure: OnFailure<'_>,
    ) -> Result<(), RequestError> {
        let Some(queue) = self.queues.get_mut(&index) else { return Ok(()) };
        let Some(mut batch) = queue.sealed.take() else { return Ok(()) };
        let is_current = self.producer == Some(batch.producer);
        let Err(error) = result else {
            queue.records.drain(..batch.count);
            if is_current {
                self.sequences
                    .insert(index, increment_sequence(batch.base_sequence, batch.count as i32));
            }
            return Ok(());
        };
        let code = error.code().unwrap_or(ErrorCode::UnknownServerError);
        if error_code::is_retriable(code.code()) && batch.failures < self.settings.retries {
            batch.failures += 1;
            queue.sealed = Some(batch);
            return Err(error);
        }
        if matches!(code, ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
            && batch.count > 1
        {
            queue.batch_records_max = Some(batch.count / 2);
            return Ok(());
        }
        // The partition may or may not have used the sequence numbers of the batch, so only a new id is safe.
        self.producer = None;
        self.is_metadata_stale = true;
        // A partition forgets a producer whose records are deleted. A new id starts at 0, which it always accepts.
        if !(error_code::is_sequence_error(code.code()) && batch.base_sequence > 0) {
            queue.batch_records_max = None;
            queue.records.drain(..batch.count).for_each(|record| on_failure(&record, &error));
        }
        Ok(())
    }
}

impl PartitionQueue {
    /// Returns `None` if the first record exceeds the limits of the format.
    fn seal(
        &self,
        settings: &ProducerSettings,
        producer: (i64, i16),
        base_sequence: i32,
    ) -> Option<SealedBatch> {
        let (producer_id, producer_epoch) = producer;
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id,
            producer_epoch,
            base_sequence,
            ..Default::default()
        });
        let timestamp = unix_ms();
        for record in self.records.iter().take(self.batch_records_max.unwrap_or(usize::MAX)) {
            if !builder.is_empty()
                && builder.size_bytes() + record.size_bytes() > settings.batch_bytes_max
            {
                break;
            }
            let headers: Vec<_> =
                record.headers.iter().map(|(key, value)| (&key[..], value.as_deref())).collect();
            builder
                .push(timestamp, record.key.as_deref(), record.value.as_deref(), &headers)
                .ok()?;
        }
        let count = builder.record_count() as usize;
        let mut bytes = builder.finish();
        if settings.compression != CompressionType::None {
            let header = BatchHeader::parse(&bytes).ok()?;
            bytes = recompress(&bytes, &header, settings.compression, None, u64::MAX).ok()?;
        }
        Some(SealedBatch { bytes, count, producer, base_sequence, failures: 0 })
    }
}

fn send_request(
    cluster: &mut Cluster,
    address: &str,
    request: &ProduceRequest,
) -> Result<BlockingClient, RequestError> {
    let mut client = cluster.acquire(address)?;
    let version = client.version(ApiKey::Produce)?;
    client.send(version, request)?;
    Ok(client)
}

/// Whether a partition has the batch that was sent to it, also from an earlier attempt.
pub fn partition_result(
    response: &ProduceResponse,
    topic: &str,
    index: i32,
) -> Result<(), RequestError> {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let what = || format!("producing to {topic}-{index}");
    match partitions.find(|partition| partition.index == index) {
        None => Err(RequestError::from_code(what(), ErrorCode::UnknownServerError)),
        Some(partition) if matches!(partition.error_code, 0 | DUPLICATE_SEQUENCE_NUMBER) => Ok(()),
        Some(partition) => {
            let of_record = partition
                .record_errors
                .first()
                .and_then(|error| error.batch_index_error_message.as_ref());
            check_error_code(
                &what(),
                partition.error_code,
                of_record.or(partition.error_message.as_ref()),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::ClientProperties;

    /// Has acknowledged three records, and has four more in a sealed batch.
    fn delivery() -> Delivery {
        let settings = ProducerSettings::new(&mut ClientProperties::default()).unwrap();
        let mut delivery = Delivery::new("t", settings.clone());
        (0..4).for_each(|_| delivery.enqueue(0, ProducerRecord::default()));
        delivery.producer = Some((7, 0));
        delivery.sequences.insert(0, 3);
        let queue = delivery.queues.get_mut(&0).unwrap();
        queue.sealed = queue.seal(&settings, (7, 0), 3);
        delivery
    }

    #[test]
    fn batch_is_repeated_split_renumbered_or_failed_according_to_the_error() {
        for (code, is_repeated, queued, failed, keeps_id) in [
            (ErrorCode::None, false, 0, 0, true),
            (ErrorCode::NetworkException, true, 4, 0, true),
            (ErrorCode::NotLeaderOrFollower, true, 4, 0, true),
            (ErrorCode::MessageTooLarge, false, 4, 0, true),
            (ErrorCode::UnknownProducerId, false, 4, 0, false),
            (ErrorCode::InvalidRecord, false, 0, 4, false),
        ] {
            let (mut delivery, mut failures) = (delivery(), 0);
            let result = check_error_code("producing", code.code(), None);
            let outcome = delivery.complete(0, result, &mut |_, _| failures += 1);
            let queue = &delivery.queues[&0];
            assert_eq!(
                (outcome.is_err(), queue.sealed.is_some()),
                (is_repeated, is_repeated),
                "{code}"
            );
            assert_eq!((queue.records.len(), failures), (queued, failed), "{code}");
            assert_eq!(delivery.producer.is_some(), keeps_id, "{code}");
            assert_eq!(delivery.sequences[&0], if code.is_none() { 7 } else { 3 }, "{code}");
        }
    }
}
