//! Partitions as clients name them, and Kafka's default partitioner.

use std::collections::BTreeMap;
use std::fmt;

use millrace_formats::codec::Str;
#[doc(inline)]
pub use millrace_formats::partitioner::partition_for_key;

/// A partition of a topic that is identified by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedPartition {
    /// The name of the topic.
    pub topic: String,
    /// The index within the topic.
    pub index: i32,
}

impl NamedPartition {
    /// Partition `index` of `topic`.
    pub fn new(topic: &str, index: i32) -> Self {
        Self { topic: topic.to_owned(), index }
    }
}

impl fmt::Display for NamedPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// Groups items by the topic of their partition, as requests do. `topic` builds the element for a topic from its items.
pub fn by_topic<'a, Item, Topic>(
    items: impl IntoIterator<Item = (&'a NamedPartition, Item)>,
    topic: impl Fn(Str, Vec<Item>) -> Topic,
) -> Vec<Topic> {
    let mut topics: BTreeMap<&str, Vec<Item>> = BTreeMap::new();
    for (partition, item) in items {
        topics.entry(&partition.topic).or_default().push(item);
    }
    topics.into_iter().map(|(name, items)| topic(name.into(), items)).collect()
}
