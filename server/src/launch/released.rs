//! The names of release 0.1.

use super::LaunchError;

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "this was a variant")]
impl LaunchError {
    #[deprecated = "use `ShardExited`"]
    pub const Ended: Self = Self::ShardExited;
}
