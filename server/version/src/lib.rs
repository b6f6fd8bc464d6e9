//! The version and the commit of the millrace programs.
//!
//! This crate is internal, and may change in any release (`docs/reference/rust-api.md`).

/// The number of the release.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");
/// The abbreviated commit that was built, or `unknown`.
pub const COMMIT: &str = env!("MILLRACE_COMMIT");
/// Both, as `--version` shows them.
pub const TEXT: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MILLRACE_COMMIT"), ")");
/// Whether the programs were built without optimization, other than in the profile `checked` of the tests.
pub const IS_DEVELOPMENT_BUILD: bool = cfg!(development);
