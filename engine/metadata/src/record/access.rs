//! Records of access control entries, credentials and delegation tokens.

use millrace_formats::codec::Str;
use millrace_formats::message;
use millrace_formats::types::{TimestampMs, Uuid};

message! {
    /// Adds an access control entry.
    pub struct AccessControlEntry(0..=0, flexible 0..) {
        id: Uuid,
        /// Kafka's `ResourceType`.
        resource_type: i8,
        /// The name or the prefix of the resources.
        resource_name: Str,
        /// Kafka's `PatternType`.
        pattern_type: i8,
        principal: Str,
        host: Str,
        /// Kafka's `AclOperation`.
        operation: i8,
        /// Kafka's `AclPermissionType`.
        permission_type: i8,
    }

    /// Removes an access control entry.
    pub struct RemoveAccessControlEntry(0..=0, flexible 0..) {
        id: Uuid,
    }

    /// Removes the SCRAM credential of a user.
    pub struct RemoveUserScramCredential(0..=0, flexible 0..) {
        name: Str,
        /// 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8,
    }

    /// Creates or renews a delegation token.
    pub struct DelegationToken(0..=0, flexible 0..) {
        owner: Str,
        requester: Str,
        /// The principals that may renew the token, in addition to its owner.
        renewers: Vec<Str>,
        issue_timestamp: TimestampMs,
        /// The token cannot be renewed beyond this time.
        max_timestamp: TimestampMs,
        /// The token expires at this time unless it is renewed.
        expiration_timestamp: TimestampMs,
        token_id: Str,
    }

    /// Removes a delegation token.
    pub struct RemoveDelegationToken(0..=0, flexible 0..) {
        token_id: Str,
    }
}

/// With this, `Arc` compares addresses before it reads the entries.
impl Eq for AccessControlEntry {}

impl DelegationToken {
    /// Whether the token can neither be used nor renewed any more.
    #[must_use]
    pub fn is_expired(&self, now_ms: TimestampMs) -> bool {
        self.expiration_timestamp.min(self.max_timestamp) < now_ms
    }
}
