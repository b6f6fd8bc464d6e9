//! Finds committed transactions that have read each other's values (G1c).

use std::collections::BTreeSet;

use super::Step;
use super::anomaly::{Anomaly, AnomalyKind};
use super::index::HistoryIndex;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Visit {
    Pending,
    OnPath,
    Done,
}

/// Searches depth first, without recursion, since chains of dependencies are as long as the history. Reports one cycle per search.
pub(super) fn check(index: &HistoryIndex<'_>, anomalies: &mut Vec<Anomaly>) {
    let mut visits = vec![Visit::Pending; index.history.operations.len()];
    for start in 0..visits.len() {
        if visits[start] != Visit::Pending {
            continue;
        }
        visits[start] = Visit::OnPath;
        let (mut path, mut cycle) = (vec![(start, dependencies(index, start))], None);
        while let Some((reader, writers)) = path.last_mut() {
            let Some(writer) = writers.pop_first() else {
                visits[*reader] = Visit::Done;
                path.pop();
                continue;
            };
            match visits[writer] {
                Visit::Pending => {
                    visits[writer] = Visit::OnPath;
                    path.push((writer, dependencies(index, writer)));
                }
                Visit::OnPath if cycle.is_none() => {
                    let members = path.iter().map(|(number, _)| *number);
                    cycle = Some(members.skip_while(|it| *it != writer).collect::<Vec<_>>());
                }
                Visit::OnPath | Visit::Done => {}
            }
        }
        anomalies.extend(cycle.map(|cycle| {
            let details =
                format!("each of {} transactions has read a value of the next", cycle.len());
            Anomaly::new(AnomalyKind::ReadCycle, details, &cycle)
        }));
    }
}

/// The other transactions whose values a committed one has read.
fn dependencies(index: &HistoryIndex<'_>, reader: usize) -> BTreeSet<usize> {
    let steps = index.history.operations[reader].steps.iter();
    let polled = steps.filter(|_| index.is_committed[reader]).flat_map(|step| match step {
        Step::Poll { records, .. } => &records[..],
        _ => &[],
    });
    let writers = polled.filter_map(|(_, value)| Some(index.values.get(value)?.writer));
    writers.filter(|writer| *writer != reader).collect()
}
