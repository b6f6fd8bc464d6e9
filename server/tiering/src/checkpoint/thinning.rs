//! Which checkpoints are deleted. A restore needs a round that is older than the slowest upload, so some rounds of every age stay.

use std::collections::BTreeMap;

use super::format::{Content, ObjectName};

/// Each broker's newest objects stay, because an idle broker writes no others, and one may be corrupt.
const NEWEST_KEPT: usize = 2;
/// A round competes with those in a span of at most this fraction of its age.
const SPANS_PER_AGE: i64 = 4;

/// `names` are sorted. Spans are aligned powers of two, so brokers that decide at different times keep the same rounds.
pub(super) fn obsolete(names: &[ObjectName]) -> Vec<ObjectName> {
    let mut rounds = BTreeMap::<i64, usize>::new();
    for name in names.iter().filter(|name| name.content == Content::Checkpoint) {
        *rounds.entry(name.number).or_default() += 1;
    }
    let newest = rounds.keys().next_back().copied().unwrap_or_default();
    let is_best = |time: i64| {
        let mask = (1_i64 << ((newest - time) / SPANS_PER_AGE).max(1).ilog2()) - 1;
        let best = rounds.range(time & !mask..=time | mask).max_by_key(|(_, brokers)| **brokers);
        best.is_some_and(|(best, _)| *best == time)
    };
    let mut counts = BTreeMap::<_, usize>::new();
    let is_obsolete = |name: &ObjectName| {
        let count = counts.entry((name.content, name.broker)).or_default();
        *count += 1;
        *count > NEWEST_KEPT && (name.content == Content::Metadata || !is_best(name.number))
    };
    names.iter().rev().copied().filter(is_obsolete).collect()
}
