//! Checks that the offsets of copy loops match their output: each record below the offset has one visible copy, and no other has any.

use std::collections::{BTreeMap, BTreeSet};

use super::anomaly::{Anomaly, AnomalyKind};
use super::index::HistoryIndex;
use super::{PartitionNumber, Step, Value};

/// What the committed transactions of a group have written.
#[derive(Default)]
struct GroupOutput {
    offsets: BTreeSet<(PartitionNumber, i64)>,
    /// The operations with a visible copy of each value.
    copiers: BTreeMap<Value, Vec<usize>>,
    /// The operations that have tried to commit each offset.
    attempts: BTreeMap<(PartitionNumber, i64), Vec<usize>>,
}

pub(super) fn check(index: &HistoryIndex<'_>, anomalies: &mut Vec<Anomaly>) {
    let history = index.history;
    let group_of = |number: usize| history.operations[number].group.as_deref().unwrap_or_default();
    let mut groups: BTreeMap<&str, GroupOutput> = BTreeMap::new();
    for (number, step) in history.steps() {
        let output = groups.entry(group_of(number)).or_default();
        match *step {
            Step::Send { value, copy_of: Some(original), .. } if index.is_visible(value) => {
                output.copiers.entry(original).or_default().push(number);
            }
            Step::CommitOffset { partition, offset } => {
                output.attempts.entry((partition, offset)).or_default().push(number);
                output.offsets.extend(index.is_committed[number].then_some((partition, offset)));
            }
            _ => {}
        }
    }
    for (number, step) in history.steps() {
        let &Step::FetchOffset { partition, offset, is_final } = step else { continue };
        let (group, place) = (group_of(number), history.place(partition, offset));
        let output = &groups[group];
        let mut report = |problem: String, others: Option<&Vec<usize>>| {
            let operations: Vec<_> =
                others.into_iter().flatten().copied().chain([number]).collect();
            let details = format!("group `{group}` is at {place}, {problem}");
            anomalies.push(Anomaly::new(AnomalyKind::OffsetMismatch, details, &operations));
        };
        if offset != 0 && !output.offsets.contains(&(partition, offset)) {
            let problem = "which no committed transaction has written".to_owned();
            report(problem, output.attempts.get(&(partition, offset)));
        }
        for (at, (value, _)) in index.visible[partition].iter().take_while(|_| is_final) {
            let copiers = output.copiers.get(value);
            let copies = copiers.map_or(0, Vec::len);
            if copies != usize::from(*at < offset) {
                report(format!("but {value} at {at} has {copies} visible copies"), copiers);
            }
        }
    }
}
