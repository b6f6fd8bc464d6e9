//! The replies to calls, in both versions of the protocol.

use millrace_base::limits::{MARKER_LATE_MS, MARKER_RETRY_MS_MIN};
use millrace_metadata::delta::MetadataDelta;

use super::harness::{HOME, Host, ID, TIMEOUT_MS, add, end, init, partitions, producer};
use crate::coordinator::budget::ProducerBudget;
use crate::coordinator::{Coordinator, ProducerIdAndEpoch};
use crate::transaction::TransactionError::{
    ConcurrentTransactions, Full, InvalidProducerIdMapping, InvalidState, InvalidTimeout,
    InvalidTransactionalId, NeedsProducerId, NotCoordinator, NotFound, ProducerFenced, TooLarge,
};
use crate::transaction::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing};
use crate::transaction::call::{EndTransaction, InitProducer, ListTransactions, VerifyPartitions};
use crate::transaction::{TransactionReply, TransactionStats};

const FIRST: ProducerIdAndEpoch = producer(7, 0);
const LAST: ProducerIdAndEpoch = producer(7, 32_766);
const WEEK_MS: u32 = 7 * 24 * 3_600_000;

fn verify(producer: ProducerIdAndEpoch, indexes: &[i32]) -> VerifyPartitions {
    VerifyPartitions { transactional_id: ID.into(), producer, partitions: partitions(indexes) }
}

/// A coordinator with an open transaction of `producer` on partitions 0 and 1.
fn ongoing(level: i16, producer: ProducerIdAndEpoch) -> Host {
    let mut host = Host::at_epoch(level, producer.epoch);
    host.call(add(producer, &[0, 1])).unwrap();
    host
}

fn stats(host: &Host) -> TransactionStats {
    host.runtime.loaded_from(None).next().unwrap().1.stats()
}

#[test]
fn classic_transaction_keeps_its_epoch() {
    let mut host = ongoing(2, FIRST);
    assert_eq!(stats(&host), TransactionStats { ids: 1, open: 1, oldest_start_ms: Some(5) });
    assert_eq!(host.call(verify(FIRST, &[1, 2])), Ok(vec![true, false]));
    let records = host.log.len();
    assert_eq!((host.call(add(FIRST, &[1])), host.log.len()), (Ok(()), records));
    for _ in 0..2 {
        assert_eq!(host.call(end(FIRST, true, 0)), Ok(FIRST));
    }
    assert_eq!(host.call(end(FIRST, false, 0)), Err(InvalidState));
    let [markers] = &host.written[..] else { panic!("{:?}", host.written) };
    assert_eq!(
        (markers.producer, markers.end.commit, markers.transaction_version),
        (FIRST, true, 0)
    );
    assert_eq!(markers.partitions, partitions(&[0, 1]));
    assert_eq!(host.call(verify(FIRST, &[1])), Ok(vec![false]));
    assert_eq!(stats(&host), TransactionStats { ids: 1, open: 0, oldest_start_ms: None });
    assert_eq!(host.call(init(None)), Ok(producer(7, 1)));
    assert_eq!(host.call(end(producer(7, 1), false, 0)), Err(InvalidState));
}

#[test]
fn end_of_an_epoch_follows_the_table_of_kafka() {
    // A repeated abort, an abort, a repeated commit and a commit, while the epoch is 5.
    let calls = [(4, false), (5, false), (4, true), (5, true)];
    for (state, expected) in [
        (Empty, [Err(ProducerFenced), Ok(6), Err(ProducerFenced), Err(InvalidState)]),
        (Ongoing, [Err(ProducerFenced), Ok(6), Err(ProducerFenced), Ok(6)]),
        (CompleteAbort, [Ok(5), Ok(6), Err(ProducerFenced), Err(InvalidState)]),
        (CompleteCommit, [Err(InvalidState), Ok(6), Ok(5), Err(InvalidState)]),
    ] {
        for ((epoch, commit), expected) in calls.into_iter().zip(expected) {
            let mut host = match state {
                Empty => Host::at_epoch(2, 5),
                Ongoing => ongoing(2, producer(7, 5)),
                _ => ongoing(2, producer(7, 4)),
            };
            if matches!(state, CompleteAbort | CompleteCommit) {
                host.call(end(producer(7, 4), state == CompleteCommit, 2)).unwrap();
                assert_eq!(host.written[0].producer, producer(7, 5));
            }
            for wrong in [3, 6, i16::MIN, i16::MAX] {
                assert_eq!(host.call(end(producer(7, wrong), commit, 2)), Err(ProducerFenced));
            }
            let result = host.call(end(producer(7, epoch), commit, 2)).map(|next| next.epoch);
            assert_eq!(result, expected, "{state:?}, epoch {epoch}, commit: {commit}");
        }
    }
}

