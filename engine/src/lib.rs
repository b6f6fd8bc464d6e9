//! The storage and coordination engine of the millrace broker: partitions, write-ahead logs, group coordinators, the metadata
//! controller, and the shards that run them. Of Kafka's wire protocol, it knows record batches only.
//!
//! Only the re-exports of `millrace-formats` are for users (`docs/reference/rust-api.md`). The hidden modules are internal, and may
//! change in any release.

#[macro_use]
#[cfg_attr(doc, doc(hidden))]
pub mod fault_injection;

mod background_turns;
#[cfg_attr(doc, doc(hidden))]
pub mod boot;
#[cfg_attr(doc, doc(hidden))]
pub mod compaction;
#[cfg_attr(doc, doc(hidden))]
pub mod coordinator;
mod disk_health;
#[cfg_attr(doc, doc(hidden))]
pub mod driver;
#[cfg_attr(doc, doc(hidden))]
pub mod group;
#[cfg_attr(doc, doc(hidden))]
pub mod io;
#[cfg_attr(doc, doc(hidden))]
pub mod limits;
#[cfg_attr(doc, doc(hidden))]
pub mod log;
mod log_dir_move;
#[cfg_attr(doc, doc(hidden))]
pub mod memory;
#[cfg_attr(doc, doc(hidden))]
pub mod metadata;
#[cfg_attr(doc, doc(hidden))]
pub mod partition;
mod prefault;
mod quota_usage;
mod replica_repair;
#[cfg_attr(doc, doc(hidden))]
pub mod rpc;
#[cfg_attr(doc, doc(hidden))]
pub mod shard;
#[cfg_attr(doc, doc(hidden))]
pub mod share;
mod signals;
#[cfg_attr(doc, doc(hidden))]
pub mod storage;
#[cfg_attr(doc, doc(hidden))]
pub mod subscriptions;
#[cfg_attr(doc, doc(hidden))]
pub mod topic_config;
#[cfg_attr(doc, doc(hidden))]
pub mod transaction;
#[cfg_attr(doc, doc(hidden))]
pub mod typed_call;
mod wakers;
#[cfg_attr(doc, doc(hidden))]
pub mod wal;

pub use millrace_formats::{codec, message, record, text, types};
