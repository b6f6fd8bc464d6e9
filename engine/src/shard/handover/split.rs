//! Divides a call by its partitions, and joins the replies. Its caller has grouped them by their owners, which may have changed since.

use millrace_formats::types::{TopicId, TopicPartition};

use crate::shard::call::{
    Append, AppendReply, BeginVerification, Call, ChangeMirrored, DeleteRecords, FindEpochEnds,
    GetPartitionSizes, GetProducers, GetReplicaPositions, InspectMirrored, ListOffsets, Read,
    Replicate, Reply, SummarizeLogs,
};
use crate::shard::inventory::{CountMarkers, EstimateTimestamps};

/// The items of a call that have the same key.
#[derive(Debug)]
pub struct Part<K> {
    /// The key.
    pub key: K,
    /// The positions of the items in the whole call.
    pub positions: Vec<usize>,
    /// A call with only these.
    pub call: Call,
}

fn group<T, K: PartialEq>(
    items: impl IntoIterator<Item = T>,
    key_of: impl Fn(&T) -> K,
    call: impl Fn(Vec<T>) -> Call,
) -> Vec<Part<K>> {
    let mut groups: Vec<(K, Vec<usize>, Vec<T>)> = Vec::new();
    for (position, item) in items.into_iter().enumerate() {
        let key = key_of(&item);
        let at = groups.iter().position(|(known, ..)| *known == key).unwrap_or_else(|| {
            groups.push((key, Vec::new(), Vec::new()));
            groups.len() - 1
        });
        groups[at].1.push(position);
        groups[at].2.push(item);
    }
    let part = |(key, positions, items)| Part { key, positions, call: call(items) };
    groups.into_iter().map(part).collect()
}

/// The results of the parts in the order of the whole call.
fn in_order<T, L: IntoIterator<Item = T>>(
    parts: Vec<(Vec<usize>, Reply)>,
    mut results: impl FnMut(Reply) -> Option<L>,
) -> Vec<T> {
    let mut all = Vec::new();
    for (positions, reply) in parts {
        all.extend(positions.into_iter().zip(results(reply).expect("all parts have one type")));
    }
    all.sort_unstable_by_key(|(position, _)| *position);
    all.into_iter().map(|(_, result)| result).collect()
}

/// For the calls that are nothing but a list, whose reply is a list as well.
macro_rules! list_calls {
    ($($Call:ident { $list:tt: $item:pat => $id:expr },)+) => {
        impl Call {
            /// Whether the call names a partition that matches. `offsets_topic` looks up the id of `__consumer_offsets`.
            #[inline]
            pub fn names_any(
                &self,
                offsets_topic: impl FnOnce() -> Option<TopicId>,
                mut matches: impl FnMut(TopicPartition) -> bool,
            ) -> bool {
                match self {
                    Self::Append(call) => call.items.iter().any(|it| matches(it.partition)),
                    Self::Read(call) => call.items.iter().any(|it| matches(it.partition)),
                    $(Self::$Call(call) => call.$list.iter().any(|$item| matches($id)),)+
                    other => other.only_partition(offsets_topic).is_some_and(matches),
                }
            }

            /// Divides the call by the keys of its partitions. It must name one at least.
            pub fn split<K: PartialEq>(
                self,
                offsets_topic: impl FnOnce() -> Option<TopicId>,
                key: impl Fn(TopicPartition) -> K,
            ) -> Vec<Part<K>> {
                match self {
                    Self::Append(Append { items, acks, timeout_ms, origin }) => {
                        let call = |items: Vec<_>| Append { items: items.into(), acks, timeout_ms, origin };
                        group(items, |it| key(it.partition), |items| Self::Append(call(items)))
                    }
                    Self::Read(mut whole) => {
                        let items = std::mem::replace(&mut whole.items, Vec::new().into());
                        let call = |items: Vec<_>| Read { items: items.into(), reader: whole.reader.clone(), ..whole };
                        group(items, |it| key(it.partition), |items| Self::Read(call(items)))
                    }
                    $(Self::$Call(call) => {
                        group(call.$list, |$item| key($id), |items| Self::$Call($Call { $list: items }))
                    })+
                    call => {
                        let id = call.only_partition(offsets_topic).expect("it names a partition");
                        vec![Part { key: key(id), positions: Vec::new(), call }]
                    }
                }
            }
        }

        impl Reply {
            /// Joins the replies to the parts of a call, each with its positions.
            #[must_use]
            pub fn join(mut parts: Vec<(Vec<usize>, Self)>) -> Self {
                match parts[0].1 {
                    _ if parts.len() == 1 => parts.remove(0).1,
                    Self::Append(_) => {
                        let mut times = None;
                        let results = in_order(parts, |reply| {
                            let Self::Append(reply) = reply else { return None };
                            times = reply.times.or(times);
                            Some(reply.results)
                        });
                        Self::Append(AppendReply { results: results.into(), times })
                    }
                    Self::Read(_) => {
                        let list = |reply| if let Self::Read(list) = reply { Some(list) } else { None };
                        Self::Read(in_order(parts, list).into())
                    }
                    $(Self::$Call(_) => {
                        let list = |reply| if let Self::$Call(list) = reply { Some(list) } else { None };
                        Self::$Call(in_order(parts, list))
                    })+
                    _ => unreachable!("only lists have several parts"),
                }
            }
        }
    };
}

list_calls! {
    BeginVerification { 0: (id, _) => *id },
    ListOffsets { 0: query => query.partition },
    FindEpochEnds { 0: query => query.partition },
    DeleteRecords { 0: item => item.partition },
    Replicate { items: item => item.partition },
    GetReplicaPositions { 0: id => *id },
    ChangeMirrored { 0: item => item.partition },
    InspectMirrored { 0: id => *id },
    SummarizeLogs { 0: (id, _) => *id },
    GetPartitionSizes { 0: id => *id },
    GetProducers { 0: id => *id },
    EstimateTimestamps { 0: (id, _) => *id },
    CountMarkers { 0: (id, _) => *id },
}

impl Call {
    fn only_partition(
        &self,
        offsets_topic: impl FnOnce() -> Option<TopicId>,
    ) -> Option<TopicPartition> {
        match self {
            Self::Group(call) => {
                Some(TopicPartition { topic_id: offsets_topic()?, partition: call.partition })
            }
            Self::Transaction(call) => Some(call.partition),
            Self::Share(call) => Some(call.partition),
            Self::TruncateLog(call) => Some(call.partition),
            Self::MovePartition(call) => Some(call.partition),
            Self::Tiering(call) => call.partition(),
            _ => None,
        }
    }

    /// Whether earlier appends or share fetches may need this call to complete, here or on another broker.
    #[must_use]
    pub const fn helps_to_drain(&self) -> bool {
        self.is_of_fetcher()
            || matches!(
                self,
                Self::Read(_) | Self::ListOffsets(_) | Self::FindEpochEnds(_) | Self::Tiering(_)
            )
    }

    /// Whether a replica fetcher has made the call. It must not follow a partition, whose new fetcher may have gone further.
    #[must_use]
    pub const fn is_of_fetcher(&self) -> bool {
        matches!(self, Self::Replicate(_) | Self::GetReplicaPositions(_))
    }
}
