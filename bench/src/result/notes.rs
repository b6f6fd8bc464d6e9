//! Caveats that a reader has to know to interpret a result.

use super::{DiskLimitSummary, RunResult};
use crate::batch::compression::CompressionType;
use crate::client::client_kind::ClientKind;
use crate::client::outcome::RunOutcome;
use crate::units::format;

/// The smallest share of records sent late by the load generator that is mentioned.
const LATE_SENDS_SHARE_REPORTED: f64 = 0.001;
/// The broker counts requests in a slightly different window than the load generator.
const REQUEST_COUNT_TOLERANCE: f64 = 1.1;
/// The journal of a file system does not explain disk writes that exceed those of the broker by this factor.
const FOREIGN_DISK_WRITES_FACTOR: f64 = 10.0;
const FOREIGN_DISK_BYTES_PER_S_MIN: f64 = 10e6;

pub fn notes(result: &RunResult, outcome: &RunOutcome) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(reason) = &result.incomplete_reason {
        notes.push(format!("the run ended early: {reason}"));
    }
    if result.acknowledged_nothing() {
        notes.push("the target acknowledged no record".into());
    }
    let target = &result.target;
    if let Some(limit) = &target.disk_limit {
        notes.push(disk_limit_note(limit, &[&target.durability.guarantee]));
    }
    if target.durability.guarantee == "memory" {
        notes.push("the data of the broker is in memory, where flushes cost nothing, so these results do not apply to a broker on a disk".into());
    }
    notes.extend(other_clients_note(result));
    notes.extend(busy_disks_note(result));
    notes.extend(workload_notes(result, outcome));
    if result.reconnects > 0 {
        notes.push(format!("reconnected {} times", result.reconnects));
    }
    if result.unsent > 0 {
        notes.push(format!(
            "the target fell behind: {} scheduled records had not been sent at the end, and the latencies do not include them",
            result.unsent
        ));
    }
    notes.extend(client_note(result));
    if let Err(Some(reason)) = &outcome.stages {
        notes.push(reason.clone());
    }
    notes
}

/// What the limit of the disk means for a target with these durability guarantees.
pub fn disk_limit_note(limit: &DiskLimitSummary, guarantees: &[&str]) -> String {
    let mut note = format!("the broker could write at most {} to its disk", limit.limit);
    if !limit.includes_page_cache && guarantees.contains(&"page-cache") {
        note += ", but cgroup v1 does not limit the kernel when it writes records that were acknowledged from the page cache";
    }
    note
}

fn workload_notes(result: &RunResult, outcome: &RunOutcome) -> Vec<String> {
    let workload = &result.workload;
    let mut notes = Vec::new();
    if workload.load_model == "closed" && workload.producers > 0 {
        notes.push(
            "closed loop: producers wait for responses before they send more, so the latencies do not include queueing (coordinated omission)"
                .into(),
        );
    }
    if workload.acks == 0 {
        notes.push("acks=0: latencies end when the request is written to the socket".into());
    }
    if workload.consumers > 0 && workload.producers > 0 && outcome.is_untracked {
        notes.push("the end-to-end latency of this workload cannot be measured".into());
    }
    if workload.client != ClientKind::Builtin {
        let name = workload.client.name();
        notes.push(format!("{name} generated the load: the service time includes its queue and linger.ms, and it decides by itself how to batch records and when to reconnect"));
    } else if workload.compression != CompressionType::None {
        notes.push("each batch was compressed once and sent many times: the client CPU does not include compression, and consumed bytes are compressed bytes".into());
    }
    notes
}

/// Offsets miss topics that were deleted during the run, and only millrace counts requests, so both are used.
fn other_clients_note(result: &RunResult) -> Option<String> {
    let what = match result.other_clients_records {
        Some(records @ 1..) => format!("wrote {} to", format::count(records, "record")),
        _ => {
            let own = result.produce.as_ref().map_or(0, |produce| produce.traffic.requests);
            let in_flight = result.workload.producers * result.workload.in_flight;
            // The number of requests of librdkafka is an estimate.
            let is_exact = result.workload.client == ClientKind::Builtin && result.errors == 0;
            let stages = result.produce_stages.as_ref().filter(|_| is_exact);
            let all = stages?.requests;
            format!("sent about {} produce requests to", foreign_requests(all, own, in_flight)?)
        }
    };
    Some(format!(
        "other clients {what} the target during the run: its CPU time, disk writes and stage times include their load, so the figures per GB, request and byte are too high"
    ))
}

/// The requests that the broker counted beyond the `own` ones, unless the edges of the window explain them.
fn foreign_requests(all: u64, own: u64, in_flight: usize) -> Option<u64> {
    (all as f64 > own as f64 * REQUEST_COUNT_TOLERANCE + in_flight as f64).then(|| all - own)
}

fn busy_disks_note(result: &RunResult) -> Option<String> {
    let rate = |bytes: u64| bytes as f64 / result.measured_s.max(1e-9);
    // The count is 0 if the broker wrote to no disk, or if it cannot be read.
    let broker = rate(result.broker.written_bytes.filter(|bytes| *bytes > 0)?);
    let disks = rate(result.disk.written_bytes);
    (disks > FOREIGN_DISK_BYTES_PER_S_MIN.max(broker * FOREIGN_DISK_WRITES_FACTOR)).then(|| {
        format!(
            "the disks of this machine wrote {}, but the broker only {}: other processes may have slowed it down",
            format::byte_rate(disks),
            format::byte_rate(broker)
        )
    })
}

fn client_note(result: &RunResult) -> Option<String> {
    let sent = result.produce.as_ref().map_or(0, |produce| produce.latency_us.count).max(1);
    let late_share = (result.late_sends_by_client as f64 / sent as f64).min(1.0);
    let is_late = late_share > LATE_SENDS_SHARE_REPORTED;
    let late = format!("{:.1} % of the records", late_share * 100.0);
    if result.client_limited {
        let late = if is_late { format!(" and sent {late} late") } else { String::new() };
        let subject = if result.workload.threads > Some(1) { "its busiest thread" } else { "it" };
        return Some(format!(
            "the load generator was the bottleneck: {subject} used {:.0} % of a core{late}; the target may be able to do more",
            result.client.limiting_cores() * 100.0
        ));
    }
    is_late.then(|| {
        format!(
            "this machine was slow to schedule the sending thread, so {late} were sent more than 1 ms late; the latency includes this delay, the service time does not"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_at_the_edges_of_the_window_are_not_foreign() {
        assert_eq!(foreign_requests(2_153, 100, 5), Some(2_053));
        assert_eq!(foreign_requests(9, 4, 5), None);
        assert_eq!(foreign_requests(10_500, 10_000, 5), None);
        assert_eq!(foreign_requests(90, 100, 5), None);
    }
}
