//! The records of share groups (KIP-932): which of them are held, finished or still to be delivered.
//!
//! The leader of a partition keeps a [`partition::SharePartition`] for each group, and a share coordinator stores what has to survive it.
//! The members of these groups are in [`crate::group`].

pub mod config;
pub mod coordinator;
pub mod partition;
pub mod state;
