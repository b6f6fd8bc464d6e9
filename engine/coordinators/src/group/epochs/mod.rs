//! What groups have in common whose coordinator computes the assignment: consumer, share and streams groups. They divide *units* of
//! work, which are partitions or tasks, and each member approaches its share with its own heartbeats, without a pause for the whole group.
//!
//! A change of members or topics raises the *group epoch*. The coordinator then computes the *target assignment* of that epoch. A member
//! first gives up the units that its target lacks. Then it moves to the new epoch, and receives the other units of its target as their
//! owners release them. Share groups skip both waits, because their units are not exclusive.

mod admission;
pub(super) mod counts;
mod group;
mod member;
pub(super) mod metadata_hash;
mod offset_access;
mod protocol;
mod reconcile;
mod record;
mod removal;

pub(super) use admission::{Admission, Caller};
pub(super) use group::EpochGroup;
pub use member::{CurrentAssignment, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
pub(super) use member::{Member, MemberState};
pub(super) use protocol::Protocol;
pub use protocol::Stored;
pub use record::{EpochRecord, TargetEpoch};
pub(super) use record::{Format, RecordParts, RecordType};
