//! Stage times that a run reads from the admin port of a millrace broker.

use serde_json::Value;

use crate::broker::run_with_broker;
use crate::stalls::repeat_after_stall;
use crate::support;

const STAGES: [&str; 5] = ["queued", "admitted", "wal_write_started", "flushed", "responded"];
/// The maximum relative error of percentiles: the width of a histogram bucket.
const BUCKET_RELATIVE_WIDTH: f64 = 1.0 / 32.0;

fn as_float(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is not a number"))
}

#[test]
fn produce_stages_add_up_to_the_total() {
    let flags = ["--rate", "2k", "--duration", "2s", "--warmup", "500ms", "--batch-size", "1KiB"];
    let run = || run_with_broker("stages-full", &[&flags[..], &["--partitions", "4"]].concat());
    repeat_after_stall(run, assert_stages_add_up);
}

fn assert_stages_add_up(result: &Value, text: &str) {
    if std::fs::read_to_string("/proc/self/io").is_ok_and(|io| io.contains("write_bytes")) {
        // Every acknowledged record was written at least once, in blocks of 4 KiB.
        let amplification = as_float(&result["broker"]["write_amplification"]);
        assert!(amplification >= 1.0, "{amplification}");
    }
    let stages = &result["produce_stages"];
    let produced = as_float(&result["produce"]["requests"]);
    let requests = as_float(&stages["requests"]);
    // The poller reads both ends of the window slightly late.
    assert!((requests - produced).abs() <= 0.1 * produced, "{requests} of {produced} requests");
    let names: Vec<&str> = stages["by_stage"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|stage| stage["stage"].as_str().expect("a name"))
        .collect();
    assert_eq!(names, STAGES);
    let each = |count: &str| as_float(&stages["overhead_per_request"][count]);
    assert!(each("system_calls") > 0.0 && each("wake_ups") <= each("system_calls"), "{stages}");

    let of_stage = |index: usize, figure: &str| as_float(&stages["by_stage"][index]["us"][figure]);
    let total = |figure: &str| as_float(&stages["total_us"][figure]);
    let sum: f64 = (0..STAGES.len()).map(|index| of_stage(index, "mean")).sum();
    // Means are exact except for rounding.
    assert!((sum - total("mean")).abs() <= 0.5 + 0.001 * sum, "{sum} is not {}", total("mean"));
    for figure in ["p50", "p99", "p999"] {
        for (index, name) in STAGES.iter().enumerate() {
            // No percentile of a stage exceeds that of the total.
            let max = total(figure) * (1.0 + BUCKET_RELATIVE_WIDTH) + 0.1;
            assert!(of_stage(index, figure) <= max, "{figure} of {name}: {stages}");
        }
    }
    // The client measures more than the broker, because requests and responses also wait in socket buffers.
    let service = as_float(&result["produce"]["service_time_us"]["p50"]);
    assert!(
        total("p50") <= service * (1.0 + BUCKET_RELATIVE_WIDTH),
        "{} of {service}",
        total("p50")
    );

    let slowest = stages["slowest"].as_array().expect("a list");
    assert_eq!(slowest.len(), 32);
    for slow in slowest {
        let parts: f64 = STAGES.iter().map(|name| as_float(&slow["by_stage_us"][name])).sum();
        assert!((parts - as_float(&slow["total_us"])).abs() <= 0.5, "{slow}");
        assert!((0.0..=2.5).contains(&as_float(&slow["at_s"])), "{slow}");
        // The charts start with the warm-up.
        assert!(as_float(&slow["series_at_s"]) - as_float(&slow["at_s"]) >= 0.499, "{slow}");
    }
    let at_p999 = as_float(&slowest[0]["total_us"]);
    assert!(at_p999 >= total("p999") * (1.0 - BUCKET_RELATIVE_WIDTH), "{at_p999} is the slowest");
    let shares: f64 = stages["p999_attribution"]["shares"]
        .as_object()
        .expect("an object")
        .values()
        .map(as_float)
        .sum();
    assert!((shares - 1.0).abs() < 0.01, "{stages}");
    assert!(text.contains("broker p99.9") && text.contains("by stage: "), "{text}");
    assert!(text.contains("broker time of"), "{text}");
    assert_fetch_stages_add_up(result);
    assert!(text.contains("fetch requests by stage") && text.contains("from memory"), "{text}");
}

/// A tailing consumer reads from memory, and the time that it waits for data is not part of any stage.
fn assert_fetch_stages_add_up(result: &Value) {
    let stages = &result["fetch_stages"];
    let (requests, fetched) =
        (as_float(&stages["requests"]), as_float(&result["consume"]["requests"]));
    assert!((requests - fetched).abs() <= 0.1 * fetched, "{requests} of {fetched} fetches");
    let of_stage = |name: &str| -> Option<(f64, f64)> {
        let by_stage = stages["by_stage"].as_array().expect("a list");
        let stage = by_stage.iter().find(|stage| stage["stage"] == name)?;
        Some((as_float(&stage["requests"]), as_float(&stage["us"]["mean"])))
    };
    let (queued, tail) = (of_stage("queued"), of_stage("read_tail"));
    let responded = of_stage("responded").expect("a response for each request");
    assert_eq!((queued.map(|stage| stage.0), responded.0), (Some(requests), requests), "{stages}");
    assert_eq!(
        (tail.map(|stage| stage.0), of_stage("read_cold")),
        (Some(requests), None),
        "{stages}"
    );
    let sum: f64 = queued.iter().chain(&tail).map(|stage| stage.1).sum::<f64>() + responded.1;
    let total = as_float(&stages["total_us"]["mean"]);
    assert!((sum - total).abs() <= 0.5 + 0.001 * sum, "{sum} is not {total}");
    let waited = &stages["waited"];
    assert!((1.0..=requests).contains(&as_float(&waited["requests"])), "{stages}");
    assert!(as_float(&waited["us"]["p50"]) > 0.0, "{stages}");
}

#[test]
fn disabled_admin_port_is_mentioned_in_the_notes() {
    let disabled = ["--millrace-override", "millrace.admin.listener="];
    let flags = ["--rate", "500", "--duration", "300ms", "--warmup", "0s"];
    let (result, text) = run_with_broker("stages-off", &[&disabled[..], &flags].concat());
    assert_eq!((&result["produce_stages"], &result["fetch_stages"]), (&Value::Null, &Value::Null));
    let notes = result["notes"].to_string();
    assert!(notes.contains("no stage times") && notes.contains("127.0.0.1:9644"), "{notes}");
    assert!(text.contains("note: no stage times"), "{text}");
    assert!(!text.contains("broker time of"), "{text}");
}

#[test]
fn other_brokers_have_no_stage_times() {
    let stub = support::StubBroker::start(&[]);
    let flags = ["--rate", "500", "--duration", "300ms", "--warmup", "0s", "--consumers", "0"];
    let result = support::run_benchmark("stages-stub", &stub.address, &flags);
    assert_eq!((&result["produce_stages"], &result["fetch_stages"]), (&Value::Null, &Value::Null));
    assert!(!result["notes"].to_string().contains("stage"), "{}", result["notes"]);
}
