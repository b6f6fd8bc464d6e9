//! Checks that each process writes and reads a partition in order.

use std::collections::BTreeMap;

use super::anomaly::{Anomaly, AnomalyKind};
use super::index::HistoryIndex;
use super::{PartitionNumber, Step};

/// How far a process has come in a partition.
#[derive(Default)]
struct Progress {
    /// The offset after the last record that it has read.
    position: i64,
    /// The operation that has set the position.
    positioned_by: Option<usize>,
    /// The offset and the operation of its last write.
    last_sent: Option<(i64, usize)>,
}

pub(super) fn check(index: &HistoryIndex<'_>, anomalies: &mut Vec<Anomaly>) {
    let history = index.history;
    let mut all: BTreeMap<(u64, PartitionNumber), Progress> = BTreeMap::new();
    for (number, step) in history.steps() {
        let process = history.operations[number].process;
        match *step {
            Step::Send { partition, value, .. } => {
                let Some((offset, _)) = index.values[&value].offset else { continue };
                let progress = all.entry((process, partition)).or_default();
                if let Some((last, earlier)) = progress.last_sent.replace((offset, number))
                    && offset < last
                {
                    let place = history.place(partition, offset);
                    let details = format!("{value} at {place} was sent after the record at {last}");
                    anomalies.push(Anomaly::new(
                        AnomalyKind::ReorderedSend,
                        details,
                        &[earlier, number],
                    ));
                }
            }
            Step::Seek { partition, offset } => {
                let progress = all.entry((process, partition)).or_default();
                (progress.position, progress.positioned_by) = (offset, Some(number));
            }
            Step::Poll { partition, ref records, .. } => {
                let progress = all.entry((process, partition)).or_default();
                for (offset, _) in records {
                    anomalies.extend(check_poll(index, progress, (partition, *offset), number));
                    (progress.position, progress.positioned_by) =
                        (offset.saturating_add(1), Some(number));
                }
            }
            Step::ReachEnd { partition, .. } => {
                let position = all.entry((process, partition)).or_default().position;
                for (offset, (value, reader)) in index.visible[partition].range(position..) {
                    let place = history.place(partition, *offset);
                    let details = format!("{value} at {place} was read, but is missing in the end");
                    anomalies.push(Anomaly::new(
                        AnomalyKind::LostValue,
                        details,
                        &[*reader, number],
                    ));
                }
            }
            Step::CommitOffset { .. } | Step::FetchOffset { .. } | Step::FindUnstableOffsets => {}
        }
    }
}

fn check_poll(
    index: &HistoryIndex<'_>,
    progress: &Progress,
    (partition, offset): (PartitionNumber, i64),
    reader: usize,
) -> Option<Anomaly> {
    let (position, earlier) = (progress.position, progress.positioned_by.unwrap_or(reader));
    if offset < position {
        let details =
            format!("{} was read at position {position}", index.history.place(partition, offset));
        return Some(Anomaly::new(AnomalyKind::RewindingPoll, details, &[earlier, reader]));
    }
    let (skipped, (value, _)) = index.visible[partition].range(position..offset).next()?;
    let place = index.history.place(partition, *skipped);
    let details = format!("{value} at {place} was skipped between {position} and {offset}");
    let writer = index.values.get(value).map_or(reader, |sent| sent.writer);
    Some(Anomaly::new(AnomalyKind::SkippingPoll, details, &[earlier, reader, writer]))
}
