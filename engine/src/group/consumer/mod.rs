//! The consumer group protocol (KIP-848): the coordinator assigns partitions, and each member approaches its share with its
//! own heartbeats, without a pause for the whole group.
//!
//! A change of members, subscriptions or topics raises the *group epoch*. The coordinator then computes the *target assignment*
//! of that epoch. A member first gives up the partitions that its target lacks. Then it moves to the new epoch, and receives the
//! other partitions of its target as their owners release them.

pub mod call;
mod classic_members;
mod counts;
mod describe;
mod group;
mod heartbeat;
mod member;
mod metadata_hash;
mod offset_access;
mod patterns;
mod reconcile;
pub mod record;
mod removal;
mod target;

pub(super) use group::ConsumerGroup;
pub(super) use heartbeat::Admission;
pub(super) use member::{ClassicProfile, CurrentAssignment, Profile};
