//! The errors of the API.

use millrace_admin::error::AdminError;
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;
use serde::Serialize;

use crate::host::HostError;

/// Why a request to the API failed. The message and the remedy are complete sentences, which the page shows as they are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ApiError {
    #[serde(skip)]
    pub(crate) status: u16,
    pub(crate) code: &'static str,
    pub(crate) message: String,
    pub(crate) remedy: Option<String>,
}

impl ApiError {
    pub(crate) fn new(status: u16, code: &'static str, message: impl Into<String>) -> Self {
        Self { status, code, message: message.into(), remedy: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(400, "invalid", message)
    }

    /// The ACLs do not allow the request.
    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(403, "forbidden", message)
            .remedy("Ask an administrator for an ACL that allows this.")
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(404, "not_found", message)
    }

    /// The state of the cluster does not allow the request.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(409, "conflict", message)
    }

    /// The request may succeed later.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(503, "unavailable", message)
    }

    /// A bug.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(500, "internal", message).remedy("Please report this with the broker's log.")
    }

    pub(crate) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

impl From<HostError> for ApiError {
    fn from(error: HostError) -> Self {
        let message = sentence(&error.to_string());
        match error {
            HostError::Unavailable(_) => Self::unavailable(message),
            HostError::Unsupported(_) => Self::new(501, "unsupported", message),
            HostError::Refused(_) => Self::new(401, "login_failed", message),
            HostError::Throttled(_) => Self::new(429, "throttled", message),
            HostError::Denied(..) => Self::forbidden(message),
        }
    }
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> Self {
        let message = sentence(&error.to_string());
        let cause = match &error {
            RequestError::TimedOut { last, .. } => last,
            other => other,
        };
        match cause.code() {
            Some(
                ErrorCode::TopicAuthorizationFailed
                | ErrorCode::GroupAuthorizationFailed
                | ErrorCode::ClusterAuthorizationFailed
                | ErrorCode::TransactionalIdAuthorizationFailed,
            ) => Self::forbidden(message),
            Some(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::GroupIdNotFound
                | ErrorCode::ResourceNotFound,
            ) => Self::not_found(message),
            Some(
                ErrorCode::TopicAlreadyExists
                | ErrorCode::NonEmptyGroup
                | ErrorCode::GroupSubscribedToTopic
                | ErrorCode::UnknownMemberId,
            ) => Self::conflict(message),
            Some(ErrorCode::ThrottlingQuotaExceeded) => Self::new(429, "throttled", message),
            Some(ErrorCode::UnsupportedVersion) => Self::new(501, "unsupported", message),
            Some(code) if !millrace_client::error_code::is_retriable(code.code()) => {
                Self::invalid(message)
            }
            None if matches!(cause, RequestError::Encode { .. }) => Self::invalid(message),
            _ => Self::unavailable(message)
                .remedy("Try again. The overview shows whether a broker is down."),
        }
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Invalid(text) => Self::invalid(sentence(&text)),
            AdminError::Forbidden { purpose, permission, resource } => Self::forbidden(sentence(
                &format!("{purpose} needs the permission {permission} on {resource}"),
            )),
            AdminError::HiddenTopic(_) => {
                Self::forbidden("Planning needs the permission Describe on all topics.")
            }
            AdminError::Request(error) => error.into(),
        }
    }
}

/// Turns a message in the style of the log into a sentence.
pub(crate) fn sentence(message: &str) -> String {
    let mut text = format!("{}.", message.trim_end_matches('.'));
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
