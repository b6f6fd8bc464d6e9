//! Counts the records that other clients write to the target during a run.

use crate::client::outcome::RunOutcome;
use crate::wire::cluster_offsets::ClusterOffsets;

/// `before` was read before the run, which wrote to `topic`. `None` if the offsets cannot be read.
pub fn count_records(
    bootstrap: &str,
    before: &ClusterOffsets,
    topic: &str,
    outcome: &RunOutcome,
) -> Option<u64> {
    // Do not make the user wait for a broker that has gone away.
    if outcome.abort_reason.is_some() {
        return None;
    }
    let after = ClusterOffsets::ends(bootstrap).ok()?;
    let elsewhere = after.growth_since(before, |name| name != topic);
    // A request that failed or was repeated may have appended records that the run did not count.
    if outcome.recorder.error_count() > 0 || outcome.reconnects > 0 {
        return Some(elsewhere);
    }
    let acked: u64 = outcome.recorder.seconds.iter().map(|second| second.produced_records).sum();
    let in_topic = after.growth_since(before, |name| name == topic);
    let own = acked + outcome.unacknowledged + outcome.recorder.transactions.markers;
    Some(elsewhere.saturating_add(in_topic.saturating_sub(own)))
}
