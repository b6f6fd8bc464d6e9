//! Uses every item that a release has offered to users, as that release declared it. If this crate does not compile, neither does some
//! program that was written for a release: restore the item (docs/reference/rust-api.md).
//!
//! Nothing calls this code, so the compiler only checks its types.
#![expect(unused, deprecated, clippy::all, clippy::pedantic, reason = "the code is generated")]

use std::fmt::Debug;

/// A placeholder for an argument of a constructor.
fn any<T>() -> T {
    unreachable!("the checks are never run")
}

/// The struct `It` has a field of exactly this type.
macro_rules! field {
    ($name:tt: $type:ty) => {
        fn f(it: &It) {
            let _: *const $type = &raw const it.$name;
        }
    };
}

/// The type `It` has these traits.
macro_rules! implements {
    ($($traits:tt)+) => {
        fn f()
        where
            It: $($traits)+,
        {
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/released.rs"));
