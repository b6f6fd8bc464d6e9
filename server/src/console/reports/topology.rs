//! The metadata in the console's terms.

use millrace_config::BrokerConfig;
use millrace_console::report::{Broker, Partition, Topic, Topology};
use millrace_metadata::MetadataImage;
use millrace_metadata::cluster::BrokerImage;
use millrace_metadata::controller::topic_name::can_tier;
use millrace_metadata::topics::{NO_LEADER, PartitionImage};

pub(in crate::console) fn topology(
    image: &MetadataImage,
    config: &BrokerConfig,
    cluster_id: &str,
) -> Topology {
    let topics = image.topics.iter().map(|topic| Topic {
        name: topic.name.to_string(),
        id: topic.id,
        // This includes `__remote_log_metadata`, which Metadata responses do not mark.
        is_internal: !can_tier(&topic.name),
        partitions: topic.partitions.iter().map(|it| partition(it)).collect(),
    });
    let listener = config.console.listener.as_deref();
    Topology {
        cluster_id: cluster_id.to_owned(),
        node_id: config.node_id,
        brokers: image.cluster.brokers.values().map(|it| broker(it, listener)).collect(),
        topics: topics.collect(),
    }
}

fn broker(image: &BrokerImage, listener: Option<&str>) -> Broker {
    let endpoint = listener.and_then(|name| image.endpoint(name)).or(image.endpoints.first());
    let address = endpoint.map(|it| match it.host.contains(':') {
        true => format!("[{}]:{}", it.host, it.port),
        false => format!("{}:{}", it.host, it.port),
    });
    Broker {
        id: image.id,
        address: address.unwrap_or_default(),
        rack: image.rack.as_ref().map(|rack| rack.as_str().to_owned()),
        is_fenced: image.fenced,
    }
}

fn partition(image: &PartitionImage) -> Partition {
    Partition {
        index: image.index,
        leader: (image.leader != NO_LEADER).then_some(image.leader),
        replicas: image.replicas.clone(),
        in_sync: image.isr.clone(),
        is_under_replicated: image.isr.len() + image.adding_replicas.len() < image.replicas.len(),
    }
}
