//! The brokers that load is sent to, and their environment.

pub mod acls;
pub mod broker;
pub mod cluster;
pub mod congestion_control;
mod control_group;
pub mod credentials;
pub mod delay;
pub mod disk_limit;
pub mod durability;
pub mod filesystem;
pub mod kafka;
pub mod loop_volume;
mod memory_limit;
pub mod memory_warmer;
pub mod millrace;
pub mod mirror_maker;
pub mod node;
pub mod quorum;
pub mod start_error;
