//! Start-up and clean shutdown of the broker's shards.
//!
//! Shard 0 reads `meta.properties`, the write-ahead logs and the metadata log, hands every shard the state recovered for it, and
//! registers the broker with the embedded controller. The resulting metadata image makes every shard open its partitions,
//! and the broker accepts connections.

mod broker_epoch;
mod checkpoint_handover;
pub mod cluster;
pub mod directory_format;
mod downgrade;
mod durability;
mod early_wal;
mod error;
mod files;
pub mod first_release;
mod identity;
mod initial_users;
mod kafka_guard;
mod load_metadata;
pub mod lock;
mod lost_replicas;
mod migration;
mod missing_logs;
mod old_wal;
mod partition_dirs;
mod queues;
mod recovery;
mod refusals;
pub mod refused_node;
mod reserved_space;
mod settings;
mod shard_tasks;
mod shutdown;
mod start;
mod state;
mod strays;
mod unfinished_moves;
mod wal_dirs;

pub use error::{BootError, UnknownFormat};
pub use files::{BROKER_EPOCH, RESTORED};
pub use queues::{ShardQueues, connect_shards, shard_buffer_bytes};
pub use settings::{EngineSettings, METADATA_DIR};
pub use shutdown::{clean_shutdown_files, replace_file};
pub use start::{ClusterMemberFactory, EngineHandle, ShardServer, run_shard, start};

pub use crate::balancer::ActiveShards;
pub use crate::driver::ShardShutdown;
pub use crate::rpc::BrokerIdentity;
pub use crate::shard::scrub::ScrubSettings;
pub use crate::shard_loads::{InventoryGuard, ShardLoads};
pub use crate::signals::{BrokerSignals, SharedRate};
pub use crate::storage::DescriptorBudget;
