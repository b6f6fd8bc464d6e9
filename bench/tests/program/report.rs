//! What the summary of a run tells its reader.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::broker::build_broker;
use crate::running::RunningBench;
use crate::support::{
    StubBroker, TempDir, bench_command, combined_output, read_result, run_benchmark, run_expecting,
    run_to_completion,
};

const SHORT: [&str; 6] = ["--rate", "20", "--duration", "300ms", "--warmup", "200ms"];

/// A millrace that the load generator has not started, with its data in memory.
struct SharedBroker {
    child: Child,
    address: String,
    _data: TempDir,
}

impl SharedBroker {
    fn start() -> Self {
        build_broker();
        let data = TempDir(format!("/dev/shm/millrace-bench-{}", std::process::id()).into());
        let program = Path::new(env!("CARGO_BIN_EXE_millrace-bench")).with_file_name("millrace");
        let mut command = Command::new(program);
        for setting in [
            // Relative to the directory of the broker, which is not that of the load generator.
            &format!("log.dirs={}", data.as_str().trim_start_matches("/dev/shm/")),
            "listeners=PLAINTEXT://127.0.0.1:0",
            "millrace.wal.bytes=16777216",
            "millrace.shards=1",
        ] {
            command.args(["--override", setting]);
        }
        command.current_dir("/dev/shm").env_remove("RUST_LOG").stderr(Stdio::piped());
        let mut child = command.spawn().expect("the broker starts");
        let log = BufReader::new(child.stderr.as_mut().expect("piped"));
        let address = log
            .lines()
            .map_while(Result::ok)
            .find_map(|line| Some(line.split_once("listening on ")?.1.trim().to_owned()))
            .expect("the broker logs its address");
        Self { child, address, _data: data }
    }
}

impl Drop for SharedBroker {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[test]
fn data_in_memory_and_other_producers_are_reported() {
    let broker = SharedBroker::start();
    let flags = [&SHORT[..], &["--topic", "shared"]].concat();
    let alone = run_benchmark("report-alone", &broker.address, &flags);
    assert_eq!(alone["target"]["durability"]["guarantee"], "memory");
    assert!(alone["notes"].to_string().contains("flushes cost nothing"), "{}", alone["notes"]);
    assert_eq!(alone["other_clients_records"], 0);
    assert!(!alone["notes"].to_string().contains("other clients"), "{}", alone["notes"]);

    let mut other = RunningBench::start(
        bench_command()
            .args(["run", "--bootstrap", &broker.address, "--topic", "shared", "--rate", "500"])
            .args(["--consumers", "0", "--warmup", "0s", "--duration", "2m"]),
    );
    other.wait_for("measured");
    for topic in ["shared", "own"] {
        let flags = [&SHORT[..], &["--topic", topic, "--consumers", "0"]].concat();
        let result = run_benchmark("report-disturbed", &broker.address, &flags);
        assert!(result["other_clients_records"].as_u64() > Some(0), "{topic}: {result}");
        assert!(result["notes"].to_string().contains("other clients wrote"), "{topic}: {result}");
    }
    drop(broker);
    other.finish();
}

/// The text of `report` for a saved result.
fn summary_of(name: &str, result: &Value) -> String {
    let directory = TempDir::new(name);
    std::fs::write(directory.0.join("result.json"), result.to_string()).expect("a new file");
    let page = format!("{}/report.html", directory.as_str());
    run_expecting(0, &["report", directory.as_str(), "--text", "--out", &page])
}

#[test]
fn summary_describes_the_workload() {
    let stub = StubBroker::start(&[]);
    let directory = TempDir::new("report-workload");
    let run = ["run", "--bootstrap", &stub.address, "--out", directory.as_str()];
    let flags = ["--record-size", "100..2KiB", "--producers", "2", "--compression", "lz4"];
    let output = run_to_completion(&[&run[..], &SHORT, &flags].concat());
    let text = combined_output(&output);
    let page = std::fs::read_to_string(directory.0.join("report.html")).expect("the page exists");
    for words in [
        "2 producers writing records of 100 bytes to 2 KiB to ",
        "at 20 records/s (open loop)",
        "acks=all, batches of up to 16 KiB, up to 5 requests in flight, lz4 compression",
        "1 consumer reading from the end of the log",
        "after 0.2 s of warm-up",
    ] {
        assert!(text.contains(words) && page.contains(words), "{words}: {text}");
    }
    assert!(!text.contains(" 0.0 MB/s"), "{text}");
    assert_eq!(read_result(&directory.0)["workload"]["read_from"], "latest");
}

#[test]
fn stages_have_plain_names_and_the_times_of_the_charts() {
    let stub = StubBroker::start(&[]);
    let mut result = run_benchmark("report-stages", &stub.address, &SHORT);
    let us = |mean: f64| json!({"mean": mean, "p50": mean, "p99": mean, "p999": mean});
    result["measured_s"] = json!(0.3);
    result["workload"]["warmup_s"] = json!(2.0);
    result["produce_stages"] = json!({
        "requests": 6, "total_us": us(400.0),
        "by_stage": [
            {"stage": "wal_write_started", "us": us(300.0)}, {"stage": "future", "us": us(100.0)},
        ],
        "p999_attribution": {
            "requests": 1, "shares": {"wal_write_started": 0.1, "future": 0.9}, "text": "",
        },
        "slowest": [{
            "at_s": 0.1, "total_us": 900.0, "by_stage_us": {"wal_write_started": 900.0},
            "shard": 0, "client_id": "c", "correlation_id": 1, "bytes": 10, "partitions": 1,
        }],
    });
    result["fetch_stages"] = json!({
        "requests": 10, "total_us": us(100.0),
        "by_stage": [{"stage": "read_cold", "requests": 1, "us": us(500.0)}],
        "waited": {"stage": "waited", "requests": 4, "us": us(9_000.0)},
    });
    let text = summary_of("report-saved", &result);
    for (name, end) in [
        ("waiting for the previous write", " 75 % ###############"),
        ("reading from the disk", " 50 % ##########"),
        ("waiting for new records", "(40 % of the requests; not in the total)"),
        ("broker p99.9", "90 % future, 10 % waiting for the previous write"),
        ("slowest request (900 us at 2.1 s)", "(client c, 10 bytes, 1 partition)"),
    ] {
        let mut lines = text.lines().map(str::trim);
        assert!(lines.any(|line| line.starts_with(name) && line.ends_with(end)), "{name}: {text}");
    }
    assert!(!text.contains("wal_write_started") && !text.contains("read_cold"), "{text}");
    result["produce_stages"]["slowest"][0]["series_at_s"] = json!(7.5);
    assert!(summary_of("report-saved", &result).contains("900 us at 7.5 s"));
}
