//! A history for each anomaly, and histories that are legal.

use super::Completion::{Failed, Succeeded, Unknown};
use super::anomaly::AnomalyKind::{self, *};
use super::*;

const COMMIT_AT: Tick = 10;
const LATER: Tick = 20;

fn send(partition: PartitionNumber, offset: i64, value: Value) -> Step {
    Step::Send { partition, value, offset: Some(offset), copy_of: None }
}

fn unacknowledged(partition: PartitionNumber, value: Value) -> Step {
    Step::Send { partition, value, offset: None, copy_of: None }
}

fn poll(partition: PartitionNumber, records: &[(i64, Value)]) -> Step {
    Step::Poll { partition, records: records.to_vec(), at: LATER }
}

fn end(last_stable_offset: i64, high_watermark: i64) -> Step {
    Step::ReachEnd { partition: 0, last_stable_offset, high_watermark }
}

fn operation(process: u64, completion: Completion, steps: &[Step]) -> Operation {
    let (steps, commit_requested_at) = (steps.to_vec(), Some(COMMIT_AT));
    Operation {
        steps,
        completion,
        commit_requested_at,
        ..Operation::new(process, Some("g".into()))
    }
}

fn done(process: u64, steps: &[Step]) -> Operation {
    operation(process, Succeeded, steps)
}

fn history(operations: &[Operation]) -> History {
    let partitions = (0..2).map(|index| NamedPartition::new("t", index)).collect();
    History { partitions, operations: operations.to_vec() }
}

#[track_caller]
fn assert_finds(expected: &[AnomalyKind], operations: &[Operation]) {
    let anomalies = history(operations).check();
    let mut kinds: Vec<_> = anomalies.iter().map(|anomaly| anomaly.kind).collect();
    kinds.dedup();
    assert_eq!(kinds, expected, "{anomalies:#?}");
}

#[test]
fn interleaved_writes_are_legal() {
    let first = done(1, &[send(0, 0, 1), send(1, 1, 2)]);
    let second = done(2, &[send(1, 0, 3), send(0, 1, 4)]);
    let reader = done(3, &[poll(0, &[(0, 1), (1, 4)]), poll(1, &[(0, 3), (1, 2)]), end(4, 4)]);
    assert_finds(&[], &[first, second, reader]);
}

#[test]
fn unknown_transaction_is_visible_completely_or_not_at_all() {
    let writer = || operation(1, Unknown, &[send(0, 0, 1), unacknowledged(1, 2)]);
    assert_finds(&[], &[writer(), done(2, &[poll(0, &[]), end(2, 2)])]);
    assert_finds(&[], &[writer(), done(2, &[poll(0, &[(0, 1)]), poll(1, &[(0, 2)])])]);
    assert_finds(&[TornTransaction], &[writer(), done(2, &[poll(0, &[(0, 1)])])]);
}

#[test]
fn aborted_values_are_gaps_and_must_not_be_read() {
    let writers = [operation(1, Failed, &[send(0, 0, 1)]), done(1, &[send(0, 2, 2)])];
    let with = |records| [&writers[..], &[done(2, &[poll(0, records)])]].concat();
    assert_finds(&[], &with(&[(2, 2)]));
    let history = history(&with(&[(0, 1), (2, 2)]));
    let described: Vec<_> = history.check().iter().map(|it| history.describe(it)).collect();
    let expected = "aborted-read: 1 at t-0@0 was read, but its transaction failed\n  \
        operation 0 of process 1 (failed): send 1 to t-0@0\n  \
        operation 2 of process 2 (succeeded): poll 2 in t-0@0..=2";
    assert_eq!(described, [expected]);
}

#[test]
fn values_must_not_be_read_before_their_commit() {
    let early = || Step::Poll { partition: 0, records: vec![(0, 1)], at: COMMIT_AT - 1 };
    assert_finds(&[PrematureRead], &[done(1, &[send(0, 0, 1), early()])]);
    let readers = [done(2, &[poll(0, &[(0, 1)])]), done(3, &[early()])];
    assert_finds(&[PrematureRead], &[&[done(1, &[send(0, 0, 1)])], &readers[..]].concat());
}

#[test]
fn operations_must_agree_on_values_and_offsets() {
    assert_finds(&[UnexpectedValue], &[done(1, &[poll(0, &[(0, 1)])])]);
    let writer = |process, step| operation(process, Unknown, &[step]);
    assert_finds(&[UnexpectedValue], &[writer(1, send(1, 0, 1)), done(2, &[poll(0, &[(0, 1)])])]);
    assert_finds(&[InconsistentOffset], &[writer(1, send(0, 0, 1)), writer(2, send(0, 0, 2))]);
    let reader = done(3, &[poll(0, &[(0, 2)])]);
    let writers = [writer(1, send(0, 0, 1)), writer(2, unacknowledged(0, 2))];
    assert_finds(&[InconsistentOffset], &[&writers[..], &[reader]].concat());
    let reader = done(2, &[poll(0, &[(0, 1), (1, 1)])]);
    assert_finds(&[DuplicateValue], &[writer(1, unacknowledged(0, 1)), reader]);
}

