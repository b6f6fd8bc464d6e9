//! Limits that simulations can lower, so that they reach them with little data.

use std::sync::LazyLock;

/// If this environment variable is `1`, a build with debug assertions uses the small limits.
pub const SMALL_LIMITS_VARIABLE: &str = "SIMULATE_SMALL_LIMITS";

/// Whether this process uses the small limits. Without debug assertions, this is a constant.
#[inline]
#[must_use]
pub fn has_small_limits() -> bool {
    static IS_REQUESTED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os(SMALL_LIMITS_VARIABLE).is_some_and(|it| it == "1"));
    cfg!(feature = "small") || (cfg!(debug_assertions) && *IS_REQUESTED)
}

/// A limit with a second value for simulations.
#[derive(Debug, Clone, Copy)]
pub struct Limit<T> {
    /// The value in a release.
    pub usual: T,
    /// The value if [`has_small_limits`].
    pub small: T,
}

impl<T: Copy> Limit<T> {
    /// Creates a limit from its two values.
    pub const fn new(usual: T, small: T) -> Self {
        Self { usual, small }
    }

    /// Returns the value in this process, which never changes.
    #[inline]
    pub fn get(self) -> T {
        self.of(has_small_limits())
    }

    /// Returns one of the values, for checks at compile time.
    #[inline]
    pub const fn of(self, is_small: bool) -> T {
        if is_small { self.small } else { self.usual }
    }
}
