//! The hash by which a group notices that its topics have changed.
//!
//! It is stored with the group epoch, and equals Kafka's, so that a group does not rebalance when its coordinator moves between
//! the two. Kafka feeds XXH3 with little-endian numbers, and with strings as UTF-16 followed by their length.

use millrace_metadata::MetadataImage;
use millrace_metadata::topics::TopicImage;
use twox_hash::XxHash3_64;

/// The first byte of a topic's data.
const FORMAT_VERSION: u8 = 0;

/// The hash of those of `topics` that exist, or 0 if none does. The names are in ascending order.
pub(in crate::group) fn metadata_hash<'a>(
    topics: impl Iterator<Item = &'a String>,
    image: &MetadataImage,
) -> i64 {
    let existing = topics.filter_map(|name| image.topics.by_name(name));
    let data: Vec<u8> = existing.flat_map(|topic| topic_hash(topic, image).to_le_bytes()).collect();
    if data.is_empty() { 0 } else { XxHash3_64::oneshot(&data).cast_signed() }
}

/// Covers the id, the name, and the racks of each partition's replicas.
fn topic_hash(topic: &TopicImage, image: &MetadataImage) -> u64 {
    let mut data = vec![FORMAT_VERSION];
    for half in topic.id.to_bytes().chunks(8) {
        data.extend(half.iter().rev());
    }
    put_text(&mut data, &topic.name.encode_utf16().collect::<Vec<_>>());
    put_count(&mut data, topic.partitions.len());
    for partition in &topic.partitions {
        data.extend(partition.index.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.cluster.broker(*id));
        let racks = brokers.filter_map(|broker| broker.rack.as_ref());
        let mut racks: Vec<Vec<u16>> = racks.map(|rack| rack.encode_utf16().collect()).collect();
        racks.sort_unstable();
        for rack in racks {
            put_count(&mut data, rack.len());
            put_text(&mut data, &rack);
        }
    }
    XxHash3_64::oneshot(&data)
}

fn put_text(data: &mut Vec<u8>, units: &[u16]) {
    data.extend(units.iter().flat_map(|unit| unit.to_le_bytes()));
    put_count(data, units.len());
}

fn put_count(data: &mut Vec<u8>, count: usize) {
    data.extend(i32::try_from(count).unwrap_or(i32::MAX).to_le_bytes());
}
