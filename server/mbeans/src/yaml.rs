//! Reads YAML as the values of JSON, with limits on time and memory. As in Java, the last of two equal keys counts.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Aliases can make the values much larger than their text.
const EXPANDED_BYTES_MAX: usize = 32 << 20;
/// The time of the parser grows with the square of the nesting.
const OPEN_BRACKETS_MAX: usize = 500;

/// Returns the documents of a text.
///
/// # Errors
/// If it is not YAML, or is too complex.
pub fn documents(text: &str) -> Result<Vec<Value>, String> {
    let nesting = text.bytes().try_fold(0_usize, |open, byte| match byte {
        b'[' | b'{' => (open < OPEN_BRACKETS_MAX).then_some(open + 1),
        b']' | b'}' => Some(open.saturating_sub(1)),
        _ => Some(open),
    });
    nesting.ok_or("its brackets are nested too deeply")?;
    let left = Cell::new(EXPANDED_BYTES_MAX);
    let all = serde_yaml_ng::Deserializer::from_str(text).map(|it| Bounded(&left).deserialize(it));
    all.collect::<Result<_, _>>().map_err(|error| format!("it is not valid YAML: {error}"))
}

/// Builds a value within the bytes that are left.
#[derive(Clone, Copy)]
struct Bounded<'a>(&'a Cell<usize>);

impl<'de> DeserializeSeed<'de> for Bounded<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let value = deserializer.deserialize_any(self)?;
        let left =
            self.0.get().checked_sub(2 * size_of::<Value>() + value.as_str().map_or(0, str::len));
        self.0.set(left.ok_or_else(|| Error::custom("it has too many values"))?);
        Ok(value)
    }
}

macro_rules! visit_scalars {
    ($($method:ident($($value:ident: $scalar:ty)?) => $json:expr;)*) => {$(
        fn $method<E: Error>(self $(, $value: $scalar)?) -> Result<Value, E> {
            Ok($json)
        }
    )*};
}

impl<'de> Visitor<'de> for Bounded<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value without a tag")
    }

    visit_scalars! {
        visit_none() => Value::Null;
        visit_unit() => Value::Null;
        visit_bool(flag: bool) => flag.into();
        visit_i64(number: i64) => number.into();
        visit_u64(number: u64) => number.into();
        visit_u128(number: u128) => number.to_string().into();
        visit_f64(number: f64) => number.into();
        visit_str(text: &str) => text.into();
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some((key, value)) = entries.next_entry_seed(self, self)? {
            // As text, a key within keys would double its escapes at each level.
            if key.is_array() || key.is_object() {
                return Err(Error::custom(
                    "a key is a list or a mapping, as in an unquoted {{ template }}",
                ));
            }
            map.insert(key.as_str().map_or_else(|| key.to_string(), str::to_owned), value);
        }
        let merged = match map.remove("<<") {
            Some(Value::Array(several)) => several,
            one => one.into_iter().collect(),
        };
        for (key, value) in merged.iter().filter_map(Value::as_object).flatten() {
            map.entry(key).or_insert_with(|| value.clone());
        }
        Ok(map.into())
    }
}
