//! The measurement of scrapes.

use crate::broker::{build_broker, data_dir};
use crate::support::run_expecting;

#[test]
fn the_first_scrape_and_later_ones_are_timed() {
    build_broker();
    let data = data_dir("scrapes");
    let flags = "scrapes --topics=2 --partitions=3 --runs=2 --no-memory-warmer --millrace-override=millrace.wal.bytes=16777216";
    let args: Vec<_> = flags.split(' ').chain(["--data-dir", data.as_str()]).collect();
    let text = run_expecting(0, &args);
    for figure in ["admin port", "first scrape", "later scrape", "series"] {
        assert!(text.contains(figure), "{text}");
    }
}
