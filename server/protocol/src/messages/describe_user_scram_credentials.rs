//! DescribeUserScramCredentials, API key 50. Version 0, flexible.

use millrace_formats::codec::Str;
use millrace_formats::message;

message! {
    /// Describes the SCRAM credentials of users (KIP-554).
    pub struct DescribeUserScramCredentialsRequest(0..=0, flexible 0..) {
        /// The users. Null and an empty list stand for all users.
        users: Option<Vec<DescribeUserScramCredentialsRequestUser>> [.., null ..],
    }

    /// An element of [`DescribeUserScramCredentialsRequest::users`].
    pub struct DescribeUserScramCredentialsRequestUser {
        name: Str,
    }

    /// The credentials of each user.
    pub struct DescribeUserScramCredentialsResponse(0..=0, flexible 0..) {
        /// How long the client was throttled because of a quota violation, in milliseconds.
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        results: Vec<DescribeUserScramCredentialsResponseResult>,
    }

    /// An element of [`DescribeUserScramCredentialsResponse::results`].
    pub struct DescribeUserScramCredentialsResponseResult {
        user: Str,
        error_code: i16,
        error_message: Option<Str> [.., null ..],
        credential_infos: Vec<DescribeUserScramCredentialsResponseCredentialInfo>,
    }

    /// An element of [`DescribeUserScramCredentialsResponseResult::credential_infos`].
    pub struct DescribeUserScramCredentialsResponseCredentialInfo {
        mechanism: i8,
        iterations: i32,
    }
}
