//! Result files, reports and exit statuses of runs.

use std::time::Duration;

use crate::running::RunningBench;
use crate::signal::send_signal;
use crate::support::{self, StubBroker, TempDir, bench_command, run_expecting};

#[test]
fn exceeded_budgets_set_the_exit_status() {
    let stub = StubBroker::start(&["--delay", "20ms"]);
    let run = ["run", "--bootstrap", &stub.address, "--duration", "300ms", "--warmup", "0s"];
    for (budget, status) in [("p50=10s", 0), ("p50=1ms", 6), ("errors=0", 0), ("rate=1M", 6)] {
        let flags = ["--rate", "100", "--consumers", "0", "--budget", budget];
        run_expecting(status, &[&run[..], &flags].concat());
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the load generator must miss part of its schedule")]
fn stalled_load_generator_sets_the_exit_status() {
    let stub = StubBroker::start(&[]);
    let mut bench = RunningBench::start(
        bench_command()
            .args(["run", "--bootstrap", &stub.address, "--rate", "1k", "--consumers", "0"])
            .args(["--strict", "--warmup", "0s", "--duration", "5s"])
            // A stall that begins while the producer waits for responses counts as the broker's.
            .args(["--in-flight", "64"]),
    );
    // Printed after the first second.
    bench.wait_for("measured");
    send_signal("STOP", &bench.child);
    std::thread::sleep(Duration::from_millis(500));
    send_signal("CONT", &bench.child);
    let text = bench.finish_expecting(3);
    assert!(text.contains("the load generator was the bottleneck"), "{text}");
}

#[test]
fn new_result_replaces_an_earlier_one() {
    let stub = StubBroker::start(&[]);
    let directory = TempDir::new("replaced");
    let load = ["--rate", "200", "--duration", "200ms", "--warmup", "0s", "--consumers", "0"];
    let load = [&load[..], &["--out", directory.as_str()]].concat();
    let files = || {
        let mut names: Vec<_> = std::fs::read_dir(&directory.0)
            .expect("the output directory")
            .map(|entry| entry.expect("an entry").file_name().into_string().expect("a UTF-8 name"))
            .collect();
        names.sort();
        names
    };
    let compare = ["compare", &stub.address, &stub.address, "--pairs", "2"];
    let compare = [&compare[..], &["--initial-warmup", "0s"]].concat();
    let run = ["run", "--bootstrap", &stub.address];
    let run_files = ["latency.hlog", "other.txt", "report.html", "result.json", "seconds.csv"];
    let comparison_files = ["a", "b", "other.txt", "pairs.csv", "report.html", "result.json"];
    std::fs::write(directory.0.join("other.txt"), "kept").expect("a new file");
    for (command, expected_files, warns) in [
        (&run[..], &run_files[..], false),
        (&compare, &comparison_files, true),
        (&run, &run_files, true),
    ] {
        let text = run_expecting(0, &[command, &load].concat());
        assert_eq!(text.contains("contains an earlier result"), warns, "{text}");
        assert_eq!(files(), expected_files);
    }
    let file = directory.0.join("other.txt");
    let file = file.to_str().expect("a UTF-8 path");
    let text = run_expecting(1, &[&run[..], &load[..8], &["--out", file]].concat());
    assert!(text.contains("exists and is not a directory"), "{text}");
}

#[test]
fn result_json_has_the_documented_fields() {
    let stub = StubBroker::start(&[]);
    let flags = ["--rate", "500", "--duration", "3s", "--record-size", "1KiB", "--warmup", "0s"];
    let result = support::run_benchmark("fields", &stub.address, &flags);
    for latency in [
        &result["produce"]["latency_us"],
        &result["produce"]["service_time_us"],
        &result["end_to_end"]["latency_us"],
        &result["client"]["wakeup_latency_us"],
    ] {
        for field in ["p50", "p90", "p99", "p999", "p9999", "max", "mean", "count"] {
            assert!(latency[field].is_number(), "{field} in {latency}");
        }
    }
    for (object, field) in [
        ("produce", "records_per_s"),
        ("produce", "bytes_per_s"),
        ("consume", "bytes_per_s"),
        ("client", "cpu_s_per_gb"),
    ] {
        assert!(result[object][field].is_number(), "{object}.{field}");
    }
    for field in ["errors", "late_sends", "unsent", "unacknowledged"] {
        assert!(result[field].is_u64(), "{field}");
    }
    assert!(result["client_limited"].is_boolean());
    assert!(result["broker"].as_object().expect("an object").contains_key("cpu_s_per_gb"));
    assert!(result["target"]["durability"]["guarantee"].is_string());
    assert_eq!(result["schema"], 1);
}

#[test]
fn html_report_loads_no_other_files() {
    let stub = StubBroker::start(&[]);
    let directory = TempDir::new("page");
    let run = ["run", "--bootstrap", &stub.address, "--rate", "500", "--duration", "300ms"];
    let flags = ["--warmup", "0s", "--consumers", "0", "--out", directory.as_str()];
    run_expecting(0, &[&run[..], &flags].concat());
    let combined = directory.0.join("combined.html");
    let report = ["report", directory.as_str(), directory.as_str(), "--out"];
    run_expecting(0, &[&report[..], &[combined.to_str().expect("a UTF-8 path")]].concat());
    for page in [directory.0.join("report.html"), combined] {
        let text = std::fs::read_to_string(&page).expect("the page exists");
        for reference in ["src=", "href=", "@import", "url(", "fetch("] {
            assert!(!text.contains(reference), "{} contains {reference}", page.display());
        }
        assert!(text.contains("prefers-color-scheme: dark"));
    }
}
