//! Tests of consumer groups (KIP-848).

mod conversion;
pub(super) mod host;
mod membership;
mod offsets;
mod patterns;
mod records;
mod scale;
mod simulation;
