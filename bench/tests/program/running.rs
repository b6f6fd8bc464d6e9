//! Runs this program in the background, to wait for its output.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Command, Stdio};

use crate::support::{StubBroker, TempDir, bench_command};

/// A running instance of this program whose output can be awaited.
pub struct RunningBench {
    pub child: Child,
    stdout: Lines<BufReader<ChildStdout>>,
    output: String,
}

impl RunningBench {
    pub fn start(command: &mut Command) -> Self {
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program starts");
        let stdout = BufReader::new(child.stdout.take().expect("piped")).lines();
        Self { child, stdout, output: String::new() }
    }

    /// Starts a run without consumers that lasts longer than any test.
    pub fn produce(stub: &StubBroker, out: &TempDir, flags: &[&str]) -> Self {
        let run = ["run", "--bootstrap", &stub.address, "--out", out.as_str()];
        let load = ["--duration", "5m", "--warmup", "0s", "--consumers", "0"];
        Self::start(bench_command().args(run).args(load).args(flags))
    }

    /// Waits for a line on standard output that contains `text`.
    pub fn wait_for(&mut self, text: &str) {
        for line in self.stdout.by_ref().map_while(Result::ok) {
            self.output += &(line.clone() + "\n");
            if line.contains(text) {
                return;
            }
        }
        panic!("the program did not print `{text}`: {}", self.output);
    }

    /// Waits for three lines of progress, so that records were sent even if the program has stalled for the first one.
    pub fn wait_for_records(&mut self) {
        for _ in 0..3 {
            self.wait_for("measured");
        }
    }

    /// Waits for the end of the program. Returns its exit status, and what it wrote to standard output and standard
    /// error.
    pub fn finish(mut self) -> (Option<i32>, String) {
        for line in self.stdout.by_ref().map_while(Result::ok) {
            self.output += &(line + "\n");
        }
        let ended = self.child.wait_with_output().expect("the program exits");
        let errors = String::from_utf8_lossy(&ended.stderr);
        (ended.status.code(), self.output + &errors)
    }

    #[track_caller]
    pub fn finish_expecting(self, status: i32) -> String {
        let (found, text) = self.finish();
        assert_eq!(found, Some(status), "{text}");
        text
    }
}
