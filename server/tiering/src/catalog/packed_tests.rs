//! The packed list of segments: its size, and its agreement with a plain list.

use std::collections::BTreeMap;

use millrace_engine::partition::epochs::EpochStart;
use millrace_formats::codec::{Message, Writer};
use millrace_formats::record::crc;
use millrace_formats::types::{Offset, TopicPartition, Uuid};

use super::contents::{Contents, Stored};
use super::record::{PartitionKey, SegmentRecord};
use super::snapshot::{SnapshotHeader, SnapshotPartition};
use super::*;
use crate::settings::TieringSettings;
use crate::test_host::TestHost;
use crate::test_log::finished;

const P: TopicPartition = TopicPartition { topic_id: Uuid(777), partition: 0 };
/// The manual's figure.
const BYTES_PER_SEGMENT_MAX: usize = 40;

#[test]
fn ten_million_segments_fit_into_the_share_of_six_gibibytes() {
    let host: Rc<dyn Host> = TestHost::new();
    // A partition that rolls every hour, and one that fills a gibibyte every minute. Both change their leader every 100 segments.
    for (offsets, bytes, roll_ms) in [(5_000, 2_000_000, 3_600_000), (5_000_000, 1 << 30, 60_000)] {
        let (mut contents, mut start, count) = (Contents::default(), 1 << 40, 3_000);
        for index in 0..count {
            let end = start + offsets + (host.random() % 1_000) as Offset;
            let (epoch, max_timestamp) =
                (index / 100, 1_800_000_000_000 + i64::from(index) * roll_ms);
            let epochs = [(epoch - 1, start), (epoch, start + i64::from(index % 100 == 0))];
            let segment = RemoteSegment {
                id: host.random_id(),
                max_timestamp,
                changed_ms: max_timestamp + roll_ms,
                bytes,
                broker: 1_000 + epoch % 3,
                ..finished(&epochs[usize::from(index % 100 > 0)..], end)
            };
            for value in finished_values(P, "orders", &segment) {
                contents.apply(Change::decode(&value).unwrap());
            }
            start = end;
        }
        assert_eq!(contents.segment_count(), count as usize);
        let (memory, limit) = (contents.memory_bytes(), count as usize * BYTES_PER_SEGMENT_MAX);
        let file = snapshot::encode(P, &Stored { last_batch: Some((0, 0)), ..contents.stored });
        assert!(file.unwrap().len() <= memory && memory <= limit, "{memory}");
    }
    let settings = TieringSettings { memory_bytes: (6 << 30) / 4, ..TieringSettings::default() };
    assert!(10_000_000 * BYTES_PER_SEGMENT_MAX as u64 <= settings.catalog_bytes());
}

#[test]
fn packs_agree_with_a_plain_list_through_random_changes() {
    let host: Rc<dyn Host> = TestHost::new();
    let below = |end: u64| (host.random() % end) as i64;
    let regular =
        (0..300).map(|n| finished(&[(n / 150, 10 * i64::from(n))], 10 * i64::from(n) + 10));
    let mut plain: BTreeMap<_, _> = regular.map(|it| ((it.start, it.id), it)).collect();
    let mut packed = Segments::new("t", plain.values().cloned());
    for step in 0..300 {
        let start = below(if step % 2 == 0 { 3_100 } else { 50 });
        if step % 4 == 0 {
            let (key, _) = plain.extract_if((start, Uuid::ZERO).., |_, _| true).next().unzip();
            key.into_iter().for_each(|(start, id)| packed.remove(start, id));
        } else {
            let segment = RemoteSegment {
                id: host.random_id(),
                max_timestamp: [i64::MIN, -1, i64::MAX][below(3) as usize],
                changed_ms: host.random().cast_signed(),
                broker: -1,
                state: record::state_of(below(3) as i8).unwrap(),
                is_transaction_index_empty: below(2) == 0,
                plugin_data: (below(2) == 0).then(|| vec![7; below(200) as usize].into()),
                ..finished(
                    &[(0, start), (1, start + 5)][..=below(2) as usize],
                    start + 6 + below(30),
                )
            };
            packed.put(segment.clone());
            assert_eq!(packed.by_id(segment.id).as_ref(), Some(&segment));
            assert_eq!(packed.get(start, segment.id).as_ref(), Some(&segment));
            plain.insert((start, segment.id), segment);
        }
        assert!(packed.count() == plain.len() && packed.iter().eq(plain.values().cloned()));
        let offset = below(3_000);
        let later = || plain.values().filter(|it| it.is_finished() && it.end > offset);
        assert!(packed.finished_from(offset).eq(later().cloned()));
        assert!(packed.unfinished().eq(plain.values().filter(|it| !it.is_finished()).cloned()));
        let fork = [1_500, below(3_000) + 1][step % 2];
        let epochs =
            [(0, 0), (1, fork)].map(|(epoch, start_offset)| EpochStart { epoch, start_offset });
        let history = History { epochs: &epochs, start: offset, end: 2_900 };
        let covered = later().fold(offset, |covered, it| match it.start <= covered {
            true if it.shared_with(history).end == it.end => covered.max(it.end),
            _ => covered,
        });
        assert_eq!(packed.covered_end(history, 0), covered);
    }
}

#[test]
fn snapshots_with_records_instead_of_packs_are_read() {
    let (segment, key) = (finished(&[(0, 5)], 9), PartitionKey::new(P, "t"));
    let partitions = vec![SnapshotPartition { key: key.clone(), deleted_end: 5, entry_count: 1 }];
    let mut writer = Writer::contiguous();
    SnapshotHeader { version: 0, log: key, partitions, ..Default::default() }
        .encode(0, &mut writer);
    SegmentRecord::new(PartitionKey::default(), &segment).encode(0, &mut writer);
    let mut file = Vec::from(writer.finish().unwrap().into_bytes());
    file.extend(crc::append(0, &file).to_be_bytes());
    let stored = snapshot::decode(P, &file.into()).unwrap();
    assert!(stored.partitions[&P].iter().eq([segment]));
}
