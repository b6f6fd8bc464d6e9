//! Tests of the commands that work on log directories, on generated ones.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod backup;
mod compare;
mod kafka_logs;
mod releases;
mod repair;
mod test_log_dir;
mod transactions;
mod verify_and_inspect;
mod wal_dirs;
