//! What all crates of the engine share: limits, typed calls, short lists and injected faults.
//!
//! This crate is internal, and may change in any release.

pub mod fault_injection;
pub mod few;
mod limit;
pub mod limits;
pub mod typed_call;

pub use few::Few;
pub use limit::{Limit, SMALL_LIMITS_VARIABLE, has_small_limits};
