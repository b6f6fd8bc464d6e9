//! Tests of streams groups (KIP-1071).

mod host;
mod membership;
mod simulation;
mod topologies;
