//! Tests of metadata images, deltas and the metadata log.

mod delta;
mod image_builder;
mod log;
mod observer;

use std::sync::Arc;

use millrace_formats::codec::Sampler;
use millrace_formats::types::Uuid;

use super::configs::ResourceKind;
use super::features::METADATA_VERSION;
use super::image::{MetadataImage, Provenance};
use super::image_builder::ImageBuilder;
use super::record::{self, MetadataRecord};

/// The log directory of all random partitions.
const LOG_DIR: Uuid = Uuid(300);

/// Batches of random records, each of which fits the state that the previous ones leave. Few
/// topics, names and partitions are used, so that they are often changed, deleted and created
/// again.
fn random_batches(seed: u64, count: usize) -> Vec<Vec<MetadataRecord>> {
    let mut sampler = Sampler::new(seed);
    let mut state = ImageBuilder::new(&MetadataImage::default());
    let level = record::FeatureLevel { name: METADATA_VERSION.into(), feature_level: 30 };
    state.apply(level.clone().into()).unwrap();
    let mut batches = vec![vec![level.into()]];
    for _ in 0..count {
        let mut batch = Vec::new();
        for mut record in MetadataRecord::samples(&mut sampler) {
            make_likely_to_fit(&mut record, &mut sampler);
            let mut next = state.clone();
            if !is_transaction(&record) && next.apply(record.clone()).is_ok() {
                state = next;
                batch.push(record);
            }
        }
        batches.push(batch);
    }
    batches
}

fn is_transaction(record: &MetadataRecord) -> bool {
    matches!(
        record,
        MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_)
    )
}

fn make_likely_to_fit(record: &mut MetadataRecord, sampler: &mut Sampler) {
    let id = Uuid(200 + u128::from(sampler.next() % 3));
    let name = ["a", "b", "c", "d"][(sampler.next() % 4) as usize];
    let index = (sampler.next() % 20) as i32;
    match record {
        MetadataRecord::Topic(topic) => (topic.topic_id, topic.name) = (id, name.into()),
        MetadataRecord::RemoveTopic(topic) => topic.topic_id = id,
        MetadataRecord::Partition(partition) => {
            (partition.topic_id, partition.partition_id) = (id, index);
            partition.directories = vec![LOG_DIR; partition.replicas.len()];
            partition.leader_recovery_state &= 1;
            // An image does not distinguish an empty list from none.
            partition.eligible_leader_replicas.take_if(|list| list.is_empty());
            partition.last_known_elr.take_if(|list| list.is_empty());
        }
        MetadataRecord::PartitionChange(change) => {
            (change.topic_id, change.partition_id) = (id, index);
            (change.replicas, change.directories) = (None, None);
        }
        MetadataRecord::Config(config) if sampler.bool() => {
            (config.resource_type, config.resource_name) = (ResourceKind::TOPIC.0, name.into());
        }
        MetadataRecord::ProducerIds(ids) => ids.next_producer_id &= i64::MAX,
        MetadataRecord::FeatureLevel(level) => level.feature_level |= 1,
        _ => {}
    }
}

/// Folds random records into an image.
fn random_image(seed: u64, batches: usize) -> Arc<MetadataImage> {
    let mut state = ImageBuilder::new(&MetadataImage::default());
    let records = random_batches(seed, batches).concat();
    let offset = records.len() as i64 - 1;
    records.into_iter().for_each(|record| state.apply(record).unwrap());
    state.finish(Provenance { offset, epoch: 3, timestamp_ms: 1_000 }).image
}
