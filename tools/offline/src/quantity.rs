//! Numbers with their unit in the right form: "1 batch", "2 batches".

use std::fmt::Display;

/// Formats a number of things. `unit` is in the singular.
pub(crate) fn quantity<N: Display + PartialEq + From<u8>>(number: N, unit: &str) -> String {
    if number == N::from(1) {
        return format!("{number} {unit}");
    }
    match unit.strip_suffix('y') {
        Some(stem) => format!("{number} {stem}ies"),
        None if unit.ends_with("ch") => format!("{number} {unit}es"),
        None => format!("{number} {unit}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::quantity;

    #[test]
    fn units_agree_with_their_number() {
        for (number, unit, expected) in [
            (0_u64, "segment", "0 segments"),
            (1, "batch", "1 batch"),
            (2, "batch", "2 batches"),
            (1, "entry", "1 entry"),
            (3, "entry", "3 entries"),
        ] {
            assert_eq!(quantity(number, unit), expected);
        }
    }
}
