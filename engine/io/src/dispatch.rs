//! Types that are either real or simulated. Without the feature `simulation` they have one variant, so the choice needs no branch.

/// Declares an enum of a real type and its simulated counterpart.
macro_rules! real_or_simulated {
    ($(#[$meta:meta])* $Name:ident($Real:ty, $Simulated:ty)) => {
        $(#[$meta])*
        pub enum $Name {
            /// With io_uring or epoll.
            Ring($Real),
            /// In a simulation.
            #[cfg(feature = "simulation")]
            Sim($Simulated),
        }
    };
}

/// Evaluates the same expression for either variant.
macro_rules! dispatch {
    ($value:expr, $inner:ident => $body:expr) => {
        match $value {
            Self::Ring($inner) => $body,
            #[cfg(feature = "simulation")]
            Self::Sim($inner) => $body,
        }
    };
}

pub(crate) use {dispatch, real_or_simulated};
