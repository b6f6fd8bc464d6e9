//! Latencies, throughput and resource usage of a run.

pub mod broker_process;
pub mod complete_writes;
pub mod counters;
pub mod device;
pub mod histogram_log;
pub mod latency;
pub mod lateness;
pub mod other_writers;
pub mod process;
pub mod recorder;
pub mod resource_usage;
pub mod second_stats;
pub mod transactions;
