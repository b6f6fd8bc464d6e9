//! Text that the engine, the server and the tools treat in the same way.

pub mod escape;
pub mod pattern;
pub mod properties;