#[test]
fn committed_values_must_be_read() {
    let writers = [done(1, &[send(0, 0, 1)]), done(1, &[send(0, 2, 2)])];
    let with = |readers: &[Operation]| [&writers[..], readers].concat();
    assert_finds(&[LostValue], &with(&[done(2, &[poll(0, &[(2, 2)])])]));
    assert_finds(&[UnseenValue], &with(&[done(2, &[poll(0, &[(0, 1)])])]));
    let early = done(2, &[poll(0, &[(0, 1), (2, 2)])]);
    assert_finds(&[LostValue], &with(&[early, done(3, &[poll(0, &[(0, 1)]), end(2, 2)])]));
}

#[test]
fn polls_skip_or_go_back_only_after_a_seek() {
    let all = [(0, 1), (1, 2), (2, 3)];
    let base = [done(1, &all.map(|(at, value)| send(0, at, value))), done(2, &[poll(0, &all)])];
    for (kind, first, second) in
        [(SkippingPoll, &all[..1], &all[2..]), (RewindingPoll, &all[..2], &all[1..])]
    {
        let (before, after) = (poll(0, first), poll(0, second));
        let seek = Step::Seek { partition: 0, offset: second[0].0 };
        let with = |readers: &[Operation]| [&base[..], readers].concat();
        assert_finds(&[kind], &with(&[done(3, &[before.clone(), after.clone()])]));
        let (before, alone) = (done(3, &[before]), done(3, std::slice::from_ref(&after)));
        assert_finds(&[kind], &with(&[before.clone(), alone]));
        assert_finds(&[], &with(&[before, done(3, &[seek, after])]));
    }
}

#[test]
fn sends_of_a_process_keep_their_order() {
    let reader = || done(3, &[poll(0, &[(0, 2), (1, 1)])]);
    assert_finds(&[ReorderedSend], &[done(1, &[send(0, 1, 1), send(0, 0, 2)]), reader()]);
    let first = || operation(1, Unknown, &[unacknowledged(0, 1)]);
    assert_finds(&[ReorderedSend], &[first(), done(1, &[send(0, 0, 2)]), reader()]);
    assert_finds(&[], &[first(), done(2, &[send(0, 0, 2)]), reader()]);
}

#[test]
fn transactions_must_not_read_from_each_other() {
    let link = |number: u64, reads: u64| {
        let offset = reads as i64;
        let read = [Step::Seek { partition: 0, offset }, poll(0, &[(offset, reads)])];
        done(number, &[&[send(0, number as i64, number)], &read[..]].concat())
    };
    // Long enough to overflow the stack of a recursive search.
    let mut chain: Vec<_> = (0..20_000).map(|number| link(number, number + 1)).collect();
    chain.push(link(20_000, 19_998));
    chain.push(done(30_000, &[poll(0, &[(0, 0)])]));
    let cycles: Vec<_> =
        history(&chain).check().into_iter().map(|it| (it.kind, it.operations)).collect();
    assert_eq!(cycles, [(ReadCycle, vec![19_998, 19_999, 20_000])]);
    chain[20_000].steps.truncate(1);
    assert_finds(&[], &chain);
}

#[test]
fn offsets_must_match_the_output() {
    let copy = |completion, offset, value| {
        let send = Step::Send { partition: 1, value, offset: Some(offset), copy_of: Some(1) };
        operation(2, completion, &[send, Step::CommitOffset { partition: 0, offset: 1 }])
    };
    let check =
        |expected: &[AnomalyKind], copies: &[Operation], output: &[(i64, Value)], offset| {
            let fetch = Step::FetchOffset { partition: 0, offset, is_final: true };
            let reader = done(3, &[poll(0, &[(0, 1)]), poll(1, output), fetch]);
            assert_finds(expected, &[&[done(1, &[send(0, 0, 1)])], copies, &[reader]].concat());
        };
    check(&[], &[copy(Failed, 0, 5), copy(Unknown, 2, 6)], &[(2, 6)], 1);
    check(&[], &[copy(Unknown, 0, 5)], &[], 0);
    check(&[OffsetMismatch], &[copy(Unknown, 0, 5)], &[], 1);
    check(&[OffsetMismatch], &[copy(Succeeded, 0, 5)], &[(0, 5)], 0);
    check(&[OffsetMismatch], &[copy(Unknown, 0, 5), copy(Succeeded, 2, 6)], &[(0, 5), (2, 6)], 1);
    let early = done(2, &[Step::FetchOffset { partition: 0, offset: 1, is_final: false }]);
    check(&[OffsetMismatch], &[copy(Failed, 0, 5), early], &[], 0);
}

#[test]
fn zombie_must_not_commit() {
    let zombie =
        |completion| Operation { is_zombie: true, ..operation(1, completion, &[send(0, 0, 1)]) };
    assert_finds(&[], &[zombie(Unknown)]);
    assert_finds(&[AbortedRead], &[zombie(Failed), done(2, &[poll(0, &[(0, 1)])])]);
    assert_finds(&[UnfencedZombie], &[zombie(Unknown), done(2, &[poll(0, &[(0, 1)])])]);
    assert_finds(&[UnfencedZombie, UnseenValue], &[zombie(Succeeded)]);
}

#[test]
fn transactions_must_end() {
    let found = history(&[operation(1, Failed, &[send(0, 0, 1)]), done(2, &[end(0, 1)])]).check();
    let found: Vec<_> = found.into_iter().map(|it| (it.kind, it.operations)).collect();
    assert_eq!(found, [(HangingTransaction, vec![0, 1])]);
    assert_finds(&[HangingTransaction], &[done(1, &[Step::FindUnstableOffsets])]);
}
