//! Tests of streams groups (KIP-1071).

pub(super) mod host;
mod membership;
mod simulation;
mod topologies;
