//! Which segments and which cut a restore chooses.

use millrace_engine::partition::epochs::LeaderEpochs;
use millrace_engine::types::{TopicPartition, Uuid};
use millrace_tiering::catalog::{RemoteSegment, SegmentState, Segments};
use millrace_tiering::checkpoint::format::{
    Checkpoint, SavedGroups, SavedLog, SavedOffset, SavedTopic,
};

use super::cut::Cut;
use super::history::Chain;

const LOG: TopicPartition = TopicPartition { topic_id: Uuid(100), partition: 0 };
const OFFSETS: Uuid = Uuid(101);

fn epochs(starts: &[(i32, i64)]) -> LeaderEpochs {
    let mut epochs = LeaderEpochs::default();
    for &(epoch, offset) in starts {
        epochs.assign(epoch, offset);
    }
    epochs
}

#[test]
fn the_chain_follows_the_latest_history() {
    // The log start; the epoch, start and end of each segment; the restored offsets, the used and the obsolete segments, and the hole.
    for (start, segments, expected) in [
        (
            5,
            vec![(0, 0, 5), (0, 5, 12), (0, 8, 20), (0, 9, 11)],
            (5..20, vec![1, 2], vec![0, 3], None),
        ),
        (0, vec![(0, 0, 30), (0, 30, 50), (2, 20, 25)], (0..25, vec![0, 2], vec![1], None)),
        (0, vec![(0, 0, 10), (0, 10, 30)], (0..20, vec![0, 1], vec![], None)),
        (0, vec![(0, 0, 30), (0, 10, 15)], (0..20, vec![0], vec![1], None)),
        (0, vec![(0, 0, 5), (0, 10, 20)], (0..20, vec![0, 1], vec![], Some(5..10))),
        (0, vec![(0, 10, 20)], (10..20, vec![0], vec![], None)),
        (15, vec![(0, 0, 10)], (15..15, vec![], vec![0], None)),
    ] {
        let all = (0..).zip(segments).map(|(id, (epoch, start, end))| RemoteSegment {
            id: Uuid(id),
            start,
            end,
            state: SegmentState::CopyFinished,
            epochs: epochs(&[(epoch, start)]).starts().into(),
            ..RemoteSegment::default()
        });
        let chain = Chain::choose(&Segments::new("topic", all), &epochs(&[(0, 0), (2, 20)]), start);
        let used: Vec<_> = chain.segments.iter().map(|(it, _)| it.id.0).collect();
        let obsolete: Vec<_> = chain.obsolete.iter().map(|it| it.id.0).collect();
        assert_eq!((chain.offsets, used, obsolete, chain.holes.first().cloned()), expected);
    }
}

fn offset(offset: i64, is_transactional: bool) -> Vec<SavedOffset> {
    vec![SavedOffset { offset, is_transactional, ..SavedOffset::default() }]
}

/// The bucket has the log up to offset 25. The round at each time has that time as its log end and committed offset.
fn cut_with(changed: i64, change: fn(&mut Checkpoint)) -> Cut {
    let mut cut =
        Cut { unproved: [(LOG, 25)].into(), offsets_topic: Some(OFFSETS), ..Cut::default() };
    let _flow = [30, 20, 10].into_iter().try_for_each(|time| {
        let mut checkpoint = Checkpoint {
            has_transactions: true,
            shares: Vec::new(),
            topics: [OFFSETS, LOG.topic_id].map(|id| SavedTopic { id, partitions: 1 }).into(),
            logs: vec![SavedLog {
                topic_id: LOG.topic_id,
                end: time,
                has_transactions: true,
                ..SavedLog::default()
            }],
            groups: vec![SavedGroups { partition: 0, is_exact: true, offsets: offset(time, true) }],
        };
        if time == changed {
            change(&mut checkpoint);
        }
        cut.consider(time, vec![checkpoint])
    });
    cut
}

#[test]
fn the_cut_is_the_last_round_that_the_bucket_has_completely() {
    for (cut, expected) in [
        (cut_with(30, |_| ()), 20),
        (cut_with(30, |it| it.logs[0].end = 25), 30),
        (cut_with(30, |it| it.logs[0].has_transactions = false), 30),
        (cut_with(30, |it| it.has_transactions = false), 30),
        (cut_with(30, |it| it.topics.truncate(1)), 30),
        (cut_with(20, |it| it.logs.clear()), 10),
        (cut_with(20, |it| it.groups.clear()), 10),
        (cut_with(20, |it| it.groups[0].is_exact = false), 10),
    ] {
        assert_eq!(cut.time_ms, Some(expected));
        assert_eq!(cut.roll_back(0, offset(30, true)), [offset(expected, true), vec![]]);
        assert_eq!(cut.roll_back(1, offset(30, true)), [vec![], offset(30, true)]);
        assert_eq!(cut.roll_back(0, offset(30, false)), [offset(30, false), vec![]]);
    }
}
