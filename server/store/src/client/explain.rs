//! Classifies the errors of `object_store`. Their own messages quote URLs and responses, which can contain keys and tokens.

use std::error::Error;

use object_store::RetryError;
use object_store::client::{HttpError, HttpErrorKind};

use super::unavailable;
use crate::ErrorKind::{Conflict, Corrupt, Misconfigured, NotFound, Unavailable};
use crate::StoreError;

const MESSAGE_CHARS_MAX: usize = 300;

pub(super) fn explain(error: object_store::Error) -> StoreError {
    if let Some(http) = causes(&error).find_map(|it| it.downcast_ref::<HttpError>()) {
        return match (http.kind(), http.source()) {
            (HttpErrorKind::Request, Some(ours)) => unavailable(ours.to_string()),
            _ => unavailable(unquoted(http)),
        };
    }
    // A service for credentials can answer 404, too, which says nothing about the object.
    let is_missing = matches!(error, object_store::Error::NotFound { .. });
    let is_conflict = matches!(
        error,
        object_store::Error::Precondition { .. } | object_store::Error::AlreadyExists { .. }
    );
    let Some(response) = causes(&error).find_map(|it| it.downcast_ref::<RetryError>()) else {
        return StoreError::new(if is_missing { NotFound } else { Unavailable }, unquoted(&error));
    };
    // Only a redirect without a location lacks its status.
    let status = response.status().map_or(301, |status| status.as_u16());
    let code = response.body().and_then(error_code).unwrap_or_default();
    let (kind, cause) = match (status, code) {
        (_, "NoSuchBucket" | "ContainerNotFound") => (Misconfigured, "the bucket does not exist"),
        (_, "RequestTimeTooSkewed") => {
            (Misconfigured, "the clocks of this machine and the store differ")
        }
        (_, "InvalidObjectState" | "BlobArchived") => (
            Misconfigured,
            "it is archived: restore it, and exempt the prefix from lifecycle rules",
        ),
        (429, _) | (_, "SlowDown" | "ServerBusy") => (Unavailable, StoreError::THROTTLING),
        (408, _) | (_, "RequestTimeout" | "BadDigest" | "NoSuchUpload") => {
            (Unavailable, "the transfer failed")
        }
        _ if is_missing => (NotFound, "it does not exist"),
        _ if is_conflict => (Conflict, "another writer has changed it"),
        (416, _) => (Corrupt, "it is truncated"),
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => {
            (Misconfigured, "access is denied: check the credentials and their permissions")
        }
        (300..400, _) | (_, "AuthorizationHeaderMalformed") => {
            (Misconfigured, "the bucket is elsewhere: check the region and the endpoint")
        }
        (400..=499 | 501, _) => {
            (Misconfigured, "the store or the source of its credentials refuses the request")
        }
        _ => (Unavailable, "the store has failed"),
    };
    StoreError::new(kind, format!("{cause} (HTTP {})", format!("{status} {code}").trim_end()))
}

/// The message of `error` up to where it might quote a value, a document or a query.
pub(super) fn unquoted(error: impl Error) -> String {
    let is_plain = |c: &char| !c.is_control() && !"\"'`<{?".contains(*c);
    error.to_string().chars().take_while(is_plain).take(MESSAGE_CHARS_MAX).collect()
}

pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// All three clouds name an error in the same XML element.
fn error_code(body: &str) -> Option<&str> {
    let (code, _) = body.split_once("<Code>")?.1.split_once('<')?;
    (code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(code)
}
