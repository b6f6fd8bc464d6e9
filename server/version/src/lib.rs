//! The version and the commit of the millrace programs.

/// The number of the release.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");
/// The abbreviated commit that was built, or `unknown`.
pub const COMMIT: &str = env!("MILLRACE_COMMIT");
/// Both, as `--version` shows them.
pub const TEXT: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MILLRACE_COMMIT"), ")");
