//! The measurement of streams groups.

use serde_json::Value;

use crate::broker::{build_broker, data_dir};
use crate::support::run_expecting;

#[test]
fn streams_groups_become_stable_in_each_run_and_are_deleted() {
    build_broker();
    let data = data_dir("streams");
    let json = format!("{}/figures.json", data.as_str());
    let mut args = vec!["streams-groups", "millrace", "--data-dir", data.as_str(), "--json", &json];
    args.extend(["--groups=2", "--members=3", "--tasks=4", "--runs=2", "--initial-warmup=0s"]);
    args.extend(["--no-memory-warmer", "--millrace-override=millrace.wal.bytes=16777216"]);
    args.push("--millrace-override=offsets.topic.num.partitions=2");
    let text = run_expecting(0, &args);
    assert!(!text.contains("cannot delete"), "{text}");
    let result: Value =
        serde_json::from_slice(&std::fs::read(json).expect("a file")).expect("JSON");
    let figures = result[0]["figures"].as_array().expect("figures");
    let runs = figures.iter().map(|it| it["values"].as_array().expect("values").len());
    assert_eq!(runs.collect::<Vec<_>>(), [2; 4], "{result}");
    assert!(figures[3]["values"][0].as_f64() > Some(1e6), "no memory: {result}");
}
