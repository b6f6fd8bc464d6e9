//! Spreads replicas evenly over places, which are log directories or shards.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use millrace_formats::persistent_map::PersistentMap;
use millrace_formats::types::NodeId;

/// The number of replicas in each place, in total (`None`) and by preferred leader. A clone is cheap.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Loads<P: Ord>(PersistentMap<(P, Option<NodeId>), usize>);

impl<P: Copy + Ord + Default> Loads<P> {
    /// The number of replicas in a place.
    pub(super) fn replicas(&self, place: P) -> usize {
        self.count((place, None))
    }

    fn count(&self, key: (P, Option<NodeId>)) -> usize {
        self.0.get(&key).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, place: P, leader: NodeId) {
        for key in [(place, None), (place, Some(leader))] {
            self.0.insert(key, self.count(key) + 1);
        }
    }

    pub(super) fn remove(&mut self, place: P, leader: NodeId) {
        for key in [(place, None), (place, Some(leader))] {
            match self.count(key) {
                0 | 1 => self.0.remove(&key),
                count => self.0.insert(key, count - 1),
            };
        }
    }

    /// Chooses places for new replicas of one topic, which have these preferred `leaders`, and counts them. `placed` has the place and the
    /// preferred leader of the topic's other replicas. The first of equally good places wins. Returns nothing if there are no places.
    ///
    /// The balance of the topic comes before that of the total, because one topic often has most of the traffic. All leaders are treated
    /// alike, so brokers with the same replicas make the same choice.
    pub(super) fn spread(
        &mut self,
        places: &[P],
        placed: impl Iterator<Item = (P, NodeId)>,
        leaders: &[NodeId],
    ) -> Vec<P> {
        let Some(first) = places.first() else { return Vec::new() };
        let mut topic = Self::default();
        placed.for_each(|(place, leader)| topic.add(place, leader));
        let mut chosen = vec![*first; leaders.len()];
        let mut by_leader: BTreeMap<NodeId, Vec<&mut P>> = BTreeMap::new();
        for (leader, choice) in leaders.iter().zip(&mut chosen) {
            by_leader.entry(*leader).or_default().push(choice);
        }
        for (leader, choices) in by_leader {
            let load = |total: &Self, topic: &Self, place| {
                let [led, led_in_topic] = [total, topic].map(|it| it.count((place, Some(leader))));
                (led_in_topic, topic.replicas(place), led + total.replicas(place), led)
            };
            let candidate =
                |(rank, place): (usize, &P)| Reverse((load(self, &topic, *place), rank, *place));
            let mut lightest: BinaryHeap<_> = places.iter().enumerate().map(candidate).collect();
            let mut taken = Vec::with_capacity(choices.len());
            while taken.len() < choices.len()
                && let Some(Reverse(((round, ..), rank, place))) = lightest.pop()
            {
                self.add(place, leader);
                topic.add(place, leader);
                taken.push((round, rank, place));
                lightest.push(Reverse((load(self, &topic, place), rank, place)));
            }
            // In this order, other topics influence only the last round, which does not reach every place.
            taken.sort_unstable();
            choices.into_iter().zip(taken).for_each(|(choice, (.., place))| *choice = place);
        }
        chosen
    }
}
