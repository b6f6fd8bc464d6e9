//! Tests of the decisions about retention and deletion, at the time 100.

use millrace_engine::partition::offsets::LogOffsets;
use millrace_engine::shard::tiering::TieredLog;
use millrace_formats::types::Offset;

use super::plan;
use crate::catalog::{RemoteSegment, Segments};
use crate::test_log::{config, finished, log, set_tiered, unfinished};

fn start(
    log: &TieredLog,
    remote: &[RemoteSegment],
    retention_ms: i64,
    retention_bytes: i64,
) -> Offset {
    let mut log = log.clone();
    config(&mut log).retention_ms = retention_ms;
    config(&mut log).retention_bytes = retention_bytes;
    plan::retained_start(&log, &Segments::new("orders", remote.to_vec()), 100)
}

/// The ends of the segments that are deleted.
fn obsolete(log: &TieredLog, remote: &[RemoteSegment]) -> Vec<Offset> {
    plan::obsolete(log, &Segments::new("orders", remote.to_vec()), 100).map(|it| it.end).collect()
}

#[test]
fn retention_covers_both_tiers_and_counts_each_record_once() {
    let mut log = log(&[(0, 0)], &[20, 30, 40]);
    let remote = [0, 10, 20].map(|start| finished(&[(0, start)], start + 10));
    for (ms, bytes, expected) in [
        (-1, -1, 0),
        (91, 3_001, 0),
        (90, -1, 10),
        (-1, 3_000, 10),
        (90, 2_000, 20),
        (-1, 1, 30),
        (0, -1, 40),
    ] {
        assert_eq!(start(&log, &remote, ms, bytes), expected, "{ms} ms, {bytes} bytes");
    }
    log.offsets = LogOffsets::new(0, 39, 40, None);
    assert_eq!(start(&log, &remote, 0, 0), 30);
    config(&mut log).cleanup_policy.delete = false;
    assert_eq!(start(&log, &remote, 0, 0), 0);
}

#[test]
fn recent_segment_keeps_later_ones() {
    let recent = RemoteSegment { max_timestamp: -1, changed_ms: 99, ..finished(&[(0, 0)], 10) };
    assert_eq!(start(&log(&[(0, 0)], &[20, 30]), &[recent, finished(&[(0, 10)], 20)], 5, -1), 0);
}

// KAFKA-17062, KAFKA-15479
#[test]
fn failed_uploads_other_histories_and_several_epochs_add_no_size() {
    let log = log(&[(0, 0), (2, 12), (3, 14)], &[20, 30]);
    let remote = [
        finished(&[(0, 0)], 10),
        finished(&[(0, 10), (2, 12), (3, 14)], 20),
        unfinished(&[(3, 14)], 30),
        finished(&[(1, 12)], 90),
    ];
    assert_eq!([2_001, 2_000].map(|bytes| start(&log, &remote, -1, bytes)), [0, 10]);
}

// KAFKA-16890, KAFKA-16511
#[test]
fn overlapping_segments_expire() {
    let remote =
        [finished(&[(0, 0)], 20), finished(&[(0, 5)], 15), finished(&[(0, 15), (1, 25)], 30)];
    let before = log(&[(0, 0), (1, 25)], &[30, 40]);
    assert_eq!(start(&before, &remote, 75, -1), 20);
    assert_eq!([2_001, 2_000].map(|bytes| start(&before, &remote, -1, bytes)), [0, 20]);
    let after = log(&[(0, 20), (1, 25)], &[30, 40]);
    assert_eq!(obsolete(&after, &remote), [20, 15]);
    assert_eq!(start(&after, &remote, 65, -1), 30);
}

// KAFKA-15351
#[test]
fn new_leader_skips_only_what_was_deleted() {
    let log = log(&[(0, 0)], &[30, 40]);
    for (first, deleted_end, expected) in [
        (20, None, 0),
        (20, Some(10), 10),
        (20, Some(25), 20),
        (0, Some(25), 0),
        (35, Some(90), 30),
    ] {
        let mut segments = Segments::new("orders", [finished(&[(0, first)], 40)]);
        segments.deleted_end = deleted_end;
        assert_eq!(plan::retained_start(&log, &segments, 100), expected, "{first} {deleted_end:?}");
    }
}

#[test]
fn retention_stops_at_lost_metadata() {
    let log = log(&[(0, 0)], &[30, 40]);
    let remote = [finished(&[(0, 0)], 10), finished(&[(0, 20)], 30)];
    assert_eq!((start(&log, &[], 0, 0), start(&log, &remote, 0, 0)), (0, 10));
    assert_eq!(plan::hole(&log, &Segments::new("orders", remote), 0), Some(10..20));
}

#[test]
fn deletion_waits_until_the_log_start_has_settled() {
    let mut log = TieredLog { settled_start: 10, ..log(&[(0, 20)], &[20, 30]) };
    let remote = [0, 10, 20].map(|start| finished(&[(0, start)], start + 10));
    assert_eq!(obsolete(&log, &remote), [10]);
    set_tiered(&mut log, false);
    assert!(obsolete(&log, &remote).is_empty());
    log.settled_start = 20;
    assert_eq!(obsolete(&log, &remote), [10, 20, 30]);
    assert!(obsolete(&log, &[finished(&[(1, 0)], 10)]).is_empty(), "a later leader has written it");
}

// KAFKA-17428
#[test]
fn unfinished_upload_is_deleted_once_its_own_history_replaces_it() {
    let log = log(&[(0, 0), (2, 20)], &[0, 30]);
    let own = || unfinished(&[(0, 0)], 15);
    assert!(obsolete(&log, &[own(), finished(&[(0, 0)], 14)]).is_empty());
    assert!(obsolete(&log, &[own(), finished(&[(0, 0)], 25)]).is_empty());
    let remote = [own(), unfinished(&[(1, 20)], 25), finished(&[(0, 0), (2, 20)], 30)];
    assert_eq!(obsolete(&log, &remote), [15]);
}

#[test]
fn abandoned_history_is_kept_for_the_retention_time() {
    let mut log = log(&[(2, 0)], &[0, 5]);
    let remote = [finished(&[(1, 0)], 10), finished(&[(1, 10)], 20)];
    assert!(obsolete(&log, &remote).is_empty());
    config(&mut log).retention_ms = 85;
    assert_eq!(obsolete(&log, &remote), [10]);
    log.epochs.truncate_start(3);
    assert!(obsolete(&log, &remote).is_empty(), "the earlier epochs were lost");
}
