//! Floating-point numbers as Kafka's tools print them.

/// Formats a number like Java's `Double.toString`.
pub(super) fn java_double(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().replace("inf", "Infinity");
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_look_as_in_java() {
        let numbers = [0.0, -1.5, 0.001, 0.000_25, 9_999_999.0, 1e7, f64::NEG_INFINITY, f64::NAN];
        let texts = ["0.0", "-1.5", "0.001", "2.5E-4", "9999999.0", "1.0E7", "-Infinity", "NaN"];
        assert_eq!(numbers.map(java_double), texts);
    }
}
