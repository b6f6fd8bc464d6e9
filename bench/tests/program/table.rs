//! The table of scenarios.

use crate::broker::{build_broker, data_dir};
use crate::support::{TempDir, combined_output, run_to_completion};

/// Runs scenarios with these texts on two brokers. Returns the exit status, and the cells of each row.
fn run_table(name: &str, scenarios: &[&str]) -> (Option<i32>, Vec<Vec<String>>) {
    build_broker();
    let directory = TempDir::new(name);
    let save = |(index, text)| {
        let file = format!("{}/{index}.toml", directory.as_str());
        std::fs::write(&file, text).expect("a new file");
        file
    };
    let files: Vec<String> = scenarios.iter().enumerate().map(save).collect();
    let data = data_dir(name);
    let files = files.join(",");
    let mut args = vec!["compare", "millrace", "millrace", "--scenario", &files];
    args.extend(["--data-dir", data.as_str(), "--no-memory-warmer", "--pairs=2", "--rate=200"]);
    args.extend(["--duration=200ms", "--warmup=0s", "--initial-warmup=0s"]);
    args.extend(["--millrace-override=millrace.wal.bytes=16777216"]);
    args.extend(["--millrace-override=offsets.topic.num.partitions=1"]);
    let output = run_to_completion(&args);
    let printed = String::from_utf8_lossy(&output.stdout);
    let table = printed.lines().take_while(|line| !line.is_empty());
    let cells = |line: &str| line.split('|').skip(1).map(|cell| cell.trim().to_owned()).collect();
    let rows: Vec<Vec<String>> = table.map(cells).collect();
    assert_eq!(rows.len(), 2 + scenarios.len(), "{}", combined_output(&output));
    assert_eq!(rows[0][0], "workload");
    (output.status.code(), rows[2..].to_vec())
}

#[test]
fn row_that_cannot_run_has_a_reason_and_does_not_stop_the_others() {
    let (status, rows) = run_table(
        "table-failure",
        &[
            "[flags]\nmillrace_override = 'millrace.shards=0'\n[row]\ntitle = 'refused'",
            "[flags]\nsecure = true\nconsumers = 0\n[row]\ntitle = 'secured'",
            "[flags]\nproducers = 0\nprefill = '1MiB'\nread_from = 'window:1MiB'\n[row]\ntitle = 'replay'",
        ],
    );
    assert_eq!(status, Some(4), "{rows:?}");
    let [refused, secured, replay] = &rows[..] else { panic!("{rows:?}") };
    assert!(
        refused[6].starts_with("not run") && refused[6].contains("millrace.shards"),
        "{rows:?}"
    );
    assert!(secured[0] == "secured" && !secured[4].is_empty(), "{rows:?}");
    assert!(!replay[2].is_empty() && replay[4].is_empty(), "{rows:?}");
}

#[test]
fn row_compares_a_target_with_its_variant() {
    let scenario = "[flags]\nacls = 1200\ngreedy_client = '1MB/s'\nconsumers = 0\n\
                    [row.variant]\ntitle = 'alone'\nflags = { acls = 1, greedy_client = 'none' }";
    let (status, rows) = run_table("table-variant", &[scenario]);
    assert_eq!(status, Some(0), "{rows:?}");
    assert!(rows[0][1] == "alone" && !rows[0][6].contains("errors"), "{rows:?}");
}

#[test]
fn notes_compare_the_median_and_the_overhead_with_a_variant() {
    let scenario = "[flags]\nmillrace_override = 'millrace.shards=2'\npartitions = 4\n[row]\noverhead = true\n\
                    [row.variant]\ntitle = 'one'\nflags = { millrace_override = 'millrace.shards=1' }";
    let (status, rows) = run_table("table-notes", &[scenario]);
    assert_eq!(status, Some(0), "{rows:?}");
    let notes = &rows[0][6];
    assert!(
        notes.starts_with("p50, ms: ") && notes.contains("against 0.00 cross-shard"),
        "{rows:?}"
    );
}

#[test]
fn each_run_replays_records_of_its_own() {
    let scenario = "[flags]\nproducers = 0\nprefill = '1MiB'\nread_from = 'prefill'";
    let (status, rows) = run_table("table-prefill", &[scenario]);
    assert_eq!(status, Some(0), "{rows:?}");
    assert!(!rows[0][2].is_empty(), "{rows:?}");
}

#[test]
fn row_reports_the_times_of_restarts() {
    let scenario = "[flags]\npartitions = 6\nproducers = 3\ngroups = 3\nclient_partitions = 2\n\
                    [row]\nrestarts = 4";
    let (status, rows) = run_table("table-restarts", &[scenario]);
    assert_eq!(status, Some(0), "{rows:?}");
    assert!(rows[0][6].contains("after a crash in") && rows[0][6].contains("stops in"), "{rows:?}");
}

#[test]
fn headers_of_batches_do_not_count_at_a_constant_rate() {
    let (status, rows) = run_table("table-rate", &["[flags]\nrecord_size = 16\nconsumers = 0"]);
    assert_eq!(status, Some(0), "{rows:?}");
    // 200 records a second. Each has a batch of its own, with which they would be 0.02 MB/s.
    let megabytes: f64 = rows[0][2].trim_matches('*')[..4].parse().expect("a number");
    assert!(megabytes <= 0.01, "{rows:?}");
}

#[test]
fn pages_of_the_console_respond_unless_it_is_off() {
    let open = "[flags]\nconsole = 'overview'\n";
    let off = format!("{open}millrace_override = 'millrace.console.enable=false'");
    let (_, rows) = run_table("table-console", &[open, &off]);
    assert!(!rows[0][4].is_empty() && rows[1][6].contains("--console"), "{rows:?}");
}
