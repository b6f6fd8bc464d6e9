//! Checks the measured latencies against a stub broker with a known delay.
//!
//! A busy machine adds real latency, so percentiles have only lower bounds here, which must hold in every run. The fastest record and the
//! sum of a closed loop show that latencies are not overstated. The unit tests of the recorder check the calculation of percentiles.

mod support;

use serde_json::Value;
use support::{StubBroker, run_benchmark};

const ATTEMPTS_MAX: usize = 30;

fn figure_ms(latency: &Value, figure: &str) -> f64 {
    latency[figure].as_f64().expect("a number") / 1e3
}

/// Allows 1 % for the buckets of the histogram and the interval between records.
fn assert_at_least(latency: &Value, expected_ms: &[(&str, f64)]) {
    for (figure, ms) in expected_ms {
        assert!(figure_ms(latency, figure) >= ms * 0.99, "{figure} is below {ms} ms: {latency}");
    }
}

/// Responds after `delay`, but sends nothing for the last 400 ms of each `period`.
fn start_stalling_stub(delay: &str, period: &str) -> StubBroker {
    StubBroker::start(&["--delay", delay, "--stall", "400ms", "--stall-every", period])
}

/// 1,000 records in one second, each in a request of its own. Repeats a run that fell so far behind that it could not send them.
fn run_open_loop(name: &str, stub: &StubBroker, in_flight: &str) -> Value {
    let flags = ["--rate", "1000", "--duration", "1s", "--warmup", "300ms", "--consumers", "0"];
    let flags = [&flags[..], &["--in-flight", in_flight, "--batch-records", "1"]].concat();
    let result = (0..ATTEMPTS_MAX)
        .map(|_| run_benchmark(name, &stub.address, &flags))
        .find(|result| result["unsent"] == 0 && result["produce"]["service_time_us"]["count"] != 0)
        .expect("a run that sends its records");
    assert_eq!(result["produce"]["latency_us"]["count"], 1000);
    result
}

#[test]
fn constant_delay_appears_in_every_percentile() {
    let stub = StubBroker::start(&["--delay", "400ms"]);
    let expected = ["min", "p50", "p90", "p99", "mean"].map(|figure| (figure, 400.0));
    for _ in 0..ATTEMPTS_MAX {
        let result = run_open_loop("constant", &stub, "1000");
        let latencies = ["latency_us", "service_time_us"].map(|name| &result["produce"][name]);
        for latency in latencies {
            assert_at_least(latency, &expected);
        }
        if latencies.iter().all(|latency| figure_ms(latency, "min") <= 420.0) {
            return;
        }
    }
    panic!("no record is within 5 % of the delay");
}

#[test]
fn open_loop_includes_the_stall() {
    let result = run_open_loop("open", &start_stalling_stub("400ms", "1s"), "1000");
    // 40 % of the records meet the stall, and their additional latency is evenly distributed up to 400 ms. 10 % of all
    // records therefore wait longer than 3/4 of the stall, and 1 % longer than 39/40.
    let expected = [("p50", 400.0), ("p90", 700.0), ("p99", 790.0), ("max", 800.0)];
    assert_at_least(&result["produce"]["latency_us"], &expected);
}

#[test]
fn latency_includes_the_stall_if_requests_in_flight_are_limited() {
    let result = run_open_loop("limited", &start_stalling_stub("100ms", "1s"), "200");
    // The first requests of the stall wait for all of it. Later records wait for capacity, and are sent when it ends.
    let late = result["late_sends"].as_u64().expect("a count");
    assert!((100..=1000).contains(&late), "{late} late sends");
    // 40 % of the records wait for half of the stall on average. Without their wait for capacity, the mean would be 160 ms.
    assert_at_least(&result["produce"]["latency_us"], &[("mean", 180.0), ("max", 500.0)]);
}

#[test]
fn closed_loop_omits_the_stall_and_says_so() {
    let stub = start_stalling_stub("50ms", "2s");
    let flags = ["--rate", "max", "--duration", "2s", "--warmup", "300ms"];
    let more = ["--in-flight", "1", "--batch-records", "1", "--consumers", "0"];
    let result = run_benchmark("closed", &stub.address, &[&flags[..], &more].concat());
    let notes = result["notes"].to_string();
    assert!(notes.contains("closed loop"), "{notes}");
    let latency = &result["produce"]["latency_us"];
    assert_at_least(latency, &[("min", 50.0)]);
    // Without the stall, there would be time for 40 requests.
    let count = latency["count"].as_f64().expect("a number");
    assert!(count <= 35.0, "{latency}");
    // The requests do not overlap, so all but the last one fit into the window.
    assert!(count * figure_ms(latency, "mean") - figure_ms(latency, "max") <= 2010.0, "{latency}");
}
