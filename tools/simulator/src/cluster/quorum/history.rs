//! What controllers and brokers have said of the metadata log so far. Each statement has to agree with all earlier ones.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use millrace_formats::types::{LeaderEpoch, NodeId, Offset, TopicPartition};
use millrace_metadata::MetadataImage;
use millrace_metadata::record::MetadataRecord;
use millrace_metadata::topics::{DIRECTORY_UNASSIGNED, PartitionImage, TopicImage};

use super::super::super::context::SimContext;

pub struct History {
    pub context: Rc<SimContext>,
    leaders: RefCell<BTreeMap<LeaderEpoch, NodeId>>,
    /// The highest high watermark that was served in each epoch.
    high_watermarks: RefCell<BTreeMap<LeaderEpoch, Offset>>,
    /// The metadata by the offset of their last record, with the first controller that had them.
    images: RefCell<BTreeMap<Offset, (NodeId, Arc<MetadataImage>)>>,
}

impl History {
    pub fn new(context: Rc<SimContext>) -> Self {
        let (leaders, high_watermarks, images) = Default::default();
        Self { context, leaders, high_watermarks, images }
    }

    /// A controller names the leader of an epoch. A broker of Kafka exits if it hears of two.
    pub fn check_leader(&self, epoch: LeaderEpoch, id: NodeId) {
        let first = *self.leaders.borrow_mut().entry(epoch).or_insert(id);
        if first != id {
            self.context.fail(format!("controllers {first} and {id} both lead epoch {epoch}"));
        }
    }

    /// A controller serves a high watermark. A broker of Kafka exits if it falls, but never returns to the leader of an earlier epoch.
    pub fn check_high_watermark(&self, id: NodeId, epoch: LeaderEpoch, offset: Offset) {
        let mut served = self.high_watermarks.borrow_mut();
        if let Some((_, earlier)) = served.range(..=epoch).find(|(_, it)| **it > offset) {
            self.context.fail(format!(
                "the high watermark falls from {earlier} to {offset} on controller {id} in epoch {epoch}"
            ));
        }
        served.insert(epoch, offset);
    }

    /// A controller has these metadata.
    pub fn check_controller(&self, id: NodeId, image: &Arc<MetadataImage>) {
        // Until the first records are committed, it has those that it would begin with.
        if image.provenance.offset >= 0 {
            self.compare(id, image, MetadataImage::is_same_state);
            self.images
                .borrow_mut()
                .entry(image.provenance.offset)
                .or_insert_with(|| (id, Arc::clone(image)));
        }
    }

    /// A broker has these metadata. It knows the log directories of its replicas before the controllers do.
    pub fn check_broker(&self, id: NodeId, image: &MetadataImage) {
        let records = |image: &MetadataImage| {
            let mut records = image.to_records();
            for record in &mut records {
                if let MetadataRecord::Partition(partition) = record {
                    let own = partition
                        .directories
                        .iter_mut()
                        .zip(&partition.replicas)
                        .filter(|(_, it)| **it == id);
                    own.for_each(|(directory, _)| *directory = DIRECTORY_UNASSIGNED);
                }
            }
            records
        };
        self.compare(id, image, |first, image| {
            first.is_same_state(image) || records(first) == records(image)
        });
    }

    fn compare(
        &self,
        id: NodeId,
        image: &MetadataImage,
        is_same: impl Fn(&MetadataImage, &MetadataImage) -> bool,
    ) {
        let (images, offset) = (self.images.borrow(), image.provenance.offset);
        let Some((other, first)) = images.get(&offset) else { return };
        let epochs = [first.provenance.epoch, image.provenance.epoch];
        if epochs[0] != epochs[1] || !is_same(first, image) {
            self.context.trace(|| format!("node {other} has {first:?}\nnode {id} has {image:?}"));
            self.context.fail(format!(
                "the metadata at offset {offset} differ between nodes {other} and {id}, which have it in the epochs {epochs:?}"
            ));
        }
    }

    pub fn last_leader(&self) -> Option<(LeaderEpoch, NodeId)> {
        self.leaders.borrow().last_key_value().map(|(epoch, id)| (*epoch, *id))
    }

    /// The latest committed metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.images.borrow().last_key_value().map(|(_, (_, it))| Arc::clone(it)).unwrap_or_default()
    }

    pub fn partition(&self, id: TopicPartition) -> Option<PartitionImage> {
        self.image().topics.partition(id).map(|it| PartitionImage::clone(it))
    }

    pub fn partitions(&self) -> Vec<(TopicPartition, Arc<PartitionImage>)> {
        let of_topic = |topic: &Arc<TopicImage>| {
            let id = |partition| TopicPartition { topic_id: topic.id, partition };
            topic.partitions.iter().map(|it| (id(it.index), Arc::clone(it))).collect::<Vec<_>>()
        };
        self.image().topics.iter().flat_map(of_topic).collect()
    }

    /// The last leader epoch of a partition that began with an unclean election.
    pub fn unclean_epoch(&self, id: TopicPartition) -> Option<LeaderEpoch> {
        let images = self.images.borrow();
        let mut states = images.values().filter_map(|(_, image)| image.topics.partition(id));
        states.rfind(|it| it.leader_recovering).map(|it| it.leader_epoch)
    }

    pub fn is_active(&self, broker: NodeId) -> bool {
        self.image().cluster.is_active(broker)
    }

    /// Whether a broker is among the in-sync replicas of any partition.
    pub fn is_in_sync(&self, broker: NodeId) -> bool {
        let has_it =
            |it: &PartitionImage| it.isr.contains(&broker) || it.last_known_elr.contains(&broker);
        self.partitions().iter().any(|(_, partition)| has_it(partition))
    }
}
