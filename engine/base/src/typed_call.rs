//! Calls whose reply type the compiler knows.
//!
//! A receiver (a shard, a group coordinator, the controller) takes one enum of calls and returns one enum of replies, because
//! that is what fits into a queue. Callers do not see the enums: they pass the struct of one call and get the reply that
//! belongs to it. [`typed_calls!`] declares both enums and is the only place that matches a reply to its call.

/// An enum of all calls that one receiver takes.
pub trait CallEnum {
    /// The enum of the replies, with the same variants.
    type Reply;
}

/// One of the calls in the enum `T`.
pub trait TypedCall<T: CallEnum> {
    /// What the receiver replies to this call.
    type Reply;

    /// Wraps the call for its way to the receiver.
    fn into_call(self) -> T;

    /// Wraps the reply for its way back.
    fn wrap_reply(reply: Self::Reply) -> T::Reply;

    /// Unwraps the reply to a call of this type.
    ///
    /// # Panics
    /// If `reply` belongs to another type of call.
    fn unwrap_reply(reply: T::Reply) -> Self::Reply;
}

/// Declares an enum of calls and the enum of their replies from one list of `Variant(Call) -> Reply`, and implements
/// [`TypedCall`] for each call.
#[macro_export]
macro_rules! typed_calls {
    (
        $(#[$calls_meta:meta])*
        pub enum $Calls:ident;
        $(#[$replies_meta:meta])*
        pub enum $Replies:ident;
        $( $(#[$meta:meta])* $Variant:ident($Call:ty) -> $Reply:ty, )+
    ) => {
        $(#[$calls_meta])*
        pub enum $Calls {
            $( $(#[$meta])* $Variant($Call), )+
        }

        $(#[$replies_meta])*
        pub enum $Replies {
            $(
                #[doc = concat!("Reply to [`", stringify!($Calls), "::", stringify!($Variant), "`].")]
                $Variant($Reply),
            )+
        }

        impl $crate::typed_call::CallEnum for $Calls {
            type Reply = $Replies;
        }

        $(
            impl $crate::typed_call::TypedCall<$Calls> for $Call {
                type Reply = $Reply;

                fn into_call(self) -> $Calls {
                    $Calls::$Variant(self)
                }

                fn wrap_reply(reply: $Reply) -> $Replies {
                    $Replies::$Variant(reply)
                }

                fn unwrap_reply(reply: $Replies) -> $Reply {
                    match reply {
                        $Replies::$Variant(reply) => reply,
                        other => unreachable!(
                            "{} got the reply {other:?}",
                            stringify!($Variant),
                        ),
                    }
                }
            }
        )+
    };
}

pub use typed_calls;
