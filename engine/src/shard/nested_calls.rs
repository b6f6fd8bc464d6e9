//! Declares the calls of one feature as a single variant of [`super::call::Call`].

/// Declares the enums of the calls and their replies, and lets callers send each call straight to a shard.
macro_rules! nested_calls {
    ($Variant:ident($Calls:ident) -> $Replies:ident; $($Call:ident -> $Reply:ty,)+) => {
        millrace_base::typed_call::typed_calls! {
            #[doc = concat!("See [`crate::shard::call::Call::", stringify!($Variant), "`].")]
            #[derive(Debug)]
            pub enum $Calls;
            #[doc = concat!("The reply to a [`", stringify!($Calls), "`].")]
            #[derive(Debug)]
            pub enum $Replies;
            $(#[doc = concat!("See [`", stringify!($Call), "`].")] $Call($Call) -> $Reply,)+
        }

        const _: () = {
            use millrace_base::typed_call::TypedCall;
            use $crate::shard::call::{Call, Reply};

            $(impl TypedCall<Call> for $Call {
                type Reply = $Reply;

                fn into_call(self) -> Call {
                    Call::$Variant(Box::new($Calls::$Call(self)))
                }

                fn wrap_reply(reply: $Reply) -> Reply {
                    Reply::$Variant(Box::new($Replies::$Call(reply)))
                }

                fn unwrap_reply(reply: Reply) -> $Reply {
                    let reply = <Box<$Calls> as TypedCall<Call>>::unwrap_reply(reply);
                    <Self as TypedCall<$Calls>>::unwrap_reply(*reply)
                }
            })+
        };
    };
}

pub(super) use nested_calls;
