//! Verifies that a broker keeps what it acknowledges. Writes numbered records with checksums and `acks=all`, reads them
//! back, and counts lost, duplicated, reordered, corrupted, unexpected and misplaced records.
//!
//! Batches are retried through broken connections and restarts with the same producer id and sequence number, so the
//! broker has to store each exactly once. Records are read twice: by a tailing reader while they are written, and again
//! from the start at the end. A record that only the first reader found is lost, even if it was never acknowledged.

pub mod cluster;
pub mod expected_state;
pub mod produce;
pub mod ranges;
pub mod read;
pub mod record;
pub mod report;
pub mod share_history;
pub mod share_members;
pub mod transactions;
pub mod verify_error;
pub mod write_plan;

use std::time::Duration;

use crate::clock::{Clock, sleep};
use crate::sys;

use cluster::ClusterClient;
use expected_state::ExpectedState;
use millrace_client::request_error::RequestError;
use produce::{Producer, WriteStats};
use read::PartitionReader;
use report::VerifyReport;
use verify_error::VerifyError;
use write_plan::WritePlan;

const SAVE_INTERVAL_NS: u64 = 250_000_000;
const PROGRESS_INTERVAL_NS: u64 = 1_000_000_000;

/// Writes records according to `plan` and updates `expected`. Ends early if the broker rejects batches for too long.
/// Calls `on_iteration` continuously with the nanoseconds since the start, and `log` once a second with the progress.
pub fn write(
    cluster: &mut ClusterClient,
    plan: &WritePlan,
    expected: &mut ExpectedState,
    (mut on_iteration, mut log): (impl FnMut(u64), impl FnMut(&str)),
) -> Result<WriteStats, VerifyError> {
    let clock = Clock::start();
    let end_ns = plan.duration.as_nanos() as u64;
    let mut producer = Producer::new(plan, expected, cluster)?;
    let mut tailing_reader = PartitionReader::new(expected);
    let mut report = VerifyReport::new(expected);
    let (mut save_ns, mut progress_ns) = (0, PROGRESS_INTERVAL_NS);
    loop {
        let now_ns = clock.now_ns();
        if now_ns < end_ns {
            on_iteration(now_ns);
        }
        let is_over = now_ns >= end_ns || sys::is_interrupted();
        let allowed = match (is_over, plan.rate) {
            (true, _) => 0,
            (false, Some(rate)) => (now_ns as f64 / 1e9 * rate) as u64,
            (false, None) => u64::MAX,
        };
        let before = producer.records_created();
        let allowed = allowed.min(plan.records.unwrap_or(u64::MAX));
        let is_idle = match producer.send_pending(cluster, expected, allowed) {
            Ok(is_idle) => is_idle,
            // The broker responds, so the acknowledged records can still be read back.
            Err(VerifyError::Request(error @ RequestError::ErrorResponse { .. })) => {
                producer.abandon_pending(&error);
                break;
            }
            Err(error) => return Err(error),
        };
        tailing_reader.fetch_new(cluster, expected, &mut report);
        if now_ns >= save_ns {
            save(expected, plan)?;
            save_ns = now_ns + SAVE_INTERVAL_NS;
        }
        if now_ns >= progress_ns {
            progress_ns += PROGRESS_INTERVAL_NS;
            log(&format!(
                "{:>6.1} s  written {:>10}  acknowledged {:>10}  read {:>10}  reconnects {}",
                now_ns as f64 / 1e9,
                producer.records_created(),
                expected.acknowledged_records(),
                report.records,
                cluster.reconnects
            ));
        }
        let is_complete =
            is_over || plan.records.is_some_and(|records| producer.records_created() >= records);
        if is_idle && is_complete {
            break;
        }
        if is_idle && before == producer.records_created() {
            sleep(Duration::from_millis(1)); // Ahead of the rate limit.
        }
    }
    expected.finished = true;
    report.save_seen(expected);
    save(expected, plan)?;
    Ok(producer.into_stats())
}

fn save(expected: &ExpectedState, plan: &WritePlan) -> Result<(), VerifyError> {
    plan.state_file.as_ref().map_or(Ok(()), |path| {
        expected.save(path).map_err(|source| VerifyError::StateFile { path: path.clone(), source })
    })
}

/// Reads all partitions from their start offsets and compares them with the expected state.
pub fn read_back(
    cluster: &mut ClusterClient,
    expected: &mut ExpectedState,
) -> Result<VerifyReport, VerifyError> {
    let mut report = VerifyReport::new(expected);
    PartitionReader::new(expected).read_all(cluster, expected, &mut report)?;
    report.count_lost(expected);
    report.save_seen(expected);
    Ok(report)
}
