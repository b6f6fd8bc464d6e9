//! Workloads from flags and files.

use crate::broker;
use crate::stalls::repeat_after_stall;
use crate::support::{self, StubBroker, TempDir};

const OPENMESSAGING_WORKLOAD: &str = r#"
name: 2 topics, 2 partitions, 1 kb
topics: 2
partitionsPerTopic: 2
messageSize: 1024
useRandomizedPayloads: true
randomBytesRatio: 0.5
randomizedPayloadPoolSize: 1000
keyDistributor: "KEY_ROUND_ROBIN"
payloadFile: "payload/payload-1Kb.data"
subscriptionsPerTopic: 1
consumerPerSubscription: 1
producersPerTopic: 1
producerRate: 500
consumerBacklogSizeGB: 0
testDurationMinutes: 0.02
warmupDurationMinutes: 0.01
"#;

#[test]
fn openmessaging_workload_runs_unchanged() {
    let directory = TempDir::new("openmessaging");
    let file = directory.0.join("workload.yaml");
    std::fs::write(&file, OPENMESSAGING_WORKLOAD).expect("a new file");
    let flags = ["--workload", file.to_str().expect("a UTF-8 path")];
    let run = || broker::run_with_broker("openmessaging", &flags);
    repeat_after_stall(run, |result, text| {
        let workload = &result["workload"];
        let counts = [&workload["partitions"], &workload["producers"], &workload["consumers"]];
        assert_eq!(counts, [4, 2, 2], "{workload}");
        assert_eq!(
            (&workload["groups"], &workload["keys"]),
            (&1.into(), &"uniform:1000000".into())
        );
        // 1.2 s at 500 records/s. Records at the edges of the window may be on either side.
        let count = result["produce"]["latency_us"]["count"].as_u64().expect("a count");
        assert!((598..=602).contains(&count), "{count} records: {text}");
        assert_eq!(result["end_to_end"]["latency_us"]["count"], count, "{text}");
    });
}

#[test]
fn transactions_are_committed_in_both_protocol_versions() {
    for (version, keys) in [("1", "none"), ("2", "uniform:1k")] {
        let flags = [
            ["--transaction-records", "20"],
            ["--transaction-version", version],
            ["--keys", keys],
            ["--partitions", "3"],
            ["--producers", "2"],
            ["--rate", "max"],
            ["--warmup", "0s"],
            ["--duration", "1s"],
        ];
        let run = || broker::run_with_broker("transactions", flags.as_flattened());
        repeat_after_stall(run, |result, text| {
            assert_eq!(result["errors"], 0, "{text}");
            assert!(text.contains(&format!("20 records (protocol version {version})")), "{text}");
            let committed = result["transactions"]["committed"].as_u64().expect("a count");
            let records = result["produce"]["records"].as_u64().expect("a count");
            // Each producer may have one open transaction at the end of the window.
            assert!((committed * 20..=(committed + 2) * 20).contains(&records), "{text}");
            // Markers have values of 6 bytes.
            let consumed = |name: &str| result["consume"][name].as_u64().expect("a count");
            assert_eq!(consumed("bytes"), consumed("records") * 1024, "{text}");
            assert!(committed > 0 && text.contains("commit latency"), "{text}");
        });
    }
}

#[test]
fn members_with_the_consumer_protocol_read_each_record_once() {
    let flags = [
        ["--groups", "1"],
        ["--consumers", "3"],
        ["--group-protocol", "consumer"],
        ["--partitions", "4"],
        ["--rate", "500"],
        ["--warmup", "0s"],
        ["--duration", "1s"],
        ["--millrace-override", "group.consumer.assignment.interval.ms=0"],
        ["--millrace-override", "group.consumer.min.heartbeat.interval.ms=100"],
        ["--millrace-override", "group.consumer.heartbeat.interval.ms=100"],
    ];
    let run = || broker::run_with_broker("consumer-protocol", flags.as_flattened());
    repeat_after_stall(run, |result, text| {
        assert_eq!(result["errors"], 0, "{text}");
        assert_eq!(result["workload"]["group_protocol"], "consumer");
        let count = result["produce"]["latency_us"]["count"].as_u64().expect("a count");
        assert!(count > 0, "{text}");
        assert_eq!(result["end_to_end"]["latency_us"]["count"], count, "{text}");
    });
}

