//! The streams group protocol (KIP-1071): a [group with epochs](super::epochs) that divides the tasks of a Kafka Streams application.
//!
//! The first member sends the *topology*, from which the partitions of its internal topics and its tasks follow. A task is *active* on
//! one member. Other processes may keep a copy of its state, as *standby* tasks.

mod assignor;
pub mod call;
mod describe;
mod group;
mod heartbeat;
mod layout;
mod reconcile;
pub mod record;
mod target;
pub mod task;
pub mod topology;

pub(super) use group::StreamsGroup;

/// The name of the only assignor.
pub const ASSIGNOR_NAME: &str = "sticky";
