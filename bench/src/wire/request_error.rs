//! Why a request to a broker failed.

use std::io;

use millrace_engine::codec::{DecodeError, EncodeError};
use millrace_engine::text::escape::escape;

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("cannot resolve {address}: {source}")]
    Resolve { address: String, source: io::Error },
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("{api} request to {address} failed: {source}")]
    Io { address: String, api: &'static str, source: io::Error },
    #[error("{address} sent a malformed response to the {api} request: {source}")]
    Malformed { address: String, api: &'static str, source: DecodeError },
    #[error("{address} sent a response with the wrong correlation id to the {api} request")]
    CorrelationMismatch { address: String, api: &'static str },
    /// For example, because a name is too long for its field.
    #[error("cannot encode the {api} request: {source}")]
    Encode { api: &'static str, source: EncodeError },
    #[error("{what} failed: {}{detail}", crate::error_code::name(*code))]
    ErrorResponse {
        /// The operation, such as "creating topic `t`".
        what: String,
        code: i16,
        /// The message of the broker with a leading separator, or empty.
        detail: String,
    },
}

/// Fails unless `code` is zero. `message` is the explanation of the broker.
pub fn check_error_code(what: &str, code: i16, message: Option<&str>) -> Result<(), RequestError> {
    if code == 0 {
        return Ok(());
    }
    let detail = message.map(|text| format!(": {}", escape(text))).unwrap_or_default();
    Err(RequestError::ErrorResponse { what: what.into(), code, detail })
}
