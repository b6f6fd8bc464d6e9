//! The `message!` macro, which generates a struct and its encoding from a schema.

use super::{DecodeError, EncodeError, Reader, Sampler, Wire, Writer};
use bytes::Bytes;
use std::fmt::Debug;
use std::ops::RangeInclusive;

/// A request, response or stored record, which has its own versions.
pub trait Message: Wire + Default + Clone + Debug + PartialEq {
    /// The name of the struct.
    const NAME: &'static str;
    /// The supported versions.
    const VERSIONS: RangeInclusive<i16>;

    /// Whether a version has compact lengths and tagged fields (KIP-482).
    fn is_flexible(version: i16) -> bool;

    /// Encodes the message without the fields that the version does not have. Errors, such as an
    /// unsupported version, are reported when the writer finishes.
    fn encode(&self, version: i16, writer: &mut Writer) {
        if Self::VERSIONS.contains(&version) {
            self.put(writer, super::FieldContext::new(version, Self::is_flexible(version)));
        } else {
            writer.fail(EncodeError::Version(version));
        }
    }

    /// Decodes the message. Use [`Reader::finish`] to check that no bytes follow it.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are malformed or the version is not supported.
    fn decode(version: i16, reader: &mut Reader) -> Result<Self, DecodeError> {
        let mut message = Self::default();
        message.decode_into(version, reader)?;
        Ok(message)
    }

    /// Decodes a message in place of this one, whose arrays keep their memory.
    ///
    /// # Errors
    /// As [`Self::decode`]. The message is partly replaced then.
    fn decode_into(&mut self, version: i16, reader: &mut Reader) -> Result<(), DecodeError> {
        if Self::VERSIONS.contains(&version) {
            self.get_into(reader, super::FieldContext::new(version, Self::is_flexible(version)))
        } else {
            Err(DecodeError::Version(version))
        }
    }

    /// Encodes the message into a single slice.
    ///
    /// # Errors
    /// [`EncodeError`] if the version is not supported or a string is too long for it.
    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::contiguous();
        self.encode(version, &mut writer);
        writer.finish().map(super::Frame::into_bytes)
    }

    /// Decodes a message that takes up all of `bytes`.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are malformed or others follow.
    fn from_bytes(version: i16, bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let message = Self::decode(version, &mut reader)?;
        reader.finish()?;
        Ok(message)
    }

    /// Generates a random message of a version, for tests and as a seed for fuzzing.
    fn sample_of(version: i16, sampler: &mut Sampler) -> Self {
        Self::sample(sampler, super::FieldContext::new(version, Self::is_flexible(version)))
    }
}

/// Whether the tagged fields of a struct are declared by ascending tag, which is the order of their
/// encoding.
#[must_use]
pub const fn tags_ascend(tags: &[Option<u32>]) -> bool {
    let mut next_min = 0;
    let mut i = 0;
    while i < tags.len() {
        if let Some(tag) = tags[i] {
            if tag < next_min {
                return false;
            }
            next_min = tag + 1;
        }
        i += 1;
    }
    true
}

/// Whether a field with this name contains an error code.
#[must_use]
pub const fn is_error_code(name: &str) -> bool {
    matches!(name.as_bytes(), [.., b'e', b'r', b'r', b'o', b'r', b'_', b'c', b'o', b'd', b'e'])
}

/// Whether a struct has tagged fields in any version.
#[must_use]
pub const fn any_tag(tags: &[Option<u32>]) -> bool {
    let mut i = 0;
    while i < tags.len() {
        if tags[i].is_some() {
            return true;
        }
        i += 1;
    }
    false
}

