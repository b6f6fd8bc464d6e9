//! Measurements of controllers: how fast a cluster starts and reacts to failures, and what its controllers cost.

pub mod combined;
pub mod footprint;
mod requests;
mod stand_ins;
