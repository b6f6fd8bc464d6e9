//! Starts this program and its stub broker, for tests that check the program from outside.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

pub fn bench_command() -> Command {
    Command::new(env!("CARGO_BIN_EXE_millrace-bench"))
}

/// A running stub broker, killed when this value is dropped.
pub struct StubBroker {
    pub child: Child,
    /// `host:port`.
    pub address: String,
}

impl StubBroker {
    pub fn start(flags: &[&str]) -> Self {
        let mut child = bench_command()
            .args(["stub", "--listen", "127.0.0.1:0", "--duration", "5m"])
            .args(flags)
            .stdout(Stdio::piped())
            .spawn()
            .expect("the stub starts");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("piped");
        BufReader::new(stdout).read_line(&mut line).expect("the stub prints its address");
        let address = line.trim().rsplit(' ').next().expect("an address").to_owned();
        Self { child, address }
    }
}

impl Drop for StubBroker {
    fn drop(&mut self) {
        self.child.kill().expect("the stub runs until here");
        self.child.wait().expect("the stub exits");
    }
}

/// A temporary directory, removed when this value is dropped.
pub struct TempDir(pub PathBuf);

impl TempDir {
    pub fn new(name: &str) -> Self {
        let path =
            std::env::temp_dir().join(format!("millrace-bench-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a new directory");
        Self(path)
    }

    pub fn as_str(&self) -> &str {
        self.0.to_str().expect("a UTF-8 path")
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.0).ok();
    }
}

pub fn run_to_completion(args: &[&str]) -> Output {
    bench_command().args(args).output().expect("the program starts")
}

/// Runs the program, which must exit with `status`. Returns the printed text.
#[track_caller]
pub fn run_expecting(status: i32, args: &[&str]) -> String {
    let output = run_to_completion(args);
    let text = combined_output(&output);
    assert_eq!(output.status.code(), Some(status), "{args:?}: {text}");
    text
}

/// Standard output followed by standard error.
pub fn combined_output(output: &Output) -> String {
    let both = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&both).into_owned()
}

/// Reads `result.json`.
pub fn read_result(directory: &Path) -> serde_json::Value {
    let bytes = std::fs::read(directory.join("result.json")).expect("result.json exists");
    serde_json::from_slice(&bytes).expect("result.json is valid")
}

/// Runs a workload against `address` and returns its result.
pub fn run_benchmark(name: &str, address: &str, flags: &[&str]) -> serde_json::Value {
    let directory = TempDir::new(name);
    let mut args = vec!["run", "--bootstrap", address, "--out", directory.as_str()];
    args.extend(flags);
    run_expecting(0, &args);
    read_result(&directory.0)
}
