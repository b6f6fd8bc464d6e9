//! A follower keeps the records that its leader lacks if they may have been acknowledged.

use super::*;
use crate::broker::harness::quarantined_segments;

const BATCHES: i64 = 200;
const CUT: Offset = 150;

/// A follower with several segments of epoch 5, whose last records are not written yet, in a later epoch.
fn follower_with_records(high_watermark: Offset, epoch: i32) -> (Node, Vec<Bytes>) {
    let mut node = follower();
    let log: Vec<_> = (0..BATCHES).map(|index| stored_batch(&node.sim, 2 * index, 5)).collect();
    for (offset, records) in (0..).step_by(2).zip(log.iter().cloned()) {
        let high_watermark = high_watermark.min(offset);
        let fetched = Fetched::Records { offset, records, high_watermark, log_start_offset: 0 };
        node.replicate(5, fetched).unwrap();
    }
    node.apply(Leadership { leader: 2, epoch });
    (node, log)
}

fn diverging() -> Fetched {
    Fetched::Diverging(EpochEnd { epoch: 5, end_offset: CUT })
}

fn has_removed_records(node: &Node, log: &[Bytes]) -> bool {
    let kept = quarantined_segments(&node.sim, DIR);
    let removed = &log[usize::try_from(CUT / 2).unwrap()..];
    removed.iter().all(|batch| kept.windows(batch.len()).any(|bytes| bytes == batch))
}

#[test]
fn truncation_quarantines_records_that_may_have_been_acknowledged() {
    let recovered = 5 + Provenance::RECOVERY_EPOCH_MARGIN;
    for (high_watermark, epoch, is_kept) in
        [(CUT, 6, false), (CUT + 2, 6, true), (CUT, recovered, true)]
    {
        let (node, log) = follower_with_records(high_watermark, epoch);
        assert_eq!(node.replicate(epoch, diverging()).unwrap().offset, CUT);
        // The log continues in another file than the quarantined one.
        let next = stored_batch(&node.sim, CUT, epoch);
        node.replicate(epoch, records(CUT, next.clone(), 0)).unwrap();
        let node = node.crash(true, Leadership { leader: 1, epoch: epoch + 1 });
        assert_eq!(node.read_all(), [&log[..75], &[next]].concat().concat());
        assert_eq!(has_removed_records(&node, &log), is_kept, "{high_watermark} {epoch}");
        assert_eq!(quarantined_segments(&node.sim, DIR).is_empty(), !is_kept);
    }
}

#[test]
fn only_clean_elections_let_a_follower_drop_records_above_its_high_watermark() {
    // The new leader, its in-sync replicas, and `leader_recovery_state`.
    type Change = (NodeId, &'static [NodeId], i8);
    let cases: [(&str, &[Change], bool); 6] = [
        ("clean", &[(3, &[2, 3], -1), (2, &[2], -1)], false),
        ("eligible", &[(-1, &[], -1), (2, &[2], -1)], false),
        ("unclean", &[(-1, &[], -1), (2, &[2], 1)], true),
        ("unclean, then clean", &[(3, &[3], 1), (-2, &[2, 3], 0), (2, &[2], -1)], true),
        ("the last member of the ISR returns", &[(-1, &[2], -1), (2, &[2], -1)], true),
        ("the leader has lost its own records", &[], true),
    ];
    for (what, changes, is_kept) in cases {
        // Kafka's controllers write snapshots without the field.
        for is_from_kafka in [false, true] {
            let (node, log) = follower_with_records(0, 5);
            let first = (**node.image.topics.partition(PARTITION).unwrap()).clone();
            let last = changes.iter().fold(first, |old, &(leader, isr, leader_recovery_state)| {
                let (isr, rest) = (Some(isr.to_vec()), Default::default());
                old.with_change(record::PartitionChange {
                    leader,
                    isr,
                    leader_recovery_state,
                    ..rest
                })
            });
            let mut snapshot = last.to_record(PARTITION.topic_id);
            if is_from_kafka {
                snapshot.clean_since_epoch = -1;
            }
            let mut builder = ImageBuilder::new(&node.image);
            builder.apply(snapshot.into()).unwrap();
            let image = builder.finish(Provenance { offset: 9, epoch: 1, timestamp_ms: 0 }).image;
            node.sim.power_cut();
            let node = Node::start_with(node.id, node.sim, image);
            assert_eq!(node.replicate(last.leader_epoch, diverging()).unwrap().offset, CUT);
            assert_eq!(has_removed_records(&node, &log), is_kept || is_from_kafka, "{what}");
        }
    }
}

#[test]
fn committed_records_are_in_the_log_or_quarantined_after_a_crash_at_any_step() {
    for steps in (0..).step_by(7) {
        let (node, log) = follower_with_records(Offset::MAX, 6);
        drop(node.client.call(0, replicate(6, diverging())));
        node.sim.run_steps(steps);
        let node = node.crash(steps % 2 == 0, Leadership { leader: 1, epoch: 7 });
        if node.read_all() != log.concat() {
            return assert!(has_removed_records(&node, &log), "{steps} steps");
        }
        assert!(steps < 3_000, "the log is never truncated");
    }
}
