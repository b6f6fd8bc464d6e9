//! The encoding of each field type.

use super::text::{decode_lossy, lossy_len};
use super::{DecodeError, Reader, Records, Sampler, Str, Writer};
use crate::types::Uuid;
use bytes::Bytes;

/// The properties of a field that determine its encoding, apart from its type.
#[derive(Debug, Clone, Copy)]
pub struct FieldContext {
    /// The version of the message.
    pub version: i16,
    /// Whether the version has compact lengths and tagged fields (KIP-482).
    pub flexible: bool,
    /// Whether the field can be null in this version.
    pub nullable: bool,
    /// Whether the field is a tagged field.
    pub tagged: bool,
}

impl FieldContext {
    /// The context of a message.
    #[must_use]
    pub const fn new(version: i16, flexible: bool) -> Self {
        Self { version, flexible, nullable: false, tagged: false }
    }

    /// The context of a field of this message.
    #[must_use]
    pub const fn field(self, nullable: bool, tagged: bool) -> Self {
        Self { nullable, tagged, ..self }
    }
}

/// The type of a field.
pub trait Wire: Sized {
    /// Encodes the value.
    fn put(&self, writer: &mut Writer, context: FieldContext);

    /// Decodes a value.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are malformed.
    fn get(reader: &mut Reader, context: FieldContext) -> Result<Self, DecodeError>;

    /// Decodes a value in place of this one, whose arrays keep their memory.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are malformed. The value is partly replaced then.
    #[inline]
    fn get_into(&mut self, reader: &mut Reader, context: FieldContext) -> Result<(), DecodeError> {
        *self = Self::get(reader, context)?;
        Ok(())
    }

    /// The minimum encoded size of a value in bytes, which limits the length of arrays.
    fn size_min(context: FieldContext) -> usize;

    /// Generates a random value, for tests and as a seed for fuzzing.
    fn sample(sampler: &mut Sampler, context: FieldContext) -> Self;

    /// Passes all error codes in the value to `visit`. `is_error_code` says whether the value itself is one, if it is a number.
    fn visit_error_codes(&self, is_error_code: bool, visit: &mut dyn FnMut(i16)) {
        let _without_error_codes = (is_error_code, visit);
    }
}

/// The type of a field that can be null.
pub trait Nullable: Wire + Default {
    /// Encodes a value or null.
    fn put_nullable(this: Option<&Self>, writer: &mut Writer, context: FieldContext);

    /// Decodes a value or null.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are malformed.
    fn get_nullable(
        reader: &mut Reader,
        context: FieldContext,
    ) -> Result<Option<Self>, DecodeError>;

    /// The minimum encoded size of a value or null, in bytes.
    fn size_min_nullable(context: FieldContext) -> usize {
        Self::size_min(context)
    }
}

/// In versions without null, `None` is encoded as the default value of the type.
impl<T: Nullable> Wire for Option<T> {
    fn put(&self, writer: &mut Writer, context: FieldContext) {
        match self {
            value if context.nullable => T::put_nullable(value.as_ref(), writer, context),
            Some(value) => value.put(writer, context),
            None => T::default().put(writer, context),
        }
    }

    fn get(reader: &mut Reader, context: FieldContext) -> Result<Self, DecodeError> {
        if context.nullable {
            T::get_nullable(reader, context)
        } else {
            T::get(reader, context).map(Some)
        }
    }

    fn size_min(context: FieldContext) -> usize {
        if context.nullable { T::size_min_nullable(context) } else { T::size_min(context) }
    }

    fn sample(sampler: &mut Sampler, context: FieldContext) -> Self {
        if context.nullable && sampler.one_in(4) { None } else { Some(T::sample(sampler, context)) }
    }

    fn visit_error_codes(&self, is_error_code: bool, visit: &mut dyn FnMut(i16)) {
        if let Some(value) = self {
            value.visit_error_codes(is_error_code, visit);
        }
    }
}

