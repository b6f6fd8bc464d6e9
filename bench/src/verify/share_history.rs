//! What the members of a share group have received and accepted, and the violations in that.

use std::collections::BTreeMap;
use std::time::Instant;

use serde::Serialize;

use super::expected_state::ExpectedState;
use super::ranges::RangeSet;

/// The report describes this many violations.
const EXAMPLES_MAX: usize = 10;

/// The records of one partition in a response, by their numbers.
pub struct DeliveryEvent {
    pub partition: i32,
    /// When the member began the fetch. A response that is read late may be older than another member's acceptance, so its
    /// arrival proves nothing.
    pub requested_at: Instant,
    pub delivered: RangeSet,
    /// The member has released the others.
    pub accepted: RangeSet,
    /// When the broker had confirmed that. Without an answer, the records may or may not be delivered again.
    pub confirmed_at: Option<Instant>,
    /// Records that were not written to this partition as they arrived.
    pub corrupted: u64,
}

#[derive(Default)]
pub struct ShareHistory {
    events: Vec<DeliveryEvent>,
    /// By partition, whether confirmed or not.
    accepted: BTreeMap<i32, RangeSet>,
}

/// The field `share_group` of `--json`.
#[derive(Debug, Default, Serialize)]
pub struct ShareReport {
    pub deliveries: u64,
    pub released: u64,
    /// Acceptances that the broker has not answered with success.
    pub unconfirmed: u64,
    pub skipped: u64,
    pub delivered_after_acceptance: u64,
    pub corrupted: u64,
    pub examples: Vec<String>,
}

impl ShareReport {
    pub fn is_clean(&self) -> bool {
        self.skipped + self.delivered_after_acceptance + self.corrupted == 0
    }

    /// Returns the number of `records`.
    fn describe(&mut self, partition: i32, records: &RangeSet, problem: &str) -> u64 {
        let ranges = records.iter().take(EXAMPLES_MAX - self.examples.len());
        self.examples.extend(ranges.map(|(from, to)| {
            format!("partition {partition}: records {from} to {} {problem}", to - 1)
        }));
        records.len()
    }
}

impl ShareHistory {
    /// Returns whether a record was accepted for the first time.
    pub fn push(&mut self, event: DeliveryEvent) -> bool {
        let accepted = self.accepted.entry(event.partition).or_default();
        let is_progress = event.accepted.difference(accepted).len() > 0;
        accepted.insert_all(&event.accepted);
        self.events.push(event);
        is_progress
    }

    /// Whether the members have accepted every record that the broker has acknowledged to the producer.
    pub fn is_complete(&self, expected: &ExpectedState) -> bool {
        self.missing(expected).all(|(_, records)| records.len() == 0)
    }

    fn missing(&self, expected: &ExpectedState) -> impl Iterator<Item = (i32, RangeSet)> {
        expected.partitions.iter().map(|(index, partition)| {
            (
                *index,
                partition
                    .acknowledged
                    .difference(self.accepted.get(index).unwrap_or(&RangeSet::default())),
            )
        })
    }

    /// Without `expected`, the members were stopped early, so no record counts as skipped.
    pub fn check(mut self, expected: Option<&ExpectedState>) -> ShareReport {
        let mut report = ShareReport::default();
        self.events.sort_by_key(|event| event.requested_at);
        let mut answers: Vec<_> =
            self.events.iter().filter_map(|event| Some((event.confirmed_at?, event))).collect();
        answers.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        let mut finished: BTreeMap<i32, RangeSet> = BTreeMap::new();
        for event in &self.events {
            while let Some((_, earlier)) = answers.pop_if(|(at, _)| *at < event.requested_at) {
                finished.entry(earlier.partition).or_default().insert_all(&earlier.accepted);
            }
            let pending = event.delivered.difference(finished.entry(event.partition).or_default());
            let repeated = event.delivered.difference(&pending);
            report.delivered_after_acceptance += report.describe(
                event.partition,
                &repeated,
                "were delivered after their acceptance",
            );
            report.deliveries += event.delivered.len();
            report.released += event.delivered.len() - event.accepted.len();
            report.unconfirmed +=
                if event.confirmed_at.is_none() { event.accepted.len() } else { 0 };
            report.corrupted += event.corrupted;
        }
        for (partition, records) in expected.into_iter().flat_map(|it| self.missing(it)) {
            report.skipped += report.describe(partition, &records, "were skipped");
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The records from 0 that are delivered and accepted, and the seconds of the request and of the confirmation.
    type Step = (u64, u64, u64, Option<u64>);

    /// Returns how many of ten records were skipped, and how many were delivered after their acceptance.
    fn violations(steps: &[Step]) -> (u64, u64) {
        let start = millrace_client::clock::now();
        let time = |seconds| start + Duration::from_secs(seconds);
        let first = |count| {
            let mut set = RangeSet::default();
            set.insert(0, count);
            set
        };
        let mut expected = ExpectedState::new(1, "t", &BTreeMap::new());
        expected.partitions.entry(0).or_default().acknowledge(0, 10, None);
        let mut history = ShareHistory::default();
        for &(delivered, accepted, requested, confirmed) in steps {
            history.push(DeliveryEvent {
                partition: 0,
                requested_at: time(requested),
                delivered: first(delivered),
                accepted: first(accepted),
                confirmed_at: confirmed.map(time),
                corrupted: 0,
            });
        }
        let report = history.check(Some(&expected));
        assert_eq!(report.is_clean(), report.examples.is_empty());
        (report.skipped, report.delivered_after_acceptance)
    }

    #[test]
    fn records_that_are_never_delivered_or_do_not_return_are_skipped() {
        assert_eq!(violations(&[]), (10, 0));
        assert_eq!(violations(&[(10, 7, 0, Some(1))]), (3, 0));
    }

    #[test]
    fn only_an_earlier_confirmation_forbids_a_delivery() {
        assert_eq!(violations(&[(10, 10, 2, Some(3)), (6, 4, 0, Some(1))]), (0, 4));
        assert_eq!(violations(&[(6, 4, 0, None), (10, 10, 2, Some(3))]), (0, 0));
        assert_eq!(violations(&[(10, 10, 1, Some(2)), (6, 4, 0, None)]), (0, 0));
    }
}
