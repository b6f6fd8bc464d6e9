//! A producer for one topic that sends records and waits for their acknowledgements.

mod delivery;
mod settings;

use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

use bytes::Bytes;

use self::delivery::Delivery;
pub use self::delivery::partition_result;
pub use self::settings::ProducerSettings;
use crate::clock::now;
use crate::cluster::Cluster;
use crate::metadata::TopicSelection;
use crate::partition::{NamedPartition, partition_for_key};
use crate::request_error::RequestError;

/// Records without a key go to one partition until it has received this many bytes, as with Kafka's defaults.
const STICKY_BYTES: usize = 16 * 1024;
/// The most that the lengths and deltas add to a record or a header. Bytes.
const RECORD_OVERHEAD_BYTES: usize = 21;
const HEADER_OVERHEAD_BYTES: usize = 10;

/// A record to send. `None` is null.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerRecord {
    /// Selects the partition.
    pub key: Option<Bytes>,
    /// The content.
    pub value: Option<Bytes>,
    /// Keys and values.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl ProducerRecord {
    /// An upper bound of the encoded size.
    fn size_bytes(&self) -> usize {
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter();
        let headers = headers.map(|(key, value)| HEADER_OVERHEAD_BYTES + key.len() + length(value));
        RECORD_OVERHEAD_BYTES + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

/// Is called for each record that is not acknowledged, with the reason.
pub type OnFailure<'a> = &'a mut dyn FnMut(&ProducerRecord, &RequestError);

/// Sends records to a topic.
pub struct Producer {
    cluster: Cluster,
    delivery: Delivery,
    refresh_at: Instant,
    /// Selects the partition for records without a key.
    sticky_turn: usize,
    sticky_bytes: usize,
}

impl Producer {
    /// Does not connect yet.
    pub fn new(cluster: Cluster, topic: &str, settings: ProducerSettings) -> Self {
        Self {
            cluster,
            delivery: Delivery::new(topic, settings),
            refresh_at: now(),
            sticky_turn: usize::from(RandomState::new().hash_one(topic) as u16),
            sticky_bytes: 0,
        }
    }

    /// Returns when each record is acknowledged or has failed. Records of a partition keep their order.
    pub fn send(&mut self, records: Vec<ProducerRecord>, on_failure: OnFailure<'_>) {
        if records.is_empty() {
            return;
        }
        if let Err(error) = self.wait_for_topic() {
            records.iter().for_each(|record| on_failure(record, &error));
            return;
        }
        let metadata = self.cluster.last_metadata();
        let all = metadata.partitions(&self.delivery.topic);
        let led: Vec<&NamedPartition> =
            all.iter().filter(|each| metadata.leader(each).is_ok()).collect();
        let available = if led.is_empty() { all.iter().collect() } else { led };
        for record in records {
            let index = match &record.key {
                Some(key) => partition_for_key(key, all.len()),
                None => {
                    if self.sticky_bytes >= STICKY_BYTES {
                        (self.sticky_turn, self.sticky_bytes) = (self.sticky_turn + 1, 0);
                    }
                    self.sticky_bytes += record.size_bytes();
                    available[self.sticky_turn % available.len()].index
                }
            };
            self.delivery.enqueue(index, record);
        }
        self.delivery.flush(&mut self.cluster, on_failure);
    }

    /// Makes sure that the metadata is recent and has at least one partition of the topic.
    fn wait_for_topic(&mut self) -> Result<(), RequestError> {
        let topic = &self.delivery.topic;
        if now() < self.refresh_at && self.cluster.last_metadata().topic(topic).is_ok() {
            return Ok(());
        }
        self.cluster.retry_for(self.delivery.settings.block_max, |cluster| {
            cluster
                .refresh_metadata(TopicSelection::CreatedIfMissing(std::slice::from_ref(topic)))?;
            cluster.last_metadata().topic(topic).map(drop)
        })?;
        self.refresh_at = now() + self.cluster.settings.metadata_age_max;
        Ok(())
    }
}