macro_rules! fixed {
    ($($type:ty: $get:ident $put:ident $size:literal $(, $can_be:ident)?;)*) => {
        $(
            impl Wire for $type {
                #[inline]
                fn put(&self, writer: &mut Writer, _context: FieldContext) {
                    writer.$put(*self);
                }

                #[inline]
                fn get(reader: &mut Reader, _context: FieldContext) -> Result<Self, DecodeError> {
                    reader.$get()
                }

                fn size_min(_context: FieldContext) -> usize {
                    $size
                }

                fn sample(sampler: &mut Sampler, _context: FieldContext) -> Self {
                    sampler.$get()
                }

                $(fn visit_error_codes(&self, $can_be: bool, visit: &mut dyn FnMut(i16)) {
                    if $can_be {
                        visit(*self);
                    }
                })?
            }
        )*
    };
}
fixed!(
    bool: bool put_bool 1;
    i8: i8 put_i8 1;
    i16: i16 put_i16 2, is_error_code;
    u16: u16 put_u16 2;
    i32: i32 put_i32 4;
    u32: u32 put_u32 4;
    i64: i64 put_i64 8;
    f64: f64 put_f64 8;
    Uuid: uuid put_uuid 16;
);

/// Implements [`Wire`] through [`Nullable`] for types that start with a length.
macro_rules! sized {
    ($type:ty, $size_min:expr, $sample:ident) => {
        impl Wire for $type {
            fn put(&self, writer: &mut Writer, context: FieldContext) {
                Self::put_nullable(Some(self), writer, context);
            }

            fn get(reader: &mut Reader, context: FieldContext) -> Result<Self, DecodeError> {
                Self::get_nullable(reader, context)?.ok_or(DecodeError::Null)
            }

            fn size_min(context: FieldContext) -> usize {
                if context.flexible { 1 } else { $size_min }
            }

            fn sample(sampler: &mut Sampler, _context: FieldContext) -> Self {
                sampler.$sample()
            }
        }
    };
}
sized!(Str, 2, text);
sized!(Bytes, 4, bytes);
sized!(Records, 4, records);

impl Nullable for Str {
    fn put_nullable(this: Option<&Self>, writer: &mut Writer, context: FieldContext) {
        writer.put_string_length(this.map(|text| text.as_bytes().len()), context.flexible);
        if let Some(text) = this {
            writer.put_slice(text.as_bytes());
        }
    }

    fn get_nullable(
        reader: &mut Reader,
        context: FieldContext,
    ) -> Result<Option<Self>, DecodeError> {
        let Some(length) = reader.string_length(context.flexible)? else { return Ok(None) };
        let bytes = reader.slice(length)?;
        let bytes = match Self::from_owned_utf8(bytes) {
            Ok(text) => return Ok(Some(text)),
            Err(bytes) => bytes,
        };
        reader.charge(lossy_len(&bytes))?;
        Ok(Some(decode_lossy(&bytes).into()))
    }
}

impl Nullable for Bytes {
    fn put_nullable(this: Option<&Self>, writer: &mut Writer, context: FieldContext) {
        writer.put_array_length(this.map(Self::len), context.flexible);
        if let Some(bytes) = this {
            writer.put_shared(bytes);
        }
    }

    fn get_nullable(
        reader: &mut Reader,
        context: FieldContext,
    ) -> Result<Option<Self>, DecodeError> {
        let Some(length) = reader.bytes_length(context.flexible)? else { return Ok(None) };
        reader.slice(length).map(Some)
    }
}

impl Nullable for Records {
    fn put_nullable(this: Option<&Self>, writer: &mut Writer, context: FieldContext) {
        writer.put_array_length(this.map(Self::len), context.flexible);
        for slice in this.map(Self::slices).unwrap_or_default() {
            writer.put_shared(slice);
        }
    }

