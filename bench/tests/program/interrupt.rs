//! Interrupts (Ctrl-C) end each command cleanly and keep what was measured.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::broker;
use crate::running::RunningBench;
use crate::signal::{send_group_signal, send_signal};
use crate::support::{StubBroker, TempDir, bench_command, read_result};

/// Waits until a program that has just been started handles SIGINT, and sends it.
fn interrupt_at_start(bench: &RunningBench) {
    let status = format!("/proc/{}/status", bench.child.id());
    while !std::fs::read_to_string(&status).is_ok_and(|status| handles_sigint(&status)) {
        std::thread::yield_now();
    }
    send_signal("INT", &bench.child);
}

fn handles_sigint(process_status: &str) -> bool {
    let line = process_status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    let signals = line.and_then(|line| u64::from_str_radix(line.trim(), 16).ok());
    signals.is_some_and(|signals| signals & (1 << (2 - 1)) != 0)
}

#[test]
fn interrupt_while_the_target_is_silent_ends_the_program() {
    let commands = [&["run"][..], &["verify"], &["knee", "--budget", "p99=5ms"]];
    let started = commands.map(|command| {
        let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = silent.local_addr().expect("an address").to_string();
        let bench =
            RunningBench::start(bench_command().args(command).args(["--bootstrap", &address]));
        let (mut connection, _) = silent.accept().expect("the program connects");
        connection.read_exact(&mut [0; 4]).expect("the program sends a request");
        send_signal("INT", &bench.child);
        (bench, connection)
    });
    for (bench, _connection) in started {
        let text = bench.finish_expecting(4);
        assert!(text.contains("interrupted while waiting for the response"), "{text}");
    }
}

#[test]
fn interrupted_run_saves_an_incomplete_result() {
    let stub = StubBroker::start(&["--delay", "1ms"]);
    let directory = TempDir::new("interrupt-run");
    let mut bench = RunningBench::produce(&stub, &directory, &["--rate", "100"]);
    bench.wait_for_records();
    send_signal("INT", &bench.child);
    bench.finish_expecting(4);
    let result = read_result(&directory.0);
    assert_eq!(result["incomplete_reason"], "interrupted");
    assert!(result["produce"]["latency_us"]["count"].as_u64().expect("a number") > 50);
}

#[test]
fn repeated_sigterm_does_not_lose_the_result() {
    let stub = StubBroker::start(&["--delay", "300ms"]);
    let directory = TempDir::new("repeated-sigterm");
    let mut bench = RunningBench::produce(&stub, &directory, &["--rate", "10"]);
    bench.wait_for("measured");
    for _ in 0..10 {
        send_signal("TERM", &bench.child);
    }
    bench.finish_expecting(4);
    assert_eq!(read_result(&directory.0)["incomplete_reason"], "interrupted");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the program measures the time between signals")]
fn only_a_later_sigint_ends_a_blocked_program() {
    // The program waits for its workload, because nothing is written to the pipe.
    let mut bench = RunningBench::start(
        bench_command()
            .args(["run", "--bootstrap", "127.0.0.1:1", "--workload", "/dev/stdin"])
            .stdin(Stdio::piped()),
    );
    let began = Instant::now();
    interrupt_at_start(&bench);
    while bench.child.try_wait().expect("a child").is_none() {
        assert!(began.elapsed() < Duration::from_secs(50), "SIGINT has no effect");
        send_signal("INT", &bench.child);
        std::thread::sleep(Duration::from_millis(20));
    }
    let elapsed = began.elapsed();
    bench.finish_expecting(130);
    assert!(elapsed >= Duration::from_secs(1), "a duplicate signal ended the program");
}

#[test]
fn interrupted_baseline_reports_nothing() {
    let bench = RunningBench::start(
        bench_command()
            .args(["baseline", "--duration", "60s", "--dir"])
            .arg(env!("CARGO_TARGET_TMPDIR")),
    );
    interrupt_at_start(&bench);
    let text = bench.finish_expecting(4);
    assert!(text.contains("interrupted"), "{text}");
}

#[test]
fn ctrl_c_does_not_reach_the_started_broker() {
    broker::build_broker();
    let data = broker::data_dir("ctrl-c");
    let directory = TempDir::new("ctrl-c");
    let mut bench = RunningBench::start(
        bench_command()
            .args(["run", "--millrace", "--rate", "200", "--warmup", "0s", "--duration", "5m"])
            .args(["--out", directory.as_str(), "--data-dir"])
            .arg(&data.0)
            .process_group(0),
    );
    bench.wait_for("measured");
    // A terminal sends the signal to the whole process group.
    send_group_signal("INT", &bench.child);
    bench.finish_expecting(4);
    let result = read_result(&directory.0);
    assert_eq!(result["incomplete_reason"], "interrupted");
    assert_eq!((&result["errors"], &result["unacknowledged"]), (&0.into(), &0.into()));
    let remaining = std::fs::read_dir(&data.0).map(Iterator::count).unwrap_or(0);
    assert_eq!(remaining, 0, "the data of the broker was not removed");
}

#[test]
fn interrupted_row_does_not_blame_the_broker() {
    broker::build_broker();
    let data = broker::data_dir("row");
    let mut command = bench_command();
    command.args(["compare", "millrace", "millrace", "--scenario=queue-workers", "--prefill=1KiB"]);
    command.args(["--consumers=2", "--no-memory-warmer", "--data-dir", data.as_str()]);
    command.arg("--millrace-override=millrace.wal.bytes=16777216");
    command.arg("--millrace-override=group.share.assignment.interval.ms=15000");
    let mut bench = RunningBench::start(&mut command);
    let mut progress = BufReader::new(bench.child.stderr.take().expect("piped")).lines();
    assert!(progress.any(|line| line.expect("text").contains("prefilled")));
    send_signal("TERM", &bench.child);
    let text = bench.finish_expecting(4);
    assert!(text.contains("| not run: interrupted |"), "{text}");
}
