//! Load and verification with share groups.

use crate::broker::{run_with_broker, verify_with_kills};

const SHARE_GROUP: [&str; 3] = [
    "--group-protocol=share",
    "--millrace-override=group.share.assignment.interval.ms=0",
    "--millrace-override=share.coordinator.state.topic.num.partitions=2",
];

#[test]
fn each_group_gets_each_record_once_although_members_split_batches() {
    let flags = [
        "--groups=2",
        "--consumers=3",
        "--partitions=2",
        "--producers=0",
        "--prefill=1KiB",
        "--batch-records=10",
        "--read-from=prefill",
        "--warmup=0s",
        "--duration=60s",
        "--max-records=7",
        "--acquire-mode=record_limit",
        "--work=1ms",
        "--group-config=share.record.lock.duration.ms=60000",
        "--millrace-override=offsets.topic.num.partitions=2",
    ];
    let (result, text) = run_with_broker("share", &[&SHARE_GROUP[..], &flags].concat());
    let count = |name: &str| result["consume"][name].as_u64().expect("a count");
    assert_eq!(result["errors"], 0, "{text}");
    assert!(text.contains(&format!("prefilled {} records", count("records") / 2)), "{text}");
    assert!(count("requests") * 7 >= count("records"), "{text}");
    // Six members work at the same time, and the run does not wait for their last records.
    assert!(
        result["measured_s"].as_f64() >= Some((count("records") / 6 - 7) as f64 / 1e3),
        "{text}"
    );
    assert!(!text.contains("cannot delete"), "{text}");
}

#[test]
fn share_group_has_no_violations_although_the_broker_is_killed() {
    let report = verify_with_kills("verify-share", &[&SHARE_GROUP[..], &["--rate=2k"]].concat());
    let group = &report["share_group"];
    assert!(group["deliveries"].as_u64() >= report["records"].as_u64().max(Some(1)), "{report}");
    assert_eq!(group["skipped"], 0);
}