#[test]
fn last_epoch_is_followed_by_a_new_producer_id() {
    let (mut host, next) = (ongoing(2, LAST), producer(8, 0));
    let without_id = EndTransaction { new_producer_id: None, ..end(LAST, true, 2) };
    assert_eq!(host.call(without_id.clone()), Err(NeedsProducerId));
    assert_eq!(host.call(end(LAST, true, 2)), Ok(next));
    assert_eq!(host.written[0].producer, producer(7, i16::MAX));
    host.reload();
    assert_eq!(host.call(without_id), Ok(next));
    assert_eq!(host.call(end(LAST, false, 2)), Err(InvalidState));
    assert_eq!(host.call(add(LAST, &[0])), Err(InvalidProducerIdMapping));
    assert_eq!(host.call(add(next, &[0])), Ok(()));

    let mut host = Host::at_epoch(1, LAST.epoch);
    for _ in 0..2 {
        assert_eq!(host.call(init(Some(LAST))), Ok(next));
    }
    // A timeout takes the epoch that is reserved for fencing, which no producer gets.
    for is_abort in [false, true] {
        let mut host = ongoing(2, LAST);
        host.advance(10_000);
        host.settle();
        assert_eq!(host.call(add(producer(7, i16::MAX), &[0])), Err(ProducerFenced));
        assert_eq!(host.call(end(LAST, true, 2)), Err(ProducerFenced));
        for _ in 0..2 {
            let reply =
                if is_abort { host.call(end(LAST, false, 2)) } else { host.call(init(Some(LAST))) };
            assert_eq!(reply, Ok(next));
        }
    }
}

#[test]
fn next_coordinator_repeats_a_new_epoch_only_for_the_producer_that_asked_for_it() {
    for (old, next) in [(FIRST, producer(7, 1)), (LAST, producer(8, 0))] {
        let mut host = Host::at_epoch(1, old.epoch);
        assert_eq!(host.call(init(Some(old))), Ok(next));
        host.reload();
        assert_eq!(host.call(init(Some(old))), Ok(next));

        let mut host = Host::at_epoch(1, old.epoch);
        assert_eq!(host.call(InitProducer { new_producer_id: Some(8), ..init(None) }), Ok(next));
        host.reload();
        assert_eq!(host.call(init(Some(old))), Err(ProducerFenced));
    }
}

#[test]
fn new_producer_aborts_and_fences_its_predecessor() {
    for level in 0..=2 {
        let mut host = ongoing(level, FIRST);
        assert_eq!(host.call(init(None)), Err(ConcurrentTransactions));
        assert_eq!((host.written[0].producer, host.written[0].end.commit), (producer(7, 1), false));
        let successor = host.call(init(None)).unwrap();
        assert_eq!(successor, producer(7, 2));
        host.call(add(successor, &[0])).unwrap();
        assert_eq!(host.call(add(FIRST, &[0])), Err(ProducerFenced));
        assert_eq!(host.call(verify(FIRST, &[0])), Err(ProducerFenced));
        assert_eq!(host.call(end(FIRST, true, level)), Err(ProducerFenced));
        assert_eq!(host.call(init(Some(FIRST))), Err(ProducerFenced));
        assert!(host.call(end(successor, true, level)).is_ok(), "the zombie has had no effect");
    }
}

#[test]
fn producer_returns_after_a_timeout_only_in_version_2() {
    for (level, expected) in [(1, Err(ProducerFenced)), (2, Ok(producer(7, 1)))] {
        for moves in [false, true] {
            let mut host = ongoing(level, FIRST);
            host.advance(9_999);
            assert_eq!(host.describe().unwrap().state, Ongoing, "the check is periodic");
            host.advance(1);
            host.settle();
            if moves {
                host.reload();
            }
            assert_eq!(host.describe().unwrap().state, CompleteAbort);
            assert_eq!(host.call(end(FIRST, true, level)), Err(ProducerFenced));
            assert_eq!(host.call(init(Some(FIRST))), expected);
        }
    }
}

