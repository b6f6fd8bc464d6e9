//! The conditions that only show over time. Their thresholds are those of the alerts `MillraceFrequentElections`, `MillraceProduceSlow`
//! and `KafkaConsumerGroupRebalancing`.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use millrace_coordinators::group::GroupState;
use millrace_engine::shard::inventory::ListGroups;
use millrace_formats::types::{LeaderEpoch, Nanos, ShardId};

use super::{Broker, on_shard};

const MINUTE_MS: u64 = 60_000;
const EPOCH_INTERVAL_MS: u64 = 2_000;
const ELECTION_MINUTES: u64 = 15;
const ELECTIONS_MAX: usize = 6;
const REBALANCE_MINUTES: u32 = 10;
/// Requests have to be slow in two such periods in a row.
const LATENCY_MINUTES: usize = 5;
const SLOW_NS: u64 = 500_000_000;

/// A count of durable Produce requests.
#[derive(Clone, Copy, Default)]
struct Requests {
    all: u64,
    slow: u64,
}

/// The history of one shard.
#[derive(Default)]
pub(super) struct Trends {
    epoch: Option<LeaderEpoch>,
    elections: VecDeque<Nanos>,
    /// The totals of each minute, beginning with the latest.
    requests: [Requests; 2 * LATENCY_MINUTES + 1],
    /// For how many minutes each group has been rebalancing. Shard 0 has all, because groups move between shards.
    rebalances: BTreeMap<Arc<str>, u32>,
}

struct Summary {
    elections: usize,
    periods: [Requests; 2],
    rebalancing: usize,
}

impl Trends {
    /// An election can take many epochs, so only changes count.
    fn note_epoch(&mut self, epoch: LeaderEpoch, now: Nanos) {
        if self.epoch.replace(epoch).is_some_and(|last| last != epoch) {
            self.elections.push_back(now);
        }
        self.elections.retain(|it| now.ms_since(*it) < ELECTION_MINUTES * MINUTE_MS);
    }

    fn note_minute(&mut self, totals: Requests, rebalancing: Vec<Arc<str>>) {
        self.requests.rotate_right(1);
        self.requests[0] = totals;
        let aged = rebalancing.into_iter().map(|group| {
            let minutes = self.rebalances.get(&group).map_or(1, |it| it.saturating_add(1));
            (group, minutes)
        });
        self.rebalances = aged.collect();
    }

    fn summary(&self) -> Summary {
        let periods = [0, LATENCY_MINUTES].map(|age| {
            let (end, start) = (self.requests[age], self.requests[age + LATENCY_MINUTES]);
            Requests {
                all: end.all.saturating_sub(start.all),
                slow: end.slow.saturating_sub(start.slow),
            }
        });
        let rebalancing = self.rebalances.values().filter(|it| **it >= REBALANCE_MINUTES).count();
        Summary { elections: self.elections.len(), periods, rebalancing }
    }
}

/// Begins to keep the history of a shard.
pub(crate) fn watch(broker: &Rc<Broker>) {
    let env = broker.client.env();
    env.spawn(watch_minutes(Rc::clone(broker)));
    if broker.client.shard() == 0 && !broker.metadata_owner.is_single_node() {
        env.spawn(watch_elections(Rc::clone(broker)));
    }
}

async fn watch_elections(broker: Rc<Broker>) {
    let env = broker.client.env();
    while !broker.client.is_stopping() {
        broker.trends.borrow_mut().note_epoch(broker.image().provenance.epoch, env.now());
        env.sleep_until(env.now().plus_ms(EPOCH_INTERVAL_MS)).await;
    }
}

async fn watch_minutes(broker: Rc<Broker>) {
    let env = broker.client.env();
    loop {
        env.sleep_until(env.now().plus_ms(MINUTE_MS)).await;
        if broker.client.is_stopping() {
            return;
        }
        let mut rebalancing = Vec::new();
        if broker.client.shard() == 0 {
            let _inventory = broker.client.begin_inventory().await;
            for shard in 0..broker.client.shards() {
                rebalancing.extend(rebalancing_groups(&broker, shard).await);
            }
        }
        let latency = &broker.stages.borrow().produce.total;
        let slow = latency.buckets().filter(|(ns, _)| *ns > SLOW_NS).map(|(_, count)| count).sum();
        broker
            .trends
            .borrow_mut()
            .note_minute(Requests { all: latency.count(), slow }, rebalancing);
    }
}

