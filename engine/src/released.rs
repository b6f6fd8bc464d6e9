//! The paths by which the signatures of released functions name internal types (`docs/reference/rust-api.md`).

/// Lets a type alias accept a type parameter that it does not need.
pub trait Ignored<T> {
    /// Always `T`.
    type Type;
}

impl<T, E> Ignored<T> for E {
    type Type = T;
}

pub mod root {
    pub use millrace_coordinators::{coordinator, group, transaction};
    pub use millrace_metadata as metadata;
    pub use millrace_metadata::topic_config;

    /// The bound of the type parameter that the methods of `ServerTemplate` have.
    pub mod io {
        /// The environment of a shard.
        pub trait Env: Into<millrace_io::Env> + 'static {}

        impl Env for millrace_io::Env {}
    }
}
