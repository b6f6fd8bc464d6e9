//! Runs workloads against the millrace broker of this workspace.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Once;

use serde_json::Value;

use crate::support::{TempDir, read_result, run_expecting};

static BUILD: Once = Once::new();

/// Builds the broker, because cargo builds only the programs of this package for its tests.
pub fn build_broker() {
    // `tools/test` has built it, and its other builds would keep this one waiting.
    if std::env::var_os("MILLRACE_BROKER_IS_BUILT").is_some() {
        return;
    }
    BUILD.call_once(|| {
        let program = PathBuf::from(env!("CARGO_BIN_EXE_millrace-bench"));
        let profile = program.parent().and_then(|dir| dir.file_name()).expect("a profile name");
        let mut command = Command::new(env!("CARGO"));
        command.args(["build", "--quiet", "--locked", "--package", "millrace"]);
        if profile != "debug" {
            command.arg("--profile").arg(profile);
        }
        assert!(command.status().expect("cargo starts").success(), "cannot build the broker");
    });
}

/// A path on the disk of the build directory, because the broker needs direct I/O.
pub fn data_dir(name: &str) -> TempDir {
    TempDir(format!("{}/{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id()).into())
}

/// Runs a workload against a new broker with two shards. Returns the result and the printed text.
pub fn run_with_broker(name: &str, flags: &[&str]) -> (Value, String) {
    build_broker();
    let data = data_dir(name);
    let directory = TempDir::new(name);
    let mut args = vec!["run", "--millrace", "--data-dir", data.as_str()];
    for setting in [
        "millrace.wal.bytes=16777216",
        "millrace.shards=2",
        // Consumer groups wait for this time before their first rebalance.
        "group.initial.rebalance.delay.ms=0",
    ] {
        args.extend(["--millrace-override", setting]);
    }
    args.extend(["--out", directory.as_str()]);
    args.extend(flags);
    let text = run_expecting(0, &args);
    (read_result(&directory.0), text)
}

/// Runs `verify` against a new broker that is killed meanwhile. Returns its report, which has no violations.
pub fn verify_with_kills(name: &str, flags: &[&str]) -> Value {
    build_broker();
    let data = data_dir(&format!("verify-{name}"));
    let directory = TempDir::new(name);
    let json = directory.0.join("report.json");
    let mut args = vec!["verify", "--millrace", "--partitions", "2"];
    args.extend(["--duration", "2s", "--kill-every", "1100ms"]);
    for (flag, path) in [("--data-dir", &data.0), ("--json", &json)] {
        args.extend([flag, path.to_str().expect("a UTF-8 path")]);
    }
    for setting in [
        "millrace.wal.bytes=16777216",
        "offsets.topic.num.partitions=2",
        "transaction.state.log.num.partitions=2",
    ] {
        args.extend(["--millrace-override", setting]);
    }
    args.extend(flags);
    run_expecting(0, &args);

    serde_json::from_slice(&std::fs::read(json).expect("a report")).expect("JSON")
}
