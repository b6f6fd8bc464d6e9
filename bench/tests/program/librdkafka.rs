//! Runs the same workloads with the built-in client and with librdkafka against a millrace broker.

use crate::running::RunningBench;
use crate::support::{StubBroker, TempDir, combined_output, read_result, run_to_completion};
use crate::{broker, stalls};
use serde_json::Value;

fn as_count(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| panic!("{value} is not a count"))
}

/// Runs a workload of one second with each client, without errors, and passes the result to `check`.
fn run_with_both_clients(name: &str, flags: &[&str], check: impl Fn(&str, &Value)) {
    for client in ["builtin", "librdkafka"] {
        let client_flags = ["--client", client, "--duration", "1s", "--warmup", "500ms"];
        let run = || {
            let (result, text) = broker::run_with_broker(
                &format!("{name}-{client}"),
                &[&client_flags[..], flags].concat(),
            );
            assert_eq!(result["errors"], 0, "{client}: {text}");
            assert_eq!(result["incomplete_reason"], Value::Null, "{client}: {text}");
            assert_eq!(result["unacknowledged"], 0, "{client}: {text}");
            assert_eq!(result["workload"]["client"], client);
            let name = result["client"]["name"].as_str().expect("a name");
            assert!(
                name.starts_with(&format!("{client} ")) && text.contains(name),
                "{name}: {text}"
            );
            (result, text)
        };
        stalls::repeat_after_stall(run, |result, _| check(client, result));
    }
}

#[test]
fn open_loop_sends_and_reads_every_scheduled_record() {
    let flags = ["--rate", "2k", "--record-size", "200", "--partitions", "4", "--producers", "2"];
    run_with_both_clients(
        "open",
        &[&flags[..], &["--consumers", "2", "--linger", "2ms"]].concat(),
        |client, result| {
            // Records at the edges of the window may be on either side.
            let sent = as_count(&result["produce"]["latency_us"]["count"]);
            assert!((1_998..=2_002).contains(&sent), "{client}: {sent} records");
            assert_eq!(result["end_to_end"]["latency_us"]["count"], sent, "{client}: {result}");
            assert_eq!(
                result["produce"]["service_time_us"]["count"].as_u64().map(|n| n > 1_900),
                Some(true)
            );
            let requests = as_count(&result["produce"]["requests"]);
            assert!((1..=2_100).contains(&requests), "{client}: {requests} requests");
            assert!(as_count(&result["consume"]["requests"]) > 0, "{client}: {result}");
            let has_no_batch_sizes = result["produce"]["batch_bytes_per_s"].is_null();
            assert_eq!(has_no_batch_sizes, client == "librdkafka", "unknown values are null");
        },
    );
}

#[test]
fn closed_loop_is_reported_as_such() {
    let flags = ["--rate", "max", "--batch-size", "16KiB", "--in-flight", "2", "--consumers", "1"];
    run_with_both_clients("closed", &flags, |client, result| {
        assert_eq!(result["workload"]["load_model"], "closed");
        assert!(result["notes"].to_string().contains("closed loop"), "{client}");
        assert!(as_count(&result["produce"]["records"]) > 100, "{client}: {result}");
        assert!(as_count(&result["consume"]["records"]) > 100, "{client}: {result}");
    });
}

#[test]
fn keys_compression_idempotence_and_groups_work_together() {
    let flags = ["--rate", "1k", "--keys", "zipf:1k", "--compression", "lz4", "--idempotent"];
    let groups =
        ["--partitions", "4", "--groups", "2", "--consumers", "2", "--record-size", "100..300"];
    run_with_both_clients(
        "groups",
        &[&flags[..], &groups, &["--linger", "5ms"]].concat(),
        |client, result| {
            let sent = as_count(&result["produce"]["latency_us"]["count"]);
            assert!((998..=1_002).contains(&sent), "{client}: {sent} records");
            // Each group reads all records.
            assert_eq!(result["end_to_end"]["latency_us"]["count"], 2 * sent, "{client}: {result}");
        },
    );
}

#[test]
fn values_too_small_for_a_stamp_are_tracked_by_offset() {
    run_with_both_clients(
        "small",
        &["--rate", "500", "--record-size", "10", "--partitions", "3"],
        |client, result| {
            let sent = as_count(&result["produce"]["latency_us"]["count"]);
            assert_eq!(result["end_to_end"]["latency_us"]["count"], sent, "{client}: {result}");
        },
    );
}

#[test]
fn window_is_read_repeatedly() {
    let flags = ["--producers", "0", "--prefill", "4MiB", "--read-from", "window:128KiB"];
    run_with_both_clients(
        "window",
        &[&flags[..], &["--consumers", "1", "--consume-rate", "2MiB/s"]].concat(),
        |client, result| {
            let read = as_count(&result["consume"]["records"]);
            // Up to 2 MiB/s of 1 KiB records for one second. librdkafka waits for its last fetch before it seeks.
            assert!((129..=8_000).contains(&read), "{client}: {read} records of a window of 128");
            assert_eq!(result["produce"], Value::Null);
        },
    );
}

#[test]
fn target_that_exits_leaves_an_incomplete_result() {
    let stub = StubBroker::start(&[]);
    let directory = TempDir::new("rdkafka-exit");
    let flags = ["--client", "librdkafka", "--rate", "200", "--timeout", "5s"];
    let mut bench = RunningBench::produce(&stub, &directory, &flags);
    bench.wait_for_records();
    drop(stub);
    bench.finish_expecting(4);
    let result = read_result(&directory.0);
    let reason = result["incomplete_reason"].as_str().expect("a reason");
    assert!(reason.contains("broker"), "{reason}");
    assert!(as_count(&result["produce"]["latency_us"]["count"]) > 50);
}

#[test]
fn unsupported_settings_are_rejected() {
    for (flag, value, reason) in
        [("--compression", "zstd", "does not support zstd"), ("--linger", "20m", "linger.ms")]
    {
        let stub = StubBroker::start(&[]);
        let output = run_to_completion(&[
            "run",
            "--bootstrap",
            &stub.address,
            "--client",
            "librdkafka",
            "--duration",
            "1s",
            flag,
            value,
        ]);
        assert!(!output.status.success(), "{flag}: {}", combined_output(&output));
        assert!(combined_output(&output).contains(reason), "{flag}: {}", combined_output(&output));
    }
}

#[test]
fn latency_includes_the_delay_of_the_broker() {
    let stub = StubBroker::start(&["--delay", "20ms"]);
    let flags =
        ["--client", "librdkafka", "--rate", "500", "--duration", "1s", "--warmup", "500ms"];
    let result = crate::support::run_benchmark(
        "rdkafka-delay",
        &stub.address,
        &[&flags[..], &["--consumers", "0"]].concat(),
    );
    for latency in [&result["produce"]["latency_us"], &result["produce"]["service_time_us"]] {
        let min = latency["min"].as_f64().expect("a number");
        assert!((20_000.0 * 0.99..40_000.0).contains(&min), "{latency}");
    }
    assert_eq!(result["errors"], 0, "{result}");
}