#[test]
fn fenced_producer_does_not_get_the_epoch_of_a_classic_successor() {
    for (commit, moves) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut host = Host::at_epoch(2, FIRST.epoch);
        let successor = host.call(init(None)).unwrap();
        host.call(add(successor, &[0])).unwrap();
        assert_eq!(host.call(end(successor, commit, 0)), Ok(producer(7, 1)));
        if moves {
            host.reload();
        }
        assert_eq!(host.call(end(FIRST, commit, 2)), Err(ProducerFenced));
    }
}

#[test]
fn stalls_of_the_log_put_off_a_timeout_only_once() {
    let mut host = ongoing(2, FIRST);
    for expected in [Ongoing, Ongoing, CompleteAbort] {
        host.start(InitProducer { transactional_id: "other".into(), ..init(None) });
        host.advance(6_000);
        host.commit();
        host.advance(1);
        host.settle();
        assert_eq!(host.describe().unwrap().state, expected);
    }
}

#[test]
fn calls_do_not_wait_for_late_markers() {
    let mut host = ongoing(2, FIRST);
    host.start(end(FIRST, true, 2));
    host.commit();
    host.advance(MARKER_LATE_MS.try_into().unwrap());
    let next = host.start(add(producer(7, 1), &[2]));
    assert_eq!(host.reply(next), Some(Ok(TransactionReply::Add(Err(ConcurrentTransactions)))));
}

#[test]
fn idle_ids_expire_and_open_ones_do_not() {
    let mut host = ongoing(2, FIRST);
    host.call(end(FIRST, true, 0)).unwrap();
    host.advance(WEEK_MS - 1);
    host.call(add(FIRST, &[0])).unwrap();
    host.start(end(FIRST, true, 0));
    host.commit();
    host.advance(WEEK_MS);
    assert!(host.describe().is_ok(), "its markers are missing");
    host.settle();
    host.advance(WEEK_MS);
    host.settle();
    host.reload();
    assert_eq!(host.describe(), Err(NotFound));
    assert_eq!(host.call(add(FIRST, &[0])), Err(InvalidProducerIdMapping));
    assert_eq!(host.call(init(Some(FIRST))), Ok(producer(8, 0)));
}

#[test]
fn next_transaction_waits_for_the_markers_and_shares_a_flush_with_their_completion() {
    let mut host = ongoing(2, FIRST);
    let ended = host.start(end(FIRST, true, 2));
    assert_eq!((host.reply(ended), host.sends.len()), (None, 0), "the outcome is not committed");
    host.commit();
    assert_eq!(host.reply(ended), Some(Ok(TransactionReply::End(Ok(producer(7, 1))))));
    let late = host.start(add(producer(7, 1), &[2]));
    host.advance(100);
    assert_eq!(host.reply(late), Some(Ok(TransactionReply::Add(Err(ConcurrentTransactions)))));
    let calls = [2, 2].map(|index| host.start(add(producer(7, 1), &[index])));
    host.write_markers(&[]);
    assert_eq!((calls.map(|call| host.reply(call)), host.uncommitted), ([None, None], 2));
    host.commit();
    assert!(calls.iter().all(|call| host.reply(*call) == Some(Ok(TransactionReply::Add(Ok(()))))));

    host.start(end(producer(7, 1), true, 2));
    host.commit();
    let waiting = host.start(add(producer(7, 2), &[2]));
    host.reload();
    assert_eq!(host.reply(waiting), Some(Ok(TransactionReply::Add(Err(NotCoordinator)))));
}

#[test]
fn missing_markers_are_sent_again_with_the_current_coordinator_epoch() {
    let mut host = ongoing(2, FIRST);
    host.start(end(FIRST, true, 2));
    host.commit();
    host.write_markers(&[1]);
    host.leader_epoch = 40;
    let (image, delta) = (host.image(), MetadataDelta::default());
    host.update(|runtime, clock, operations| {
        runtime.update_all(clock, operations, |it, out| it.on_metadata(clock, &image, &delta, out));
    });
    assert!(host.sends.is_empty());
    host.advance(MARKER_RETRY_MS_MIN.try_into().unwrap());
    host.settle();
    let again = &host.written[1];
    assert_eq!((&again.partitions, again.end.coordinator_epoch), (&partitions(&[1]), 40));
    assert_eq!(host.describe().unwrap().state, CompleteCommit);
}

