//! Tests of share groups.

mod host;
mod membership;
mod records;
mod state_changes;
