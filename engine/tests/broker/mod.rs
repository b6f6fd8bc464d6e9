//! Whole brokers on simulated machines.

#![expect(clippy::cast_possible_truncation, clippy::unwrap_used, reason = "tests")]

mod background_turns;
mod borrowed_memory;
mod checkpoints;
mod cluster_member;
mod deleted_records;
mod descriptors;
mod disk;
mod elastic_shards;
mod full_disk;
mod hard_links;
pub mod harness;
mod log_dir_moves;
mod log_dirs;
mod lost_segments;
mod many_partitions;
mod memory_at_start;
mod missing_logs;
mod old_formats;
mod placement;
mod read_cache;
mod releases;
mod replication;
mod segment_checkpoints;
mod share_state;
mod shared_wal;
mod stale_state;
mod transaction_markers;
mod transactions;
mod wal_dirs;