async fn rebalancing_groups(broker: &Broker, shard: ShardId) -> Vec<Arc<str>> {
    use GroupState::{Assigning, CompletingRebalance, PreparingRebalance, Reconciling};
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let slice = broker.client.call(shard, ListGroups { after }).await;
        let rebalancing = slice.items.into_iter().filter(|it| {
            matches!(it.state, PreparingRebalance | CompletingRebalance | Assigning | Reconciling)
        });
        found.extend(rebalancing.map(|it| it.group_id));
        after = slice.next;
        if after.is_none() {
            return found;
        }
    }
}

/// The lines that the history of all shards contributes to `conditions.rs`.
pub(super) async fn conditions(broker: &Rc<Broker>) -> Vec<String> {
    let ask =
        |shard| on_shard(broker, shard, |it| std::future::ready(it.trends.borrow().summary()));
    let calls: Vec<_> = (0..broker.client.shards()).map(ask).collect();
    let mut shards = Vec::new();
    for call in calls {
        shards.push(call.await);
    }
    judge(&shards)
}

fn judge(shards: &[Summary]) -> Vec<String> {
    let mut lines = Vec::new();
    let elections: usize = shards.iter().map(|it| it.elections).sum();
    if elections > ELECTIONS_MAX {
        lines.push(format!("frequent-elections=saw {elections} in {ELECTION_MINUTES} minutes"));
    }
    let [latest, earlier] = [0, 1].map(|period| Requests {
        all: shards.iter().map(|it| it.periods[period].all).sum(),
        slow: shards.iter().map(|it| it.periods[period].slow).sum(),
    });
    if [latest, earlier].iter().all(|it| it.slow * 100 > it.all) {
        let Requests { all, slow } = latest;
        lines.push(format!("slow-produce={slow} of {all} in {LATENCY_MINUTES} minutes"));
    }
    let rebalancing: usize = shards.iter().map(|it| it.rebalancing).sum();
    if rebalancing > 0 {
        lines.push(format!("long-rebalances={rebalancing}"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(trends: &Trends) -> Vec<String> {
        judge(&[trends.summary(), Trends::default().summary()])
    }

    #[test]
    fn seventh_election_is_reported_until_the_first_is_old() {
        let mut trends = Trends::default();
        for minute in 0..=7_u8 {
            assert!(lines(&trends).is_empty());
            trends
                .note_epoch((minute * 10).into(), Nanos(0).plus_ms(u64::from(minute) * MINUTE_MS));
        }
        assert_eq!(lines(&trends), ["frequent-elections=saw 7 in 15 minutes"]);
        trends.note_epoch(70, Nanos(0).plus_ms(16 * MINUTE_MS));
        assert!(lines(&trends).is_empty());
    }

    #[test]
    fn only_lasting_latency_is_reported() {
        let (mut trends, mut totals) = (Trends::default(), Requests::default());
        let mut minute = |slow: u64| {
            totals = Requests { all: totals.all + 100, slow: totals.slow + slow };
            trends.note_minute(totals, Vec::new());
            lines(&trends)
        };
        assert!(minute(100).is_empty());
        assert!((0..12).all(|_| minute(1).is_empty()));
        assert!((0..5).all(|_| minute(2).is_empty()));
        assert_eq!(minute(2), ["slow-produce=10 of 500 in 5 minutes"]);
        assert!((0..5).any(|_| minute(0).is_empty()));
    }

    #[test]
    fn rebalance_that_ends_is_forgotten() {
        let mut trends = Trends::default();
        for minute in 0..12 {
            let groups = ["stuck", if minute == 5 { "other" } else { "restarted" }];
            trends.note_minute(Requests::default(), groups.map(Arc::from).to_vec());
            assert_eq!(lines(&trends).is_empty(), minute < 9);
        }
        assert_eq!(lines(&trends), ["long-rebalances=1"]);
    }
}
