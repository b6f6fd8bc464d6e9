//! Retention, as the shard schedules it.

use millrace_base::limits::ROLLED_SEGMENT_CHECK_MS;
use millrace_engine::partition::AppendError;
use millrace_engine::shard::call::{Isolation, ListOffsets, OffsetQuery, OffsetSpec, Reply};
use millrace_engine::shard::event::Event;
use millrace_formats::types::Nanos;
use millrace_metadata::broker_config::RETENTION_SUSPENDED;
use millrace_metadata::topic_config::TopicConfig;

use crate::shard::harness::{TestShard, partition};

fn log_start(shard: &mut TestShard, at: u64, number: u64) -> i64 {
    let query = OffsetQuery {
        partition: partition(0),
        spec: OffsetSpec::Earliest,
        leader_epoch: -1,
        isolation: Isolation::Uncommitted,
    };
    shard.call(at, number, ListOffsets(vec![query]));
    match shard.replies.get(&number) {
        Some(Reply::ListOffsets(results)) => results[0].as_ref().unwrap().offset,
        other => panic!("{other:?}"),
    }
}

#[test]
fn expired_active_segment_is_deleted_soon_after_it_was_rolled() {
    let config = TopicConfig { retention_bytes: 0, ..TopicConfig::default() };
    let mut shard = TestShard::with_topic_defaults(1, 64 << 20, config);
    shard.open(0, 0);
    shard.append(0, 1, &[(0, 100)]);
    shard.commit_all(0);
    shard.shard.schedule(TestShard::clock(0));
    assert_eq!(log_start(&mut shard, 0, 2), 0);
    let Nanos(due) = Nanos(0).plus_ms(300_000);
    shard.event(due, Event::Tick);
    assert_eq!(log_start(&mut shard, due, 3), 0, "the segment is not sealed yet");
    shard.commit_all(due);
    let Nanos(soon) = Nanos(due).plus_ms(ROLLED_SEGMENT_CHECK_MS);
    assert!(shard.shard.next_deadline() <= Nanos(soon));
    shard.event(soon, Event::Tick);
    assert_eq!(log_start(&mut shard, soon, 4), 1);
    shard.append(soon, 5, &[(0, 100)]);
    shard.commit_all(soon);
    assert_eq!(shard.base_offsets(5), Some(vec![Ok(1)]));
}

#[test]
fn unsupported_setting_does_not_reset_the_retention_of_a_topic() {
    for unsupported in [("message.format.version", "3.0"), ("segment.bytes", "14")] {
        let defaults = TopicConfig { retention_bytes: 0, ..TopicConfig::default() };
        let mut shard = TestShard::with_topic_defaults(1, 64 << 20, defaults);
        shard.configure_topic(&[("retention.bytes", "-1"), unsupported]);
        shard.open(0, 0);
        shard.append(0, 1, &[(0, 100)]);
        for check in 0..4 {
            let Nanos(at) = Nanos(0).plus_ms(check * 300_000);
            shard.event(at, Event::Tick);
            shard.commit_all(at);
            shard.shard.schedule(TestShard::clock(at));
            assert_eq!(log_start(&mut shard, at, 2 + check), 0, "{unsupported:?}");
        }
    }
}

#[test]
fn refused_topic_takes_no_records_and_deletes_none_until_its_setting_is_corrected() {
    for (name, refused, corrected) in
        [("remote.storage.enable", "true", "false"), ("retention.ms", "for ever", "-1")]
    {
        let defaults = TopicConfig { retention_bytes: 0, ..TopicConfig::default() };
        let mut shard = TestShard::with_topic_defaults(1, 64 << 20, defaults);
        shard.open(0, 0);
        shard.append(0, 1, &[(0, 100)]);
        shard.commit_all(0);
        shard.configure_topic(&[(name, refused)]);
        shard.append(0, 2, &[(0, 100)]);
        assert_eq!(shard.base_offsets(2), Some(vec![Err(AppendError::NotLeader)]), "{name}");
        let at = |check: u64| Nanos(0).plus_ms(check * 300_000).0;
        for check in 0..4 {
            shard.event(at(check), Event::Tick);
            shard.commit_all(at(check));
            shard.shard.schedule(TestShard::clock(at(check)));
        }
        shard.configure_topic(&[(name, corrected)]);
        assert_eq!(log_start(&mut shard, at(3), 3), 0, "{name}");
        shard.append(at(3), 4, &[(0, 100)]);
        shard.commit_all(at(3));
        assert_eq!(shard.base_offsets(4), Some(vec![Ok(1)]), "{name}");
    }
}

#[test]
fn suspended_retention_deletes_nothing_until_it_is_resumed() {
    let defaults = TopicConfig { retention_bytes: 0, ..TopicConfig::default() };
    let mut shard = TestShard::with_topic_defaults(1, 64 << 20, defaults);
    shard.open(0, 0);
    shard.append(0, 1, &[(0, 100)]);
    shard.commit_all(0);
    for (checks, value, expected) in [(0..4, Some("true"), 0), (4..8, None, 1)] {
        shard.configure_brokers(RETENTION_SUSPENDED, value);
        let at = |check: u64| Nanos(0).plus_ms(check * 300_000).0;
        for check in checks.clone() {
            shard.event(at(check), Event::Tick);
            shard.commit_all(at(check));
            shard.shard.schedule(TestShard::clock(at(check)));
        }
        assert_eq!(log_start(&mut shard, at(checks.end), checks.end), expected);
    }
}
