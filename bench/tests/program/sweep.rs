//! The sweep over the numbers of shards.

use crate::broker::{build_broker, data_dir};
use crate::support::{TempDir, combined_output, read_result, run_expecting, run_to_completion};

#[test]
fn sweep_has_the_counts_of_each_number_of_shards_that_starts() {
    build_broker();
    let out = TempDir::new("sweep");
    let data = data_dir("sweep");
    let line = "scenario shards --millrace --shards=3,1,60000 --scenario=wide-tail --partitions=6 --rate=100 --threads=2 --pairs=2 \
                --duration=1s --warmup=0s --initial-warmup=0s --no-memory-warmer --millrace-override=millrace.wal.bytes=16777216";
    let paths = ["--out", out.as_str(), "--data-dir", data.as_str()];
    let text = run_expecting(4, &line.split(' ').chain(paths).collect::<Vec<_>>());
    assert!(text.contains("not run with millrace.shards=60000"), "{text}");
    let points = &read_result(&out.0)["workloads"][0]["points"];
    assert_eq!([&points[0]["shards"], &points[1]["shards"]], [1, 3]);
    let median = |at: usize, name: &str| points[at]["figures"][name]["median"].as_f64();
    let messages = [0, 1].map(|at| median(at, "cross_shard_messages_per_request"));
    assert!(messages[0] == Some(0.0) && messages[1] > Some(0.0), "{text}");
    assert!(median(1, "response_kib") > Some(0.0), "{text}");
    assert_eq!(median(1, "active_shards"), Some(1.0), "{text}");
    let samples = points[1]["shard_use"].as_array().unwrap();
    let times = Vec::from_iter(samples.iter().map(|it| it["at_s"].as_f64().unwrap()));
    assert!(times.is_sorted() && times.last() >= Some(&1.0), "{times:?}");

    let page = format!("{}/again.html", out.as_str());
    let again =
        combined_output(&run_to_completion(&["report", out.as_str(), "--text", "--out", &page]));
    assert_eq!(again.matches("| millrace |").count(), 2, "{again}");
}

#[test]
fn wrong_flags_of_sweeps_and_threads_are_refused_before_a_broker_starts() {
    for (line, message) in [
        ("compare kafka --shards=1,3", "needs the target millrace"),
        ("compare millrace --shards=0", "positive numbers"),
        ("compare millrace --shards=1 --scenario=shards", "needs one for run"),
        ("compare millrace millrace --scenario=app --out=unused", "unless --shards"),
        ("run --millrace --threads=0", "from 1 to"),
        ("run --millrace --threads=2 --client=java", "--threads needs --client builtin"),
    ] {
        let text = run_expecting(2, &line.split(' ').collect::<Vec<_>>());
        assert!(text.contains(message), "{line}: {text}");
    }
}
