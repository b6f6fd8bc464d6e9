//! The measurement at two sizes.

use crate::broker::{build_broker, data_dir};
use crate::support::run_expecting;

#[test]
fn each_step_is_measured_at_both_sizes() {
    build_broker();
    let data = data_dir("growth");
    let flags = "growth --percent=1 --only=producers,acls --no-memory-warmer --millrace-override=millrace.wal.bytes=16777216";
    let args: Vec<_> = flags.split(' ').chain(["--data-dir", data.as_str()]).collect();
    let text = run_expecting(0, &args);
    for part in ["growth: 200 producers", "start after a crash", "| 50 acls", "each by a filter"] {
        assert!(text.contains(part), "{text}");
    }
}
