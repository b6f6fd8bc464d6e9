//! Decides whether the load generator was the bottleneck of a run.

use crate::measure::counters::Counters;

/// CPU usage from which on a thread of the load generator cannot do more.
const SATURATED_CORES_MIN: f64 = 0.95;
/// With less CPU usage, short delays come from the scheduler of the machine, whatever the rate is.
const BUSY_CORES_MIN: f64 = 0.5;
/// A larger share of delayed records changes the result.
const DELAYED_SHARE_MAX: f64 = 0.05;

/// `cores` is the CPU usage of the busiest thread, or `None` if it polled without sleeping and so always used a core.
pub fn is_client_limited(cores: Option<f64>, counters: &Counters) -> bool {
    let uses = |min: f64| cores.is_some_and(|cores| cores >= min);
    let are_many =
        |records: u64| records as f64 > DELAYED_SHARE_MAX * counters.acked_records.max(1) as f64;
    uses(SATURATED_CORES_MIN)
        || (uses(BUSY_CORES_MIN) && are_many(counters.late_sends_by_client))
        || are_many(counters.stalled_sends)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(late_sends_by_client: u64, stalled_sends: u64) -> Counters {
        Counters { acked_records: 100, late_sends_by_client, stalled_sends, ..Counters::default() }
    }

    #[test]
    fn idle_load_generator_that_is_woken_late_is_not_the_bottleneck() {
        assert!(!is_client_limited(Some(0.002), &counters(55, 0)));
        assert!(!is_client_limited(Some(0.002), &counters(55, 5)));
    }

    #[test]
    fn busy_or_stalled_load_generator_is_the_bottleneck() {
        assert!(is_client_limited(Some(0.97), &counters(0, 0)));
        assert!(is_client_limited(Some(0.6), &counters(6, 0)));
        assert!(!is_client_limited(Some(0.6), &counters(5, 0)));
        assert!(is_client_limited(Some(0.002), &counters(6, 6)));
    }

    #[test]
    fn busy_polling_is_the_bottleneck_only_if_it_falls_behind() {
        assert!(!is_client_limited(None, &counters(55, 0)));
        assert!(is_client_limited(None, &counters(55, 55)));
    }
}
