//! What a dialect makes of an attribute.

/// A series of Prometheus.
#[derive(Debug)]
pub struct Series {
    pub name: String,
    /// `counter`, `gauge` or `untyped`.
    pub metric_type: &'static str,
    pub help: Option<String>,
    pub labels: Vec<(String, String)>,
    /// Replaces the value of the attribute.
    pub value: Option<f64>,
    pub factor: f64,
}

/// Replaces each run of characters that names cannot have with one underscore.
pub fn safe_name(text: &str, is_lower_case: bool) -> String {
    let mut name = String::with_capacity(text.len());
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        name.push('_');
    }
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' if is_lower_case => name.push(byte.to_ascii_lowercase().into()),
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b':' => name.push(byte.into()),
            _ if name.ends_with('_') => {}
            _ => name.push('_'),
        }
    }
    name
}
