//! Coordinators that move to replicas with more or less of the uncommitted log.

use std::collections::BTreeMap;

use super::harness::{Host, add, end, init, partitions, producer};
use crate::coordinator::{ProducerIdAndEpoch, Token};
use crate::transaction::{TransactionReply, TransactionState};

#[test]
fn loaded_outcome_is_acted_on_only_when_it_is_committed() {
    let mut host = Host::at_epoch(2, 0);
    host.call(add(producer(7, 0), &[0, 1])).unwrap();
    host.start(end(producer(7, 0), true, 2));
    host.reload();
    assert!(host.sends.is_empty(), "the next leader could lack the outcome, and abort");
    host.settle();
    let markers = &host.written[0];
    assert_eq!((markers.producer, markers.end.commit), (producer(7, 1), true));
    assert_eq!((&markers.partitions, markers.transaction_version), (&partitions(&[0, 1]), 2));
    assert_eq!(markers.end.coordinator_epoch, host.leader_epoch);
    assert_eq!(host.describe().unwrap().state, TransactionState::CompleteCommit);
}

/// A producer of version 2 that repeats each call until it has an answer.
#[derive(Default)]
struct Client {
    producer: Option<ProducerIdAndEpoch>,
    /// The next partition to add. After 0 and 1, the transaction ends.
    next_partition: i32,
    call: Option<Token>,
    /// By the epoch of a transaction: the partitions that it may have written to, and the outcome that was acknowledged.
    transactions: BTreeMap<i16, (Vec<i32>, Option<bool>)>,
}

impl Client {
    fn step(&mut self, host: &mut Host) {
        let Some(token) = self.call else {
            self.call = Some(match self.producer {
                None => host.start(init(None)),
                Some(it) if self.next_partition < 2 => host.start(add(it, &[self.next_partition])),
                Some(it) => host.start(end(it, it.epoch % 3 != 0, 2)),
            });
            return;
        };
        let Some(reply) = host.reply(token) else { return };
        self.call = None;
        let epoch = self.producer.map_or(-1, |producer| producer.epoch);
        match reply {
            Ok(TransactionReply::Init(Ok(first))) => self.producer = Some(first),
            Ok(TransactionReply::Add(Ok(()))) => {
                self.transactions.entry(epoch).or_default().0.push(self.next_partition);
                self.next_partition += 1;
            }
            Ok(TransactionReply::End(Ok(next))) => {
                self.transactions.entry(epoch).or_default().1 = Some(epoch % 3 != 0);
                (self.producer, self.next_partition) = (Some(next), 0);
            }
            _ => {}
        }
    }
}

#[test]
fn every_added_partition_gets_the_one_outcome_whenever_the_coordinator_crashes() {
    let mut outcomes_told = 0;
    for mut seed in 0..50_u64 {
        let mut random = |below: usize| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            usize::try_from(seed >> 33).unwrap() % below
        };
        let (mut host, mut client) = (Host::new(2), Client::default());
        for _ in 0..250 {
            match random(40) {
                0..=3 => host.crash(random(host.uncommitted + 1)),
                4 => (client.producer, client.next_partition, client.call) = (None, 0, None),
                5..=8 => host.advance(random(200).try_into().unwrap()),
                9..=14 => drop(host.write_markers(&[random(6).try_into().unwrap()])),
                15..=21 => drop(host.commit_one()),
                _ => client.step(&mut host),
            }
        }
        host.crash(host.uncommitted);
        host.settle();
        host.advance(10_000);
        host.settle();
        for (epoch, (added, told)) in &client.transactions {
            let markers = || host.written.iter().filter(|it| it.producer.epoch == epoch + 1);
            let outcome = told.or(markers().next().map(|it| it.end.commit));
            assert!(markers().all(|it| Some(it.end.commit) == outcome), "epoch {epoch}");
            for partition in partitions(added) {
                assert!(markers().any(|it| it.partitions.contains(&partition)), "epoch {epoch}");
            }
            outcomes_told += usize::from(told.is_some());
        }
    }
    assert!(outcomes_told > 40, "only {outcomes_told} transactions have ended");
}