#[test]
fn consumers_of_a_cluster_read_each_record_once() {
    for consumers in
        [["--groups=1", "--fetch-from=leader"], ["--groups=0", "--fetch-from=follower"]]
    {
        let mut flags =
            vec!["--cluster=3", "--replication-factor=3", "--partitions=6", "--rate=300"];
        flags.extend(["--producers=3", "--consumers=2", "--warmup=0s", "--duration=300ms"]);
        flags.extend([
            "--millrace-override=offsets.topic.num.partitions=1",
            "--fetch-max-wait=50ms",
        ]);
        flags.extend(["--millrace-override=replica.fetch.wait.max.ms=50"]);
        flags.extend(consumers);
        let run = || broker::run_with_broker("cluster-consumers", &flags);
        repeat_after_stall(run, |result, text| {
            let count = result["produce"]["latency_us"]["count"].as_u64().expect("a count");
            assert!(count > 0, "{text}");
            assert_eq!(result["end_to_end"]["latency_us"]["count"], count, "{text}");
        });
    }
}

#[test]
fn prefilled_records_are_read_once_and_end_the_run() {
    let flags = ["--producers=0", "--consumers=2", "--partitions=3", "--prefill=4MiB"];
    let flags = [&flags[..], &["--read-from=prefill", "--warmup=100ms", "--duration=10m"]].concat();
    let (result, text) = broker::run_with_broker("prefill-once", &flags);
    assert!(
        text.contains(&format!("prefilled {} records", result["consume"]["records"])),
        "{text}"
    );
    assert!(result["measured_s"].as_f64().expect("a number") < 600.0, "{text}");
}

#[test]
fn ramps_and_steps_are_reported_as_phases() {
    let stub = StubBroker::start(&[]);
    let base = ["--warmup", "0s", "--consumers", "0"];
    let phases = |name: &str, flags: &[&str]| -> Vec<u64> {
        let result = support::run_benchmark(name, &stub.address, &[&base[..], flags].concat());
        let phases = result["phases"].as_array().expect("a list");
        phases.iter().map(|phase| phase["acked_records"].as_u64().expect("a count")).collect()
    };
    assert_eq!(phases("steps", &["--step", "400:500ms", "--step", "600:500ms"]), [200, 300]);
    let ramp = phases("ramp", &["--ramp", "200..4000", "--duration", "1s"]);
    assert_eq!(ramp.len(), 20);
    // The first 50 ms at 200 records/s, the last at 4,000.
    assert_eq!((ramp.first(), ramp.last()), (Some(&10), Some(&200)), "{ramp:?}");
    assert!(ramp.is_sorted(), "{ramp:?}");
}

#[test]
fn small_batches_have_the_configured_record_sizes() {
    let stub = StubBroker::start(&[]);
    let base = ["--rate", "4k", "--duration", "500ms", "--warmup", "0s", "--consumers", "0"];
    for (name, sizes, flags, mean) in [
        ("sizes-weighted", "100:50,1KiB:50", &[][..], 562.0),
        ("sizes-range", "200..1000", &[], 600.0),
        ("sizes-keyed", "100:50,1KiB:50", &["--keys", "zipf:1k"], 562.0),
    ] {
        let sizes = ["--record-size", sizes, "--batch-records", "3"];
        let flags = [&base[..], &sizes, flags].concat();
        let run = || (support::run_benchmark(name, &stub.address, &flags), String::new());
        repeat_after_stall(run, |result, _| {
            let produce = &result["produce"];
            let metric = |name: &str| produce[name].as_f64().expect("a number");
            let found = metric("bytes_per_s") / metric("records_per_s");
            // 10 % is six standard deviations of the mean of 2,000 records.
            assert!(
                (found / mean - 1.0).abs() < 0.1,
                "{found} bytes per record, not {mean}: {produce}"
            );
        });
    }
}
