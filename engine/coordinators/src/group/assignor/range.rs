//! The `range` assignor. Its result is the same as Kafka's.

use super::{Assignment, Subscriptions};

/// Divides each topic into consecutive ranges, one per subscriber. The first subscribers get the longer ranges.
pub(super) fn assign(subscriptions: &Subscriptions) -> Vec<Assignment> {
    let mut assignments = vec![Assignment::new(); subscriptions.member_count];
    for pool in &subscriptions.pools {
        let subscribers = i32::try_from(pool.subscribers.len()).unwrap_or(i32::MAX);
        for &(topic, count) in &pool.topics {
            let mut start = 0;
            for (rank, &member) in (0..count).zip(&pool.subscribers) {
                let end = start + count / subscribers + i32::from(rank < count % subscribers);
                assignments[member].insert(topic, (start..end).collect());
                start = end;
            }
        }
    }
    assignments
}
