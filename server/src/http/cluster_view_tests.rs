//! The join of partitions and groups that are on different shards.

use millrace_coordinators::group::GroupState;
use millrace_coordinators::group::call::GroupType;
use millrace_formats::types::{Nanos, TopicPartition, Uuid};

use super::super::queue::Inventory;
use super::*;
use crate::metrics::{KeyedCounters, TopicCounters};

const TOPIC: TopicId = Uuid(7);

fn partition(partition: i32, log: Option<(Offset, Offset)>) -> PartitionStats {
    let log = log.map(|(log_start, high_watermark)| LogStats {
        log_start,
        high_watermark,
        last_stable: high_watermark,
        oldest_transaction_ms: None,
        bytes: 100,
        appended_records: 5,
        appended_bytes: 50,
        ..LogStats::default()
    });
    PartitionStats { id: TopicPartition { topic_id: TOPIC, partition }, topic: "t".into(), log }
}

fn report(shard: ShardId, inventory: Inventory) -> ShardReport {
    ShardReport {
        shard,
        now: Nanos(0),
        histograms: Default::default(),
        slowest: Vec::new(),
        fetch: Default::default(),
        phases: Default::default(),
        sockets: Default::default(),
        fetch_sessions: [0; 3],
        image: Default::default(),
        stats: millrace_engine::shard::stats::ShardStats::default(),
        memory: Default::default(),
        is_retention_suspended: false,
        inventory,
        mirrors: Default::default(),
    }
}

/// A group on shard 0 that reads partitions of both shards.
fn reports() -> Vec<ShardReport> {
    let group = GroupStats {
        group_id: "g".into(),
        group_type: GroupType::Classic,
        state: GroupState::Stable,
        members: 2,
        offsets: vec![("t".into(), vec![(0, 10), (1, 3), (2, 0), (3, 9)])],
        pending_starts: Default::default(),
        rebalances: Default::default(),
    };
    let sent = |records| KeyedCounters {
        errors: [((ApiKey::Fetch, 3), 1)].into(),
        topics: [(
            TOPIC,
            TopicCounters {
                sent: SentRecords { records, bytes: 10 * records },
                ..TopicCounters::default()
            },
        )]
        .into(),
    };
    let first = Inventory {
        wall_ms: 60_000,
        partitions: vec![vec![partition(0, Some((0, 10)))], vec![partition(2, None)]],
        groups: vec![vec![group]],
        counters: sent(1),
        ..Inventory::default()
    };
    let second = Inventory {
        wall_ms: 59_999,
        partitions: vec![vec![partition(1, Some((5, 20))), partition(3, Some((0, 12)))]],
        counters: sent(2),
        ..Inventory::default()
    };
    vec![report(0, first), report(1, second)]
}

#[test]
fn lag_joins_groups_and_partitions_of_different_shards() {
    let reports = reports();
    let mut view = ClusterView::new(&reports, 100);
    // Partition 1 is asked for its log start, because the records before it have been deleted.
    let at = |partition, offsets| (TopicPartition { topic_id: TOPIC, partition }, offsets);
    assert_eq!(view.unread_records(), [(1, vec![at(1, 5..20), at(3, 9..12)])]);
    let unread = |timestamp, markers| UnreadRecords { timestamp, markers };
    view.set_unread(&[vec![unread(Some(50_000), 0), unread(None, 0)]]);
    let lags: Vec<_> = view.offsets().iter().map(|at| (at.partition, at.lag, at.lag_ms)).collect();
    assert_eq!(
        lags,
        [(0, Some(0), Some(0)), (1, Some(17), Some(10_000)), (2, None, None), (3, Some(3), None)]
    );
    // Transaction markers are not lag.
    let mut view = ClusterView::new(&reports, 100);
    view.set_unread(&[vec![unread(Some(50_000), 2), unread(Some(50_000), 3)]]);
    let lags = [1, 3].map(|index| &view.offsets()[index]).map(|at| (at.lag, at.lag_ms));
    assert_eq!(lags, [(Some(15), Some(10_000)), (Some(0), Some(0))]);
}

#[test]
fn topics_are_summed_over_shards() {
    let reports = reports();
    let view = ClusterView::new(&reports, 100);
    let totals = TopicTotals {
        partitions: 4,
        appended_records: 15,
        appended_bytes: 150,
        sent: SentRecords { records: 3, bytes: 30 },
    };
    assert_eq!(view.topics().collect::<Vec<_>>(), [("t", &totals)]);
    assert_eq!(view.errors(), &[((ApiKey::Fetch, 3), 2)].into());
    assert!(!view.is_truncated());
}

#[test]
fn cardinality_is_limited() {
    let reports = reports();
    let view = ClusterView::new(&reports, 3);
    assert!(view.is_truncated());
    // Partition 2 is not open.
    assert_eq!((view.logs().count(), view.offsets().len()), (2, 3));
    // The sums are still complete.
    assert_eq!(view.topics().next().unwrap().1.partitions, 4);
}
