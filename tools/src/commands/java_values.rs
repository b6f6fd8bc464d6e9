//! Lists, numbers and ids with the spellings that Kafka's tools inherit from Java.

use millrace_formats::types::{Uuid, UuidError};

/// Like Java's `split`, ignores separators at the end.
pub(super) fn split(list: &str, separator: char) -> impl Iterator<Item = &str> {
    list.trim_end_matches(separator).split(separator)
}

/// A finite decimal number, which may have the suffix of a Java type.
pub(super) fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim();
    let number: f64 = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text).parse().ok()?;
    number.is_finite().then_some(number)
}

/// An id with or without the padding that `base64` prints.
pub(super) fn parse_uuid(text: &str) -> Result<Uuid, UuidError> {
    text.strip_suffix("==").unwrap_or(text).parse()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_in_java() {
        assert!(split(",1,,2,,", ',').eq(["", "1", "", "2"]));
        assert_eq!(["5d", "5.F", " +.5e1f", "5"].map(parse_double), [Some(5.0); 4]);
        assert_eq!(["5L", "5dd", "inf", "NaN", "d"].map(parse_double), [None; 5]);
        let id = |padding| parse_uuid(&format!("AAAAAAAAAAAAAAAAAAAAAQ{padding}")).ok();
        assert_eq!(["", "==", "="].map(id), [Some(Uuid(1)), Some(Uuid(1)), None]);
    }
}
