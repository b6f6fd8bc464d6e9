//! Tests of share groups.

pub(super) mod host;
mod membership;
mod records;
mod state_changes;