/// Declares messages and their nested structs.
///
/// ```
/// use millrace_formats::codec::{Message, Str};
/// use millrace_formats::message;
///
/// message! {
///     /// The versions follow the name of a message, together with the first flexible version, if any.
///     pub struct Example(0..=3, flexible 2..) {
///         /// This field exists in every version.
///         error_code: i16,
///         /// This field exists since version 1. Its default is not that of its type.
///         leader_id: i32 [1..] = -1,
///         /// This field exists in every version (`..`) and can be null since version 1.
///         name: Option<Str> [.., null 1..],
///         topics: Vec<ExampleTopic>,
///         /// This field is tagged. Tagged fields are declared by ascending tag.
///         rack: Option<Str> [3.., null 3.., tag 0],
///     }
///
///     /// Nested structs have no versions of their own.
///     pub struct ExampleTopic {
///         name: Str,
///         partitions: Vec<i32>,
///     }
/// }
///
/// let example = Example { leader_id: 7, ..Example::default() };
/// let bytes = example.to_bytes(2).unwrap();
/// assert_eq!(Example::from_bytes(2, bytes), Ok(example));
/// ```
///
/// The field types are `bool`, `i8` to `i64`, `u16`, `u32`, `f64`, `Uuid`, `Str`, `Bytes`,
/// `Records` and nested structs, `Vec` of any of them, and `Option` for fields that can be null.
#[macro_export]
macro_rules! message {
    // These rules evaluate the brackets after the type of a field.
    (@present $version:expr, []) => { true };
    (@present $version:expr, [$present:expr $(, $($rest:tt)*)?]) => {
        ::core::ops::RangeBounds::<i16>::contains(&($present), &$version)
    };
    (@null $version:expr, [$present:expr, null $null:expr $(, $($rest:tt)*)?]) => {
        ::core::ops::RangeBounds::<i16>::contains(&($null), &$version)
    };
    (@null $version:expr, [$($rest:tt)*]) => { false };
    (@tag [$present:expr, null $null:expr, tag $tag:literal]) => {
        ::core::option::Option::<u32>::Some($tag)
    };
    (@tag [$present:expr, tag $tag:literal]) => { ::core::option::Option::<u32>::Some($tag) };
    (@tag [$($rest:tt)*]) => { ::core::option::Option::<u32>::None };
    (@default) => { ::core::default::Default::default() };
    (@default = $default:expr) => { $default };
    (@flexible $version:expr) => { { let _never = $version; false } };
    (@flexible $version:expr, $flexible:expr) => {
        ::core::ops::RangeBounds::<i16>::contains(&($flexible), &$version)
    };

    (@message $name:ident) => {};
    (@message $name:ident ($versions:expr $(, flexible $flexible:expr)?)) => {
        impl $crate::codec::Message for $name {
            const NAME: &'static str = stringify!($name);
            const VERSIONS: ::core::ops::RangeInclusive<i16> = $versions;

            fn is_flexible(version: i16) -> bool {
                $crate::message!(@flexible version $(, $flexible)?)
            }
        }
    };

    ($(
        $(#[$meta:meta])*
        pub struct $name:ident $(($($versions:tt)*))? {
            $(
                $(#[$field_meta:meta])*
                $field:ident : $type:ty $([$($spec:tt)*])? $(= $default:expr)?
            ),* $(,)?
        }
    )+) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $(
                $(#[$field_meta])*
                #[doc = concat!("\n\nSchema: `", stringify!($field $([$($spec)*])?), "`.")]
                pub $field: $type,
            )*
        }

        $crate::message!(@message $name $(($($versions)*))?);

        impl ::core::default::Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::message!(@default $(= $default)?),)* }
            }
        }

        impl $crate::codec::Wire for $name {
            fn put(&self, writer: &mut $crate::codec::Writer, context: $crate::codec::FieldContext) {
                $(
                    if $crate::message!(@tag [$($($spec)*)?]).is_none()
                        && $crate::message!(@present context.version, [$($($spec)*)?])
                    {
                        let null = $crate::message!(@null context.version, [$($($spec)*)?]);
                        $crate::codec::Wire::put(&self.$field, writer, context.field(null, false));
                    }
                )*
                if context.flexible {
                    self.put_tags(writer, context);
                }
            }

            fn get(
                reader: &mut $crate::codec::Reader,
                context: $crate::codec::FieldContext,
            ) -> ::core::result::Result<Self, $crate::codec::DecodeError> {
                let mut this = <Self as ::core::default::Default>::default();
                $crate::codec::Wire::get_into(&mut this, reader, context)?;
                Ok(this)
            }

            fn get_into(
                &mut self,
                reader: &mut $crate::codec::Reader,
                context: $crate::codec::FieldContext,
            ) -> ::core::result::Result<(), $crate::codec::DecodeError> {
                $(
                    if $crate::message!(@tag [$($($spec)*)?]).is_none()
                        && $crate::message!(@present context.version, [$($($spec)*)?])
                    {
                        let null = $crate::message!(@null context.version, [$($($spec)*)?]);
                        $crate::codec::Wire::get_into(&mut self.$field, reader, context.field(null, false))?;
                    } else {
                        self.$field = $crate::message!(@default $(= $default)?);
                    }
                )*
                if context.flexible {
                    reader.tagged(|tag, reader| self.get_tag(tag, reader, context))?;
                }
                Ok(())
            }

            fn size_min(context: $crate::codec::FieldContext) -> usize {
                let size = usize::from(context.flexible);
                $(
                    let size = if $crate::message!(@tag [$($($spec)*)?]).is_none()
                        && $crate::message!(@present context.version, [$($($spec)*)?])
                    {
                        let null = $crate::message!(@null context.version, [$($($spec)*)?]);
                        size + <$type as $crate::codec::Wire>::size_min(context.field(null, false))
                    } else {
                        size
                    };
                )*
                size
            }

            fn sample(sampler: &mut $crate::codec::Sampler, context: $crate::codec::FieldContext) -> Self {
                sampler.nested(|sampler| {
                    let _unused_without_fields = (&sampler, context);
                    Self {
                        $(
                            $field: if $crate::message!(@present context.version, [$($($spec)*)?]) {
                                let null = $crate::message!(@null context.version, [$($($spec)*)?]);
                                $crate::codec::Wire::sample(sampler, context.field(null, false))
                            } else {
                                $crate::message!(@default $(= $default)?)
                            },
                        )*
                    }
                })
            }

            fn visit_error_codes(&self, _: bool, visit: &mut dyn ::core::ops::FnMut(i16)) {
                let _unused_without_fields = &visit;
                $(
                    let is_error_code = const { $crate::codec::is_error_code(stringify!($field)) };
                    $crate::codec::Wire::visit_error_codes(&self.$field, is_error_code, visit);
                )*
            }
        }

        impl $name {
            const TAGS: &[::core::option::Option<u32>] =
                &[$($crate::message!(@tag [$($($spec)*)?])),*];

            fn put_tags(&self, writer: &mut $crate::codec::Writer, context: $crate::codec::FieldContext) {
                const { assert!($crate::codec::tags_ascend($name::TAGS), "tags out of order") };
                if !const { $crate::codec::any_tag($name::TAGS) } {
                    writer.put_uvarint(0);
                    return;
                }
                let _unused_without_fields = context;
                let set: [::core::option::Option<u32>; $name::TAGS.len()] = [$(
                    $crate::message!(@tag [$($($spec)*)?]).filter(|_| {
                        let default: $type = $crate::message!(@default $(= $default)?);
                        $crate::message!(@present context.version, [$($($spec)*)?]) && self.$field != default
                    })
                ),*];
                writer.put_uvarint(set.iter().flatten().fold(0, |count, _| count + 1));
                let mut _set = set.into_iter();
                $(
                    if let Some(tag) = _set.next().flatten() {
                        let null = $crate::message!(@null context.version, [$($($spec)*)?]);
                        $crate::codec::put_tagged(tag, &self.$field, writer, context.field(null, true));
                    }
                )*
            }

            fn get_tag(
                &mut self,
                tag: u32,
                reader: &mut $crate::codec::Reader,
                context: $crate::codec::FieldContext,
            ) -> ::core::result::Result<bool, $crate::codec::DecodeError> {
                let _unused_without_fields = (&self, tag, &reader, context);
                $(
                    if $crate::message!(@tag [$($($spec)*)?]) == Some(tag)
                        && $crate::message!(@present context.version, [$($($spec)*)?])
                    {
                        let null = $crate::message!(@null context.version, [$($($spec)*)?]);
                        self.$field = $crate::codec::Wire::get(reader, context.field(null, true))?;
                        return Ok(true);
                    }
                )*
                Ok(false)
            }
        }

        impl $crate::codec::Nullable for $name {
            fn put_nullable(
                this: ::core::option::Option<&Self>,
                writer: &mut $crate::codec::Writer,
                context: $crate::codec::FieldContext,
            ) {
                $crate::codec::put_presence(this.is_some(), writer, context);
                if let Some(this) = this {
                    $crate::codec::Wire::put(this, writer, context);
                }
            }

            fn get_nullable(
                reader: &mut $crate::codec::Reader,
                context: $crate::codec::FieldContext,
            ) -> ::core::result::Result<
                ::core::option::Option<Self>,
                $crate::codec::DecodeError,
            > {
                if $crate::codec::get_presence(reader, context)? {
                    $crate::codec::Wire::get(reader, context).map(Some)
                } else {
                    Ok(None)
                }
            }

            fn size_min_nullable(_context: $crate::codec::FieldContext) -> usize {
                1
            }
        }
    )+};
}
