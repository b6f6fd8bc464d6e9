//! Queries and answers as bytes.
//!
//! Numbers are varints. A struct is its size and then its fields in order, so that a reader skips the fields of later versions, and uses
//! defaults for those that earlier versions lack. Unlike Kafka's messages, this decodes into plain types that keep no frame alive.

use millrace_formats::types::Uuid;

use super::{Answer, Query};

/// How much more memory than its encoding a decoded value may take in lists.
const EXPANSION_MAX: usize = 32;

/// The bytes are damaged, or a query of a later version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

pub(super) struct Input<'a> {
    rest: &'a [u8],
    memory_left: usize,
}

impl<'a> Input<'a> {
    const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, memory_left: bytes.len().saturating_mul(EXPANSION_MAX) }
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    fn length(&mut self) -> Option<usize> {
        u64::get(self)?.try_into().ok()
    }

    pub(super) fn structure(
        &mut self,
        fields: &mut dyn FnMut(&mut Self) -> Option<()>,
    ) -> Option<()> {
        let len = u32::from_be_bytes(self.take(SIZE_BYTES)?.try_into().ok()?);
        let body = self.take(len as usize)?;
        let after = std::mem::replace(&mut self.rest, body);
        fields(self)?;
        self.rest = after;
        Some(())
    }

    pub(super) fn field<T: Encoded>(&mut self, field: &mut T) -> Option<()> {
        if !self.rest.is_empty() {
            *field = T::get(self)?;
        }
        Some(())
    }
}

const SIZE_BYTES: usize = size_of::<u32>();

pub(super) fn put_structure(out: &mut Vec<u8>, fields: &dyn Fn(&mut Vec<u8>)) {
    out.extend_from_slice(&[0; SIZE_BYTES]);
    let start = out.len();
    fields(out);
    let len = u32::try_from(out.len() - start).unwrap_or(u32::MAX);
    out[start - SIZE_BYTES..start].copy_from_slice(&len.to_be_bytes());
}

pub(super) trait Encoded: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn get(input: &mut Input<'_>) -> Option<Self>;
}

/// Defines structs with their encoding.
macro_rules! encoded {
    ($(
        $(#[$attribute:meta])*
        pub struct $name:ident { $($(#[$doc:meta])* pub $field:ident: $type:ty,)* }
    )*) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, Default, PartialEq)]
        pub struct $name {
            $(#[doc = concat!("`", stringify!($field), "`.")] $(#[$doc])* pub $field: $type,)*
        }

        impl encoding::Encoded for $name {
            fn put(&self, out: &mut Vec<u8>) {
                encoding::put_structure(out, &|out| { $(encoding::Encoded::put(&self.$field, out);)* });
            }

            fn get(input: &mut encoding::Input<'_>) -> Option<Self> {
                let mut value = Self::default();
                input.structure(&mut |input| { $(input.field(&mut value.$field)?;)* Some(()) })?;
                Some(value)
            }
        }
    )*};
}
pub(super) use encoded;

/// Encodes types as other types.
macro_rules! converted {
    ($($type:ty as $other:ty: $to:expr, $from:expr;)*) => {$(
        impl Encoded for $type {
            fn put(&self, out: &mut Vec<u8>) {
                let convert: fn(Self) -> $other = $to;
                convert(*self).put(out);
            }

            fn get(input: &mut Input<'_>) -> Option<Self> {
                <$other>::get(input).and_then($from)
            }
        }
    )*};
}

converted! {
    bool as u64: u64::from, |it| Some(it != 0);
    u32 as u64: u64::from, |it| it.try_into().ok();
    i64 as u64: i64::cast_unsigned, |it| Some(it.cast_signed());
    i32 as i64: i64::from, |it| it.try_into().ok();
    f64 as u64: f64::to_bits, |it| Some(f64::from_bits(it));
}

impl Encoded for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.push(rest as u8);
    }

    fn get(input: &mut Input<'_>) -> Option<Self> {
        let (mut value, mut shift) = (0, 0);
        loop {
            let byte = *input.rest.split_off_first()?;
            value |= Self::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(value);
            }
            shift += 7;
        }
    }
}

impl Encoded for Uuid {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_bytes());
    }

    fn get(input: &mut Input<'_>) -> Option<Self> {
        input.take(size_of::<Self>())?.try_into().ok().map(Self::from_bytes)
    }
}