#[test]
fn bad_calls_are_refused_and_change_nothing() {
    let mut host = ongoing(2, FIRST);
    let before = (host.log.len(), host.describe());
    for timeout_ms in [i32::MIN, 0, 900_001] {
        assert_eq!(host.call(InitProducer { timeout_ms, ..init(None) }), Err(InvalidTimeout));
    }
    for id in [String::new(), "x".repeat(32_768)] {
        let call = InitProducer { transactional_id: id.into(), ..init(None) };
        assert_eq!(host.call(call), Err(InvalidTransactionalId));
    }
    assert_eq!(host.call(init(Some(producer(9, 0)))), Err(ProducerFenced));
    assert_eq!(host.call(add(producer(9, 0), &[0])), Err(InvalidProducerIdMapping));
    assert_eq!(host.call(end(producer(9, 0), true, 2)), Err(InvalidProducerIdMapping));
    host.runtime.coordinator_mut(HOME).unwrap().set_batch_bytes_max(1_000);
    assert_eq!(host.call(add(FIRST, &(0..250).collect::<Vec<_>>())), Err(TooLarge));
    assert_eq!((host.log.len(), host.describe()), before);
}

#[test]
fn new_ids_are_refused_until_expiry_frees_memory() {
    let mut host = Host::at_epoch(2, 0);
    host.budget = ProducerBudget::new(1 << 20);
    host.reload();
    let new =
        |n: usize| InitProducer { transactional_id: format!("{n:3000}").into(), ..init(None) };
    let accepted = (0..).take_while(|n| host.call(new(*n)).is_ok()).count();
    assert!((300..(1 << 20) / 3_000).contains(&accepted));
    assert_eq!(host.call(new(accepted)), Err(Full));
    assert_eq!(host.call(add(FIRST, &[0])), Ok(()));
    host.log.clear();
    host.runtime.coordinator_mut(HOME).unwrap().set_batch_bytes_max(1 << 15);
    host.advance(WEEK_MS);
    assert!(host.log.len() > 30 && host.log.iter().all(|batch| batch.len() <= 1 << 15));
    assert!(host.call(new(accepted)).is_ok());
}

#[test]
fn known_ids_run_transactions_however_many_ids_the_log_has() {
    let mut host = Host::at_epoch(2, 0);
    let long =
        |text: &str| InitProducer { transactional_id: text.repeat(9_000).into(), ..init(None) };
    host.call(long("a")).unwrap();
    host.budget = ProducerBudget::new(4_000);
    host.reload();
    assert_eq!(host.call(long("b")), Err(Full));
    assert_eq!(host.call(add(FIRST, &Vec::from_iter(0..100))), Ok(()));
    assert_eq!(
        host.call(add(FIRST, &[100])),
        Err(ConcurrentTransactions),
        "partitions have a limit of their own"
    );
    assert_eq!(host.call(end(FIRST, true, 0)), Ok(FIRST));
    assert_eq!(host.call(add(FIRST, &[100])), Ok(()));
}

#[test]
fn list_applies_all_filters() {
    let mut host = ongoing(2, FIRST);
    let other =
        InitProducer { transactional_id: "other".into(), new_producer_id: Some(9), ..init(None) };
    host.call(other).unwrap();
    host.advance(TIMEOUT_MS.cast_unsigned());
    let mut list = |filter: ListTransactions| -> Vec<_> {
        host.call(filter).iter().map(|it| it.producer_id).collect()
    };
    let all = ListTransactions::default;
    assert_eq!(list(all()), [9, 7]);
    assert_eq!(list(ListTransactions { states: Some([Ongoing].into()), ..all() }), [7]);
    assert_eq!(list(ListTransactions { states: Some([].into()), ..all() }), [0_i64; 0]);
    let producer_ids = Some(std::sync::Arc::new([9].into()));
    assert_eq!(list(ListTransactions { producer_ids, ..all() }), [9]);
    // As in Kafka, an id without a transaction counts as one that began at the start of time.
    assert_eq!(list(ListTransactions { older_than_ms: Some(999), ..all() }), [9, 7]);
    assert_eq!(list(ListTransactions { older_than_ms: Some(1_000), ..all() }), [9]);
}
