//! Why a request to a broker failed.

use std::io;
use std::time::Duration;

use millrace_formats::codec::{DecodeError, EncodeError, Str};
use millrace_formats::text::escape::escape;
use millrace_protocol::{ApiKey, ErrorCode};

/// Why a request to a broker failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum RequestError {
    #[error("cannot resolve {address}: {source}")]
    Resolve { address: String, source: io::Error },
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    /// TLS or SASL has failed in a way that a retry does not change.
    #[error("authentication with {address} failed: {}", escape(reason))]
    Authentication { address: String, reason: String },
    #[error("{api} request to {address} failed: {source}")]
    Io { address: String, api: &'static str, source: io::Error },
    #[error("{address} sent a malformed response to the {api} request: {source}")]
    Malformed { address: String, api: &'static str, source: DecodeError },
    #[error("{address} sent a response with the wrong correlation id to the {api} request")]
    CorrelationMismatch { address: String, api: &'static str },
    #[error("{address} supports no version of the {api} request that this program knows")]
    Unsupported { address: String, api: ApiKey },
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
    #[error("timed out after {} ms: {last}", waited.as_millis())]
    TimedOut { waited: Duration, last: Box<RequestError> },
}

impl RequestError {
    /// An error without a message of the broker.
    pub fn from_code(what: String, code: ErrorCode) -> Self {
        Self::ErrorResponse { what, code: code.code(), detail: String::new() }
    }

    /// The error for a failure of TLS, if `error` is one.
    pub(crate) fn from_tls(address: &str, error: &io::Error) -> Option<Self> {
        let reason = millrace_security::tls::explain(error.get_ref()?.downcast_ref()?);
        Some(Self::Authentication { address: address.into(), reason })
    }

    /// The error code with which the broker has responded.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::ErrorResponse { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    /// The explanation that the broker has sent with its error code.
    pub fn broker_message(&self) -> Option<&str> {
        match self {
            Self::ErrorResponse { detail, .. } => detail.strip_prefix(": "),
            _ => None,
        }
    }

    /// Whether the broker cannot be reached, or the connection cannot be used any more.
    pub fn is_connection_error(&self) -> bool {
        matches!(
            self,
            Self::Resolve { .. }
                | Self::Connect { .. }
                | Self::Io { .. }
                | Self::Malformed { .. }
                | Self::CorrelationMismatch { .. }
        )
    }
}

/// Fails unless `code` is zero. `message` is the explanation of the broker.
pub fn check_error_code(what: &str, code: i16, message: Option<&Str>) -> Result<(), RequestError> {
    if code == 0 {
        return Ok(());
    }
    let message = message.filter(|text| !text.is_empty());
    let detail = message.map(|text| format!(": {}", escape(text))).unwrap_or_default();
    Err(RequestError::ErrorResponse { what: what.into(), code, detail })
}
