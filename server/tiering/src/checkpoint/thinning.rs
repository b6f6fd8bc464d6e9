//! Which checkpoints are deleted. A restore needs a round that is older than the slowest upload, so some rounds of every age stay.

use std::collections::BTreeMap;

use millrace_formats::types::{NodeId, TimestampMs};

use super::format::{Content, ObjectName};

/// Each broker's newest objects stay, because an idle broker writes no others, and one may be corrupt.
const NEWEST_KEPT: usize = 2;
/// A round competes with those in a span of at most this fraction of its age.
const SPANS_PER_AGE: i64 = 4;
/// A round that is further in the future stays until its time approaches, because the clock may be wrong now.
const AHEAD_MS_MAX: i64 = 3_600_000;

/// `names` are sorted. Spans are aligned powers of two, so brokers that decide at different times keep the same rounds.
///
/// A broker also deletes its rounds from before its clock was set back, because their logs end too early for their time.
pub(super) fn obsolete(
    mut names: Vec<ObjectName>,
    broker: NodeId,
    now_ms: TimestampMs,
) -> Vec<ObjectName> {
    let future = names.split_off(
        names.partition_point(|it| (it.content, it.number) <= (Content::Checkpoint, now_ms)),
    );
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
    let own = future
        .into_iter()
        .filter(|name| name.broker == broker && name.number.saturating_sub(now_ms) < AHEAD_MS_MAX);
    names.iter().rev().copied().filter(is_obsolete).chain(own).collect()
}
