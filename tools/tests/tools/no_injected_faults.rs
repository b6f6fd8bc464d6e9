//! Without the feature `simulate`, the commands contain no injected faults.
#![cfg(not(feature = "simulate"))]

use std::process::Command;

const TOOLS: &str = env!("CARGO_BIN_EXE_millrace-tools");

#[test]
fn faults_cannot_be_injected_without_the_feature() {
    for argument in ["--inject-all", "--inject=skip-crc"] {
        let output = Command::new(TOOLS).args(["simulate", argument]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("--features simulate"), "{error}");
        assert!(!output.status.success());
    }
}

#[test]
fn binary_does_not_contain_fault_names_without_the_feature() {
    let binary = std::fs::read(TOOLS).unwrap();
    let has = |text: &str| binary.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(has("accept-loss"), "option names appear in the binary");
    for name in ["ack-before-flush", "replay-stale-wal-entries", "drop-last-partial-block"] {
        assert!(!has(name), "{name}");
    }
}