impl Encoded for String {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn get(input: &mut Input<'_>) -> Option<Self> {
        let len = input.length()?;
        str::from_utf8(input.take(len)?).ok().map(str::to_owned)
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn get(input: &mut Input<'_>) -> Option<Self> {
        if bool::get(input)? { T::get(input).map(Some) } else { Some(None) }
    }
}

impl<A: Encoded, B: Encoded> Encoded for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(input: &mut Input<'_>) -> Option<Self> {
        Some((A::get(input)?, B::get(input)?))
    }
}

impl<T: Encoded> Encoded for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u64).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn get(input: &mut Input<'_>) -> Option<Self> {
        let len = input.length()?;
        input.memory_left = input.memory_left.checked_sub(len.checked_mul(size_of::<T>())?)?;
        let mut items = Self::with_capacity(len);
        for _ in 0..len {
            items.push(T::get(input)?);
        }
        Some(items)
    }
}

impl Query {
    /// The most items in [`Self::Unread`] that another broker accepts.
    pub const UNREAD_MAX: usize = 200_000;

    /// The bytes for another broker.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let with_argument = |kind, put: &dyn Fn(&mut Vec<u8>)| {
            let mut out = vec![kind];
            put(&mut out);
            out
        };
        match self {
            Self::Report => vec![0],
            Self::Unread(offsets) => with_argument(1, &|out| offsets.put(out)),
            Self::Clients(topic) => with_argument(2, &|out| topic.put(out)),
            Self::Denials => vec![3],
            Self::Throttles => vec![4],
            Self::SlowRequests => vec![5],
            Self::Transactions => vec![6],
            Self::Shards => vec![7],
        }
    }

    /// Reads the bytes of another broker.
    ///
    /// # Errors
    /// If they are no query that this version knows.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (kind, rest) = bytes.split_first().ok_or(Malformed)?;
        let mut input =
            Input { rest, memory_left: Self::UNREAD_MAX * size_of::<super::UnreadOffsets>() };
        match kind {
            0 => Some(Self::Report),
            1 => Encoded::get(&mut input).map(Self::Unread),
            2 => Encoded::get(&mut input).map(Self::Clients),
            3 => Some(Self::Denials),
            4 => Some(Self::Throttles),
            5 => Some(Self::SlowRequests),
            6 => Some(Self::Transactions),
            7 => Some(Self::Shards),
            _ => None,
        }
        .ok_or(Malformed)
    }
}

impl Answer {
    /// The bytes for another broker.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// Reads the bytes of another broker.
    ///
    /// # Errors
    /// If they are damaged.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::get(&mut Input::new(bytes)).ok_or(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Bucket, Throttle, UnreadOffsets};
    use super::*;

    #[test]
    fn queries_and_answers_survive_the_wire_and_damage_is_no_panic() {
        let offsets =
            UnreadOffsets { topic: Uuid(u128::MAX), partition: -1, start: 0, end: i64::MAX };
        for query in [Query::Report, Query::Unread(vec![offsets]), Query::Clients(Some("é".into()))]
        {
            assert_eq!(Query::decode(&query.encode()), Ok(query));
        }
        let throttle = Throttle { limit: Some(0.5), count: u64::MAX, ..Default::default() };
        let answer = Answer { throttles: vec![throttle], is_truncated: true, ..Default::default() };
        let bytes = answer.encode();
        for at in 0..bytes.len() {
            assert_eq!(Answer::decode(&bytes[..at]), Err(Malformed));
            let mut damaged = bytes.clone();
            damaged[at] ^= 0xff;
            drop(Answer::decode(&damaged));
        }
        assert_eq!(Answer::decode(&bytes), Ok(answer));
        assert_eq!(Query::decode(&[1, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]), Err(Malformed));
    }

    #[test]
    fn other_versions_can_have_more_or_fewer_fields() {
        let buckets = Vec::<Bucket>::get(&mut Input::new(&[2, 0, 0, 0, 3, 7, 8, 9, 0, 0, 0, 1, 5]));
        assert_eq!(
            buckets.unwrap(),
            [Bucket { upper_ns: 7, count: 8 }, Bucket { upper_ns: 5, count: 0 }]
        );
    }
}
