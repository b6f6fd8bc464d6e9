//! One shard, driven event by event: the test decides when each job ends, and what time it is.

#![expect(clippy::unwrap_used, reason = "tests")]

mod cancelled_work;
mod catch_up;
mod cleaner;
mod conversion;
mod fetch;
mod harness;
mod in_sync;
mod inventory;
mod leadership;
mod memory;
mod opening;
mod retention;
mod share_state;
mod stages;
mod write_path;
