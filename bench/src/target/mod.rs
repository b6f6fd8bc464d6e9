//! The brokers that load is sent to, and their environment.

pub mod acls;
pub mod broker;
pub mod cluster;
pub mod credentials;
pub mod disk_limit;
pub mod durability;
pub mod filesystem;
pub mod kafka;
pub mod memory_warmer;
pub mod millrace;
mod node;
pub mod start_error;
