//! The coordinators of groups, transactions and share partitions. They are state machines without I/O, which shards host.
//!
//! This crate is internal, and may change in any release.

pub mod coordinator;
pub mod group;
pub mod share;
pub mod transaction;
