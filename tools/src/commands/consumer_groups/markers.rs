//! Counts the transaction markers that a group has not passed. Consumers never get markers, so these are not lag.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_client::cluster::Cluster;
use millrace_client::partition::NamedPartition;
use millrace_formats::record::batch::BatchHeader;
use millrace_protocol::messages::fetch::{FetchRequest, FetchRequestPartition, FetchRequestTopic};

/// Only partitions with at most this many unread offsets are read. Markers hardly matter in a larger lag.
const OFFSETS_MAX: i64 = 10_000;
/// How much is read of a partition, unless its first batch is larger. Bytes.
const READ_BYTES_MAX: i32 = 256 * 1024;

/// The number of markers among the unread offsets of each partition. Omits partitions that cannot be read, for example without permission.
pub(super) fn count<'a>(
    cluster: &mut Cluster,
    unread: impl Iterator<Item = (&'a NamedPartition, Range<i64>)>,
) -> BTreeMap<&'a NamedPartition, i64> {
    let mut counts = BTreeMap::new();
    for (partition, offsets) in unread {
        if (1..=OFFSETS_MAX).contains(&offsets.end.saturating_sub(offsets.start))
            && let Some(markers) = count_in(cluster, partition, &offsets)
        {
            counts.insert(partition, markers);
        }
    }
    counts
}

fn count_in(
    cluster: &mut Cluster,
    partition: &NamedPartition,
    offsets: &Range<i64>,
) -> Option<i64> {
    let address = cluster.last_metadata().leader(partition).ok()?.0.address.clone();
    let (mut next, mut read_bytes, mut markers) = (offsets.start, 0, 0);
    // A response ends with its segment.
    while next < offsets.end && read_bytes < READ_BYTES_MAX as usize {
        let request = fetch_request(partition, next);
        let mut response = cluster.with_broker(&address, |client| client.request(&request)).ok()?;
        let bytes = response.responses.pop()?.partitions.pop()?.records?.into_bytes();
        read_bytes += bytes.len();
        let (found, end) = scan(&bytes, &(next..offsets.end));
        if end == next {
            break;
        }
        (markers, next) = (markers + found, end);
    }
    Some(markers)
}

/// Counts the markers with these offsets in the whole batches of `bytes`. Also returns the offset after those batches.
fn scan(mut bytes: &[u8], offsets: &Range<i64>) -> (i64, i64) {
    let (mut markers, mut next) = (0, offsets.start);
    while let Ok(header) = BatchHeader::parse_stored(bytes)
        && bytes.split_off(..header.size_bytes()).is_some()
    {
        markers += i64::from(header.is_control() && offsets.contains(&header.base_offset));
        next = next.max(header.next_offset());
    }
    (markers, next)
}

fn fetch_request(partition: &NamedPartition, fetch_offset: i64) -> FetchRequest {
    let partitions = vec![FetchRequestPartition {
        partition: partition.index,
        fetch_offset,
        partition_max_bytes: READ_BYTES_MAX,
        ..Default::default()
    }];
    let topic = FetchRequestTopic {
        topic: partition.topic.as_str().into(),
        partitions,
        ..Default::default()
    };
    FetchRequest { max_bytes: READ_BYTES_MAX, topics: vec![topic], ..Default::default() }
}

#[cfg(test)]
mod tests {
    use millrace_formats::record::builder::{BatchOptions, single_record};

    use super::*;

    #[test]
    fn only_whole_markers_within_the_offsets_are_counted() {
        let batch = |(base_offset, control)| {
            let options = BatchOptions { base_offset, control, ..BatchOptions::default() };
            single_record(options, 0, None, None).unwrap()
        };
        let log = [(5, true), (6, false), (7, true), (8, true)].map(batch).concat();
        assert_eq!(scan(&log, &(5..9)), (3, 9));
        assert_eq!(scan(&log, &(6..8)), (1, 9));
        assert_eq!(scan(&log[..log.len() - 1], &(5..9)), (2, 8));
        assert_eq!(scan(&[], &(5..9)), (0, 5));
    }
}
