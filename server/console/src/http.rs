//! HTTP requests and responses, independent of a server.

use std::net::SocketAddr;

use bytes::Bytes;
use serde_json::Value;

use crate::call::{Reply, unreadable};
use crate::error::ApiError;

/// The path of the page.
pub const PAGE_PATH: &str = "/console/";
pub(crate) const API_PATH: &str = "/console/api/";

/// The memory that the structure of a parsed body may take, apart from its strings. Bytes.
const STRUCTURE_BYTES_MAX: usize = 16 << 20;

/// The headers of every response.
const PROTECTIONS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; font-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// A request whose address and `Host` header the server has accepted.
pub struct Request {
    /// The address of the client.
    pub peer: SocketAddr,
    /// The method.
    pub method: String,
    /// The path, which starts with [`PAGE_PATH`].
    pub path: String,
    /// The text after the question mark.
    pub query: String,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
}

/// A response.
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Bytes,
}

impl Request {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

impl Response {
    /// An error of the server: JSON if `path` belongs to the API, and otherwise text.
    #[must_use]
    pub fn refusal(
        path: &str,
        status: u16,
        code: &'static str,
        message: &str,
        remedy: &str,
    ) -> Self {
        if path.starts_with(API_PATH) {
            return Self::error(&ApiError::new(status, code, message).remedy(remedy));
        }
        let text = format!("{message}\n\n{remedy}\n");
        Self::new(status, "text/plain; charset=utf-8", text.into())
            .with("cache-control", "no-store")
    }

    pub(crate) fn new(status: u16, content_type: &str, body: Bytes) -> Self {
        let headers = PROTECTIONS.iter().map(|&(name, value)| (name, value.to_owned())).collect();
        Self { status, headers, body }.with("content-type", content_type)
    }

    pub(crate) fn json(status: u16, reply: Reply) -> Self {
        Self::new(status, "application/json", reply.0.into()).with("cache-control", "no-store")
    }

    pub(crate) fn error(error: &ApiError) -> Self {
        let fields = serde_json::to_vec(error).unwrap_or_default();
        Self::json(error.status, Reply([br#"{"error":"#, &fields[..], b"}"].concat()))
    }

    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }
}

/// Parses a JSON object. An empty body counts as one without fields.
pub(crate) fn parse_body(body: &[u8]) -> Result<Value, ApiError> {
    if structure_bytes(body) > STRUCTURE_BYTES_MAX {
        return Err(ApiError::new(413, "too_large", "The body has too many values."));
    }
    match serde_json::from_slice(if body.is_empty() { b"{}" } else { body }).map_err(unreadable)? {
        object @ Value::Object(_) => Ok(object),
        _ => Err(ApiError::invalid("The body must be a JSON object.")),
    }
}

/// An estimate. Small objects take a hundred times as much memory as their text.
fn structure_bytes(json: &[u8]) -> usize {
    let (mut total, mut is_string, mut is_escaped) = (0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_string = !is_string,
            b'{' if !is_string => total += 640,
            b'[' | b',' if !is_string => total += 128,
            _ => {}
        }
    }
    total
}

/// Returns `None` unless the query is URL-encoded UTF-8.
#[doc(hidden)]
#[must_use]
pub fn parse_query(query: &str) -> Option<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        pairs.push((decode(name)?, decode(value)?));
    }
    Some(pairs)
}

fn decode(text: &str) -> Option<String> {
    let (mut rest, mut decoded) = (text.bytes(), Vec::new());
    while let Some(byte) = rest.next() {
        let mut digit = || char::from(rest.next()?).to_digit(16);
        decoded.push(match byte {
            b'+' => b' ',
            b'%' => u8::try_from(digit()? * 16 + digit()?).ok()?,
            other => other,
        });
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_decoded_or_refused() {
        let pairs = parse_query("a=%C3%a9+%2B=&&b").unwrap();
        assert_eq!(pairs, [("a".into(), "é +=".into()), ("b".into(), String::new())]);
        for query in ["a=%", "a=%4", "a=%+1", "a=%ff", "%é=1"] {
            assert!(parse_query(query).is_none(), "{query}");
        }
    }

    #[test]
    fn only_structure_outside_of_strings_is_limited() {
        let list = format!(r#"{{"a":[{}0]}}"#, r#"{"":0},"#.repeat(30_000));
        assert_eq!(parse_body(list.as_bytes()).unwrap_err().status, 413);
        let quoted = serde_json::json!({ "a": list });
        assert_eq!(parse_body(quoted.to_string().as_bytes()), Ok(quoted));
    }
}
