//! The storage engine of the millrace broker: partitions, write-ahead logs, and the shards that run them and the coordinators.
//! Of Kafka's wire protocol, it knows record batches only.
//!
//! Only the re-exports of `millrace-formats` are for users (`docs/reference/rust-api.md`). The hidden modules are internal, and may
//! change in any release.

mod background_turns;
mod balancer;
#[cfg_attr(doc, doc(hidden))]
pub mod boot;
#[cfg_attr(doc, doc(hidden))]
pub mod compaction;
#[cfg_attr(doc, doc(hidden))]
pub mod decompression_budget;
mod disk_health;
#[cfg_attr(doc, doc(hidden))]
pub mod driver;
#[cfg_attr(doc, doc(hidden))]
pub mod log;
mod log_dir_move;
#[cfg_attr(doc, doc(hidden))]
pub mod partition;
mod partition_map;
mod prefault;
mod quota_usage;
mod released;
mod replica_repair;
#[cfg_attr(doc, doc(hidden))]
pub mod rpc;
#[cfg_attr(doc, doc(hidden))]
pub mod shard;
mod shard_loads;
mod signals;
#[cfg_attr(doc, doc(hidden))]
pub mod storage;
#[cfg_attr(doc, doc(hidden))]
pub mod subscriptions;
mod wakers;
#[cfg_attr(doc, doc(hidden))]
pub mod wal;

pub use millrace_formats::{codec, message, record, text, types};
#[doc(hidden)]
pub use released::root::*;
