//! A load that several threads generate.

use serde_json::Value;

use crate::broker::run_with_broker;
use crate::running::RunningBench;
use crate::signal::send_signal;
use crate::stalls::repeat_after_stall;
use crate::support::{StubBroker, TempDir, read_result};

fn run(name: &str, flags: &str) -> (Value, String) {
    let flags = format!(
        "--threads=3 --partitions=4 --warmup=0s --millrace-override=offsets.topic.num.partitions=1 \
         --millrace-override=transaction.state.log.num.partitions=1 {flags}"
    );
    run_with_broker(name, &flags.split_whitespace().collect::<Vec<_>>())
}

fn sum_of_seconds(result: &Value, pointer: &str) -> u64 {
    let seconds = result["seconds"].as_array().expect("a time series");
    seconds.iter().filter_map(|second| second.pointer(pointer)?.as_u64()).sum()
}

#[test]
fn threads_share_one_schedule_and_each_record_is_in_the_merged_histograms() {
    // Batches with keys have no stamps, so their acknowledgements and arrivals are matched across threads.
    for (flags, readers) in
        [("", 1), ("--keys=uniform:1k --groups=2", 2), ("--transaction-records=20", 1)]
    {
        let flags = format!("--producers=5 --consumers=2 --rate=250 --duration=1200ms {flags}");
        repeat_after_stall(
            || run("threads", &flags),
            |result, text| {
                assert_eq!(result["workload"]["threads"], 3);
                assert_eq!(result["produce"]["latency_us"]["count"], 300, "{text}");
                assert_eq!(result["end_to_end"]["latency_us"]["count"], 300 * readers, "{text}");
                assert_eq!(sum_of_seconds(result, "/produced_records"), 300);
                assert_eq!(sum_of_seconds(result, "/end_to_end_latency_us/count"), 300 * readers);
            },
        );
    }
}

#[test]
fn run_ends_when_all_threads_together_have_read_the_prefill() {
    let flags = "--producers=0 --consumers=2 --prefill=1MiB --read-from=prefill --duration=5m";
    let (result, text) = run("threads-prefill", flags);
    assert_eq!(result["workload"]["threads"], 2);
    assert!(
        text.contains(&format!("prefilled {} records", result["consume"]["records"])),
        "{text}"
    );
    assert!(result["measured_s"].as_f64().expect("a number") < 299.0, "{text}");
}

#[test]
fn interrupt_or_lost_broker_ends_all_threads_and_keeps_their_records() {
    for (is_interrupt, reason) in [(true, "interrupted"), (false, "closed a connection")] {
        let (stub, directory) = (StubBroker::start(&[]), TempDir::new("threads-end"));
        let flags = ["--threads=3", "--producers=3", "--rate=90"];
        let mut bench = RunningBench::produce(&stub, &directory, &flags);
        bench.wait_for_records();
        if is_interrupt {
            send_signal("INT", &bench.child)
        } else {
            drop(stub)
        }
        let text = bench.finish_expecting(4);
        let result = read_result(&directory.0);
        assert!(result["incomplete_reason"].to_string().contains(reason), "{text}");
        assert!(result["produce"]["latency_us"]["count"].as_u64() > Some(0), "{text}");
    }
}
