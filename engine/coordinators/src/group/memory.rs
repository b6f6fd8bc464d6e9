//! Estimates of the memory that the state of groups takes, including partly filled tree nodes, indexes and timers. Bytes.

use bytes::Bytes;

/// A group without members.
const GROUP_BYTES: usize = 1_536;
/// A member without its names and its assignment.
pub(super) const MEMBER_BYTES: usize = 1_536;
/// The first nodes of the trees that only a group with members has.
const FIRST_MEMBER_BYTES: usize = 4_096;
/// A partition or task that a member owns.
pub(super) const OWNED_UNIT_BYTES: usize = 128;
/// A partition or task in a target assignment.
pub(super) const TARGET_UNIT_BYTES: usize = 32;

pub(super) fn group_bytes(id: &str, members: usize) -> usize {
    GROUP_BYTES + name_bytes(id) + members.min(1) * FIRST_MEMBER_BYTES
}

/// Most names have a second copy in an index.
pub(super) const fn name_bytes(name: &str) -> usize {
    96 + 2 * name.len()
}

pub(super) fn names_bytes<'a, T: std::ops::Deref<Target = str> + 'a>(
    names: impl IntoIterator<Item = &'a T>,
) -> usize {
    names.into_iter().map(|name| name_bytes(name)).sum()
}

/// The assignment protocols of a classic member.
pub(super) fn protocols_bytes(protocols: &[(String, Bytes)]) -> usize {
    protocols.iter().map(|(name, metadata)| name_bytes(name) + metadata.len()).sum()
}
