//! The consumer group protocol (KIP-848): a [group with epochs](super::epochs) that divides the partitions of the subscribed topics.

pub mod call;
mod classic_members;
mod describe;
mod group;
mod heartbeat;
mod member;
mod patterns;
mod reconcile;
pub mod record;
mod target;

pub(super) use group::ConsumerGroup;
pub(super) use member::{ClassicProfile, CurrentAssignment, Profile};
