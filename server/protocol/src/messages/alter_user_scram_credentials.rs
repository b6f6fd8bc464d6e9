//! AlterUserScramCredentials, API key 51. Version 0, flexible.

use bytes::Bytes;
use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Changes and deletes the SCRAM credentials of users (KIP-554).
    pub struct AlterUserScramCredentialsRequest(0..=0, flexible 0..) {
        deletions: Vec<AlterUserScramCredentialsRequestDeletion>,
        upsertions: Vec<AlterUserScramCredentialsRequestUpsertion>,
    }

    /// An element of [`AlterUserScramCredentialsRequest::deletions`].
    pub struct AlterUserScramCredentialsRequestDeletion {
        name: Str,
        mechanism: i8,
    }

    /// An element of [`AlterUserScramCredentialsRequest::upsertions`].
    pub struct AlterUserScramCredentialsRequestUpsertion {
        name: Str,
        mechanism: i8,
        iterations: i32,
        salt: Bytes,
        salted_password: Bytes,
    }

    /// The result for each user.
    pub struct AlterUserScramCredentialsResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        results: Vec<AlterUserScramCredentialsResponseResult>,
    }

    /// An element of [`AlterUserScramCredentialsResponse::results`].
    pub struct AlterUserScramCredentialsResponseResult {
        user: Str,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
    }
}
