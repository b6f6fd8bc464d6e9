//! The stage times that a shard reports with its replies to appends.

use bytes::Bytes;
use millrace_base::limits::DIRECT_APPEND_BYTES_MAX;
use millrace_coordinators::coordinator::Token;
use millrace_engine::shard::call::{
    Acks, Append, AppendItem, AppendOrigin, AppendReply, Call, Caller, GetStats, Reply,
};
use millrace_engine::shard::event::{Effect, Event, Job};
use millrace_engine::shard::stages::AppendTimes;
use millrace_formats::types::Nanos;

use crate::shard::harness::{TestShard, partition};

/// Takes the replies to appends, which all succeeded: the number of each append, and its times.
fn take_replies(shard: &mut TestShard) -> Vec<(u64, Option<AppendTimes>)> {
    let replies = std::mem::take(&mut shard.replies).into_iter();
    let appends = replies.filter_map(|(number, reply)| match reply {
        Reply::Append(AppendReply { results, times }) => {
            assert!(results.iter().all(Result::is_ok), "{results:?}");
            Some((number, times))
        }
        _ => None,
    });
    appends.collect()
}

const fn append_times(
    queued: u64,
    admitted: u64,
    write_started: u64,
    flushed: u64,
) -> Option<AppendTimes> {
    Some(AppendTimes {
        queued: Nanos(queued),
        admitted: Nanos(admitted),
        write_started: Nanos(write_started),
        flushed: Nanos(flushed),
    })
}

#[test]
fn times_of_all_stages_are_exact() {
    let mut shard = TestShard::new(2);
    // An iteration from 1,000 to 1,040 admits two appends. Its commit starts when it ends.
    shard.append(1_000, 1, &[(0, 100)]);
    shard.append(1_000, 2, &[(1, 100)]);
    shard.end_iteration(1_040);
    // The append of the next iteration waits for that commit.
    shard.append(1_100, 3, &[(0, 100)]);
    shard.end_iteration(1_107);
    assert_eq!(shard.pending_writes.len(), 1, "one commit at a time");
    assert_eq!(take_replies(&mut shard), []);
    shard.complete_oldest_write(1_500);
    assert_eq!(
        take_replies(&mut shard),
        [
            (1, append_times(1_000, 1_040, 1_040, 1_500)),
            (2, append_times(1_000, 1_040, 1_040, 1_500))
        ]
    );
    shard.end_iteration(1_503);
    shard.complete_oldest_write(2_000);
    assert_eq!(take_replies(&mut shard), [(3, append_times(1_100, 1_107, 1_503, 2_000))]);
}

#[test]
fn the_last_write_of_an_append_determines_its_times() {
    let mut shard = TestShard::new(2);
    let large = usize::try_from(DIRECT_APPEND_BYTES_MAX.get()).unwrap() - 1_000;
    // Partition 0 has enough to write straight to its segment; partition 1 goes through the WAL.
    shard.append(10, 1, &[(0, large), (0, 2_000), (1, 50)]);
    shard.end_iteration(25);
    let is_direct = |write: &Job| matches!(write, Job::Flush { .. });
    assert_eq!(shard.pending_writes.iter().filter(|write| is_direct(write)).count(), 1);
    assert_eq!(shard.pending_writes.len(), 2);
    shard.pending_writes.sort_by_key(is_direct);
    shard.complete_oldest_write(100);
    assert_eq!(take_replies(&mut shard), [], "the segment is still being written");
    shard.end_iteration(101);
    shard.complete_oldest_write(900);
    assert_eq!(take_replies(&mut shard), [(1, append_times(10, 25, 25, 900))]);
    shard.call(901, 2, GetStats);
    let Some(Reply::GetStats(stats)) = shard.replies.get(&2) else { panic!("no statistics") };
    assert_eq!((stats.commits, stats.flushes), (1, 1));
    assert_eq!((stats.partitions_open, stats.partitions_failed), (2, 0));
    assert!(stats.tail_bytes > large, "{stats:?}");
}

#[test]
fn appends_that_write_nothing_have_no_times() {
    let mut shard = TestShard::new(2);
    let item = AppendItem { partition: partition(0), records: Bytes::new() };
    let append = Append {
        items: vec![].into(),
        acks: Acks::All,
        timeout_ms: 30_000,
        origin: AppendOrigin::Client { zstd_allowed: true },
    };
    shard.call(5, 1, append);
    assert_eq!(take_replies(&mut shard), [(1, None)]);
    let unknown = Append {
        items: vec![AppendItem { partition: partition(9), ..item }].into(),
        acks: Acks::All,
        timeout_ms: 30_000,
        origin: AppendOrigin::Client { zstd_allowed: true },
    };
    let caller = Caller { shard: 0, token: Token(2) };
    let mut effects = Vec::new();
    let event = Event::Call(caller, Call::Append(unknown));
    shard.shard.on_event(TestShard::clock(6), event, &mut effects);
    match effects.as_slice() {
        [Effect::Reply(_, Reply::Append(AppendReply { results, times: None }))] => {
            assert!(results[0].is_err());
        }
        other => panic!("{other:?}"),
    }
}
