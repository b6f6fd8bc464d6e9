//! Comparisons: complete ones, and those that end early.

use serde_json::Value;

use crate::running::RunningBench;
use crate::signal::send_signal;
use crate::support::{
    StubBroker, TempDir, bench_command, read_result, run_benchmark, run_expecting,
};

/// 200 records per run.
const LOAD: [&str; 8] =
    ["--rate", "1k", "--duration", "200ms", "--warmup", "0s", "--consumers", "0"];

/// Starts a comparison that is long enough to be interrupted. Returns it with its output directory.
fn start_comparison(name: &str, (a, b): (&str, &str), flags: &[&str]) -> (RunningBench, TempDir) {
    let directory = TempDir::new(name);
    let bench = RunningBench::start(
        bench_command()
            .args(["compare", a, b, "--pairs", "99", "--initial-warmup", "0s", "--timeout", "9s"])
            .args(LOAD)
            .args(flags)
            .args(["--out", directory.as_str()]),
    );
    (bench, directory)
}

#[test]
fn interrupted_comparison_keeps_complete_pairs() {
    let (a, b) = (StubBroker::start(&[]), StubBroker::start(&["--delay", "50ms"]));
    let (mut bench, directory) =
        start_comparison("compare-interrupt", (&a.address, &b.address), &[]);
    bench.wait_for("pair 3 of 99");
    send_signal("INT", &bench.child);
    let text = bench.finish_expecting(4);
    let comparison = read_result(&directory.0);
    assert_eq!(comparison["incomplete_reason"], "interrupted");
    // More pairs can end before the signal arrives.
    let pairs = comparison["pairs"].as_u64().expect("a count");
    assert!(pairs >= 2, "{text}");
    let progress = format!("after {pairs} of 99 pairs");
    assert!(text.contains(&format!("ended early, {progress}: interrupted")), "{text}");
    let verdict = &comparison["verdict"]["produce.latency_us.p50"];
    assert!(verdict["ratio"].as_f64().is_some_and(|ratio| ratio < 1.0), "{verdict}");
    assert!(verdict["ci_low"].is_number() && verdict["ci_high"].is_number(), "{verdict}");
    for side in ["a", "b"] {
        assert_eq!(comparison[side]["runs"].as_array().map(|runs| runs.len() as u64), Some(pairs));
        let merged = read_result(&directory.0.join(side));
        assert_eq!(merged["produce"]["latency_us"]["count"], 200 * pairs, "all runs of {side}");
    }
    let page = std::fs::read_to_string(directory.0.join("report.html")).expect("the page exists");
    assert!(page.contains(&progress));
}

#[test]
fn interrupt_before_the_first_complete_pair_leaves_no_result() {
    let (a, b) = (StubBroker::start(&[]), StubBroker::start(&[]));
    for (flags, phase) in
        [(&["--initial-warmup", "60s"][..], "warming up"), (&["--duration", "60s"], "pair 1 of 99")]
    {
        let (mut bench, directory) =
            start_comparison("compare-nothing", (&a.address, &b.address), flags);
        bench.wait_for(phase);
        send_signal("INT", &bench.child);
        let text = bench.finish_expecting(4);
        assert!(text.contains("there is no result: interrupted"), "{text}");
        assert!(!directory.0.join("result.json").exists());
    }
}

#[test]
fn target_that_exits_ends_the_comparison_with_the_complete_pairs() {
    let (a, b) = (StubBroker::start(&[]), StubBroker::start(&[]));
    let b_address = b.address.clone();
    let (mut bench, directory) = start_comparison("compare-exit", (&a.address, &b_address), &[]);
    bench.wait_for("pair 2 of 99");
    drop(b);
    let text = bench.finish_expecting(4);
    let comparison = read_result(&directory.0);
    let reason = comparison["incomplete_reason"].as_str().expect("a reason");
    assert!(reason.contains(&b_address), "{reason}");
    let last_started = text.lines().rfind(|line| line.contains("pair ") && line.contains(" of 99"));
    let failed = comparison["pairs"].as_u64().expect("a count") + 1;
    assert!(last_started.is_some_and(|line| line.contains(&format!("pair {failed} of"))), "{text}");
}

#[test]
fn complete_comparison_contains_the_results_of_both_targets() {
    let (a, b) = (StubBroker::start(&[]), StubBroker::start(&[]));
    let directory = TempDir::new("compare-complete");
    let compare = ["compare", &a.address, &b.address, "--pairs", "2", "--initial-warmup", "0s"];
    run_expecting(0, &[&compare[..], &LOAD, &["--out", directory.as_str()]].concat());
    let comparison = read_result(&directory.0);
    assert_eq!(comparison["incomplete_reason"], Value::Null);
    assert_eq!(comparison["pairs"], 2);
    let fields = |value: &Value| -> Vec<String> {
        value.as_object().expect("an object").keys().cloned().collect()
    };
    let single_run = run_benchmark("compare-single", &a.address, &LOAD);
    for side in ["a", "b"] {
        assert_eq!(fields(&read_result(&directory.0.join(side))), fields(&single_run), "{side}");
    }
}

#[test]
fn two_addresses_of_one_cluster_cause_a_warning() {
    let stub = StubBroker::start(&[]);
    let other = stub.address.replace("127.0.0.1", "localhost");
    let (mut bench, directory) = start_comparison("compare-same", (&stub.address, &other), &[]);
    bench.wait_for("pair 2 of 99");
    send_signal("INT", &bench.child);
    let text = bench.finish_expecting(4);
    let warning = "A and B have the same cluster id";
    assert_eq!(text.matches(&format!("warning: {warning}")).count(), 1, "{text}");
    assert!(text.contains(&format!("note: {warning}")), "{text}");
    let notes = read_result(&directory.0)["notes"].to_string();
    assert!(notes.contains(warning), "{notes}");
}
