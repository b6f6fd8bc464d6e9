//! The members of share groups (KIP-932): a [group with epochs](super::epochs) in which a partition can have several owners, so that
//! members move to their targets at once.
//!
//! Share coordinators store the progress of such a group. The group coordinator only records which partitions have state there, and
//! assigns no others. It sends nothing itself: it stores its intent, hands a [`call::StateChange`] to the caller, and waits for a report.

pub mod call;
mod group;
mod heartbeat;
mod offsets;
mod partitions;
pub mod record;
mod state_changes;
mod target;

pub(super) use group::ShareGroup;
pub use partitions::all_partitions;
