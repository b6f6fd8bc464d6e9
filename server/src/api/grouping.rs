//! Groups partitions by topic, as requests and responses list them.

use std::collections::BTreeMap;

/// Sorts the topics, and keeps the order of their partitions.
pub(super) fn by_topic<T: Ord, P>(
    items: impl IntoIterator<Item = (T, P)>,
) -> impl Iterator<Item = (T, Vec<P>)> {
    let mut topics = BTreeMap::<T, Vec<P>>::new();
    for (topic, partition) in items {
        topics.entry(topic).or_default().push(partition);
    }
    topics.into_iter()
}