    fn get_nullable(
        reader: &mut Reader,
        context: FieldContext,
    ) -> Result<Option<Self>, DecodeError> {
        Ok(Bytes::get_nullable(reader, context)?.map(Self::from))
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, writer: &mut Writer, context: FieldContext) {
        Self::put_nullable(Some(self), writer, context);
    }

    fn get(reader: &mut Reader, context: FieldContext) -> Result<Self, DecodeError> {
        Self::get_nullable(reader, context)?.ok_or(DecodeError::Null)
    }

    fn get_into(&mut self, reader: &mut Reader, context: FieldContext) -> Result<(), DecodeError> {
        get_elements(self, reader, context)?.ok_or(DecodeError::Null)
    }

    fn size_min(context: FieldContext) -> usize {
        if context.flexible { 1 } else { 4 }
    }

    fn sample(sampler: &mut Sampler, context: FieldContext) -> Self {
        let context = context.field(false, false);
        (0..sampler.count())
            .map(|_| sampler.nested(|sampler| T::sample(sampler, context)))
            .collect()
    }

    fn visit_error_codes(&self, _is_error_code: bool, visit: &mut dyn FnMut(i16)) {
        for element in self {
            element.visit_error_codes(false, visit);
        }
    }
}

impl<T: Wire> Nullable for Vec<T> {
    fn put_nullable(this: Option<&Self>, writer: &mut Writer, context: FieldContext) {
        writer.put_array_length(this.map(Self::len), context.flexible);
        for element in this.into_iter().flatten() {
            element.put(writer, context.field(false, false));
        }
    }

    fn get_nullable(
        reader: &mut Reader,
        context: FieldContext,
    ) -> Result<Option<Self>, DecodeError> {
        let mut elements = Self::new();
        Ok(get_elements(&mut elements, reader, context)?.map(|()| elements))
    }
}

/// Replaces the elements by those of an array. Returns `None` if that is null.
fn get_elements<T: Wire>(
    elements: &mut Vec<T>,
    reader: &mut Reader,
    context: FieldContext,
) -> Result<Option<()>, DecodeError> {
    let context = context.field(false, false);
    let Some(count) = reader.array_length(context.flexible, T::size_min(context))? else {
        return Ok(None);
    };
    // Elements can take more memory than encoded bytes, so they are charged before the allocation.
    reader.charge(count.saturating_mul(size_of::<T>()))?;
    if count < elements.len() {
        elements.truncate(count);
    }
    elements.iter_mut().try_for_each(|element| element.get_into(reader, context))?;
    elements.reserve_exact(count - elements.len());
    while elements.len() < count {
        elements.push(T::get(reader, context)?);
    }
    Ok(Some(()))
}

/// Encodes a tagged field: tag, size, value.
pub fn put_tagged<T: Wire>(tag: u32, value: &T, writer: &mut Writer, context: FieldContext) {
    let mut field = Writer::contiguous();
    value.put(&mut field, context);
    match field.finish().map(super::Frame::into_bytes) {
        Ok(bytes) => {
            writer.put_uvarint(tag);
            writer.put_uvarint(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
            writer.put_slice(&bytes);
        }
        Err(error) => writer.fail(error),
    }
}

/// Encodes whether a nullable struct is present, in one byte. Null is -1 in ordinary fields and 0
/// in tagged ones.
pub fn put_presence(is_present: bool, writer: &mut Writer, context: FieldContext) {
    writer.put_i8(match (is_present, context.tagged) {
        (true, _) => 1,
        (false, true) => 0,
        (false, false) => -1,
    });
}

/// Decodes whether a nullable struct is present.
///
/// # Errors
/// [`DecodeError::UnexpectedEnd`], [`DecodeError::Varint`].
pub fn get_presence(reader: &mut Reader, context: FieldContext) -> Result<bool, DecodeError> {
    if context.tagged { Ok(reader.uvarint()? > 0) } else { Ok(reader.i8()? >= 0) }
}
