//! Checks that exactly the values of committed transactions are visible, and only after the commit.

use super::anomaly::{Anomaly, AnomalyKind};
use super::index::{HistoryIndex, SentValue};
use super::{Completion, Step, Value};

pub(super) fn check(index: &HistoryIndex<'_>, anomalies: &mut Vec<Anomaly>) {
    anomalies
        .extend(index.values.iter().filter_map(|(value, sent)| check_value(index, *value, sent)));
    for (number, operation) in index.history.operations.iter().enumerate() {
        // Visible values of a zombie that was refused are aborted reads.
        let may_have_committed = operation.completion != Completion::Failed;
        if operation.is_zombie && may_have_committed && index.is_committed[number] {
            let details = "a transaction was committed after the next producer had started".into();
            anomalies.push(Anomaly::new(AnomalyKind::UnfencedZombie, details, &[number]));
        }
        let find =
            |is_visible| operation.sent_values().find(|it| index.is_visible(*it) == is_visible);
        if let Some((visible, missing)) = find(true).zip(find(false)) {
            let details = format!("{visible} is visible, but {missing} is not");
            anomalies.push(Anomaly::new(AnomalyKind::TornTransaction, details, &[number]));
        }
    }
    for (number, step) in index.history.steps() {
        let details = match *step {
            Step::ReachEnd { partition, last_stable_offset, high_watermark }
                if last_stable_offset < high_watermark =>
            {
                let place = index.history.place(partition, last_stable_offset);
                format!("the last stable offset stays at {place}, below {high_watermark}")
            }
            Step::FindUnstableOffsets => {
                let group = index.history.operations[number].group.as_deref().unwrap_or_default();
                format!("the offsets of group `{group}` stay unstable")
            }
            _ => continue,
        };
        let mut operations = Vec::from_iter(blocking_writer(index, step));
        operations.push(number);
        anomalies.push(Anomaly::new(AnomalyKind::HangingTransaction, details, &operations));
    }
}

/// The transaction whose record is at the last stable offset.
fn blocking_writer(index: &HistoryIndex<'_>, step: &Step) -> Option<usize> {
    let &Step::ReachEnd { partition, last_stable_offset, .. } = step else { return None };
    let mut sent = index.values.values().filter(|sent| sent.partition == partition);
    sent.find(|sent| sent.offset.is_some_and(|(offset, _)| offset == last_stable_offset))
        .map(|sent| sent.writer)
}

fn check_value(index: &HistoryIndex<'_>, value: Value, sent: &SentValue) -> Option<Anomaly> {
    let writer = &index.history.operations[sent.writer];
    let offset = sent.offset.map_or(i64::MAX, |(offset, _)| offset);
    let anomaly = |kind, problem: &str, witness: Option<usize>| {
        let details =
            format!("{value} at {} {problem}", index.history.place(sent.partition, offset));
        Some(Anomaly::new(kind, details, &[sent.writer, witness.unwrap_or(sent.writer)]))
    };
    match (sent.first_read, writer.completion) {
        (Some((_, reader)), Completion::Failed) => {
            anomaly(AnomalyKind::AbortedRead, "was read, but its transaction failed", Some(reader))
        }
        (Some((at, reader)), _) if writer.commit_requested_at.is_none_or(|commit| at < commit) => {
            anomaly(AnomalyKind::PrematureRead, "was read before the commit", Some(reader))
        }
        (None, Completion::Succeeded) => match index.visible[sent.partition].range(offset..).next()
        {
            Some((_, (_, reader))) => {
                anomaly(AnomalyKind::LostValue, "was committed, but is missing", Some(*reader))
            }
            None => anomaly(AnomalyKind::UnseenValue, "was committed, but never read", None),
        },
        _ => None,
    }
}
