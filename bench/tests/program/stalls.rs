//! Checks runs whose counts are only exact if no process or disk has stalled.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde_json::Value;

const ATTEMPTS_MAX: usize = 8;
/// Shorter delays are within the tolerance of all checks.
const STALL_US_MIN: f64 = 40_000.0;

/// Passes the result and output of `run` to `check`. If that fails and the result shows a stall, repeats both. A failure without a
/// stall, in the last attempt or within `run` fails the test.
pub fn repeat_after_stall(run: impl Fn() -> (Value, String), check: impl Fn(&Value, &str)) {
    for attempt in 1..=ATTEMPTS_MAX {
        let (result, text) = run();
        assert_no_duplicates(&result, &text);
        if attempt == ATTEMPTS_MAX || !shows_stall(&result) {
            return check(&result, &text);
        }
        if catch_unwind(AssertUnwindSafe(|| check(&result, &text))).is_ok() {
            return;
        }
    }
}

/// A stall explains missing arrivals, but not additional ones.
fn assert_no_duplicates(result: &Value, text: &str) {
    let count = |side: &str| result[side]["latency_us"]["count"].as_u64().unwrap_or(0);
    let readers = result["workload"]["groups"].as_u64().expect("a count").max(1);
    assert!(count("end_to_end") <= count("produce") * readers, "{text}");
}

fn shows_stall(result: &Value) -> bool {
    let latencies = [
        &result["produce"]["latency_us"],
        &result["end_to_end"]["latency_us"],
        &result["client"]["wakeup_latency_us"],
    ];
    latencies.iter().any(|latency| latency["max"].as_f64().is_some_and(|us| us >= STALL_US_MIN))
}
