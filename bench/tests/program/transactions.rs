//! `verify --transactions` against a broker that is killed.

use std::path::PathBuf;

use serde_json::Value;

use crate::broker::build_broker;
use crate::support::{TempDir, combined_output, run_to_completion};

#[test]
fn transactions_have_no_anomalies_although_the_broker_is_killed() {
    build_broker();
    for (choice, protocol) in [("auto", 2), ("v1", 1)] {
        // On the disk of the build directory, because the broker needs direct I/O.
        let data = PathBuf::from(env!("CARGO_TARGET_TMPDIR"))
            .join(format!("verify-{}", std::process::id()));
        let directory = TempDir::new("transactions");
        let json = directory.0.join("report.json");
        let mut args = vec!["verify", "--millrace", "--transactions", choice, "--partitions", "2"];
        args.extend(["--duration", "2s", "--kill-every", "1100ms"]);
        for (flag, path) in [("--data-dir", &data), ("--json", &json)] {
            args.extend([flag, path.to_str().expect("a UTF-8 path")]);
        }
        for setting in [
            "millrace.wal.bytes=16777216",
            "offsets.topic.num.partitions=2",
            "transaction.state.log.num.partitions=2",
        ] {
            args.extend(["--millrace-override", setting]);
        }
        let output = run_to_completion(&args);
        std::fs::remove_dir_all(&data).ok();
        assert!(output.status.success(), "{}", combined_output(&output));
        let report: Value =
            serde_json::from_slice(&std::fs::read(json).expect("a report")).expect("JSON");
        assert_eq!(report["protocol"], protocol);
        assert!(report["committed"].as_u64() > Some(0), "{report}");
        assert_eq!(report["anomalies"]["aborted-read"], 0);
    }
}
