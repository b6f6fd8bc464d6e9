//! The error of one resource in a response: an error code and a message.

use millrace_engine::shard::call::LogDirOffline;
use millrace_formats::codec::Str;
use millrace_metadata::controller::ControllerError;

use crate::error_mapping::ToErrorCode;
use crate::protocol::ErrorCode;

/// How much of a client's text an error message repeats. Characters.
const QUOTED_CHARS_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ApiError {
    /// The number of the [`ErrorCode`]; 0 is success.
    pub(super) code: i16,
    pub(super) message: Option<Str>,
}

impl ApiError {
    /// Success.
    pub(super) const NONE: Self = Self { code: 0, message: None };

    /// An error with the general message of its code.
    pub(super) fn from_code(error: ErrorCode) -> Self {
        Self { code: error.code(), message: Some(Str::from_static(error.message())) }
    }

    /// An error with a specific message.
    pub(super) fn with_message(error: ErrorCode, message: impl Into<Str>) -> Self {
        Self { code: error.code(), message: Some(message.into()) }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(error: ErrorCode) -> Self {
        Self::from_code(error)
    }
}

impl From<&Result<(), ControllerError>> for ApiError {
    fn from(result: &Result<(), ControllerError>) -> Self {
        result.as_ref().err().map_or(Self::NONE, Self::from)
    }
}

impl From<&ControllerError> for ApiError {
    fn from(error: &ControllerError) -> Self {
        Self::with_message(error.error_code(), error.to_string())
    }
}

/// Limits a client's text for an error message.
pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// The controller cannot process a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum ControllerUnavailable {
    /// The metadata log of a single node cannot be written.
    Offline(LogDirOffline),
    /// This node of the quorum is not the active controller.
    Standby,
}

impl From<ControllerUnavailable> for ApiError {
    fn from(error: ControllerUnavailable) -> Self {
        match error {
            ControllerUnavailable::Offline(error) => error.into(),
            ControllerUnavailable::Standby => ErrorCode::NotController.into(),
        }
    }
}

impl From<LogDirOffline> for ApiError {
    fn from(error: LogDirOffline) -> Self {
        Self::with_message(error.error_code(), error.to_string())
    }
}
