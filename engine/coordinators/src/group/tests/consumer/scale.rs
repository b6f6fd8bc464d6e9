//! A large group in simulated time, with Kafka's default settings.

use std::collections::BTreeSet;

use super::host::*;
use crate::coordinator::to_batch;
use crate::group::call::{GroupCall, GroupState};

const MEMBERS: usize = 200;
const PARTITIONS: usize = 1_000;
const HEARTBEAT_INTERVAL_MS: u64 = 5_000;
/// How long a client takes to apply a new assignment. Then it confirms it at once, as the Java client and librdkafka do.
const APPLY_MS: u64 = 20;

struct Fleet {
    host: Host,
    clients: Vec<Consumer>,
    /// When each client sends its next heartbeat.
    due: BTreeSet<(u64, usize)>,
    /// The number of partitions that clients have given up.
    revoked: usize,
}

impl Fleet {
    fn new() -> Self {
        let mut host = Host::with(|config| *config = Default::default());
        host.grow_topic("orders", ORDERS, PARTITIONS.try_into().unwrap());
        Self { host, clients: Vec::new(), due: BTreeSet::new(), revoked: 0 }
    }

    fn add(&mut self) {
        self.due.insert((self.host.now_ms, self.clients.len()));
        self.clients.push(Consumer::new(&format!("member-{}", self.clients.len())));
    }

    fn run(&mut self, ms: u64) {
        let end = self.host.now_ms + ms;
        while let Some(&(at, index)) = self.due.first().filter(|(at, _)| *at <= end) {
            self.due.pop_first();
            let wait_ms = at - self.host.now_ms;
            self.host.advance(wait_ms);
            let client = &mut self.clients[index];
            let (before, is_joining) = (indexes(&client.owned), client.epoch() == 0);
            let interval_ms = self.host.poll(client).heartbeat_interval_ms.try_into().unwrap();
            let after = indexes(&client.owned);
            self.revoked += before.iter().filter(|old| after.binary_search(old).is_err()).count();
            let is_new = is_joining || before != after;
            self.due.insert((at + if is_new { APPLY_MS } else { interval_ms }, index));
        }
        let rest_ms = end - self.host.now_ms;
        self.host.advance(rest_ms);
    }

    fn assert_balanced(&mut self) {
        assert_eq!(self.host.group().state, GroupState::Stable);
        let all = self.clients.iter().flat_map(|client| indexes(&client.owned));
        let mut all: Vec<_> = all.collect();
        all.sort_unstable();
        assert!(all.into_iter().eq(0..PARTITIONS.try_into().unwrap()));
        assert!(self.clients.iter().all(|client| (4..=5).contains(&client.count())));
    }
}

#[test]
fn a_large_group_is_assigned_within_three_heartbeat_intervals_and_moves_few_partitions() {
    for gap_ms in [5, 10, 100] {
        let mut fleet = Fleet::new();
        for _ in 0..MEMBERS {
            fleet.run(gap_ms);
            fleet.add();
        }
        // Heartbeats start the computation of the target, revoke partitions, and assign them.
        fleet.run(3 * HEARTBEAT_INTERVAL_MS);
        fleet.assert_balanced();

        fleet.run(HEARTBEAT_INTERVAL_MS);
        fleet.revoked = 0;
        fleet.add();
        fleet.run(2 * HEARTBEAT_INTERVAL_MS + HEARTBEAT_INTERVAL_MS / 5);
        fleet.assert_balanced();
        assert_eq!(fleet.revoked, PARTITIONS / (MEMBERS + 1));
    }
}

#[test]
fn a_crash_between_the_batches_of_a_large_target_is_harmless() {
    let mut fleet = Fleet::new();
    (0..MEMBERS).for_each(|_| fleet.add());
    fleet.run(0);
    let host = &mut fleet.host;
    host.advance(1_000);
    host.coordinator.set_batch_bytes_max(1_000);
    host.auto_commit = false;
    host.send(GroupCall::ConsumerHeartbeat(fleet.clients[1].call()));
    assert!(host.in_flight.len() > 2);
    assert!(host.in_flight.iter().all(|(records, _)| to_batch(records).len() <= 1_000));
    host.commit_one();
    host.auto_commit = true;
    host.reload();
    fleet.due = (0..MEMBERS).map(|index| (host.now_ms, index)).collect();
    fleet.run(2 * HEARTBEAT_INTERVAL_MS);
    fleet.assert_balanced();
}
