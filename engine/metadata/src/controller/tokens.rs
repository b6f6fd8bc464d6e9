//! Creates, renews and removes delegation tokens (KIP-48). The records have no secret, so the controller needs no key.

use millrace_formats::types::{TimestampMs, Uuid};

use super::error::ControllerError;
use super::write_batch::WriteBatch;
use super::{CALL_RECORDS_MAX, Random};
use crate::record::{DelegationToken, RemoveDelegationToken};

/// The `metadata.version` that has the records: 3.6-IV2.
const LEVEL: i16 = 14;
/// Users need no permission for their own tokens, so these two limits bound what each can add to the metadata.
pub const TOKENS_PER_OWNER_MAX: usize = 10_000;
/// The size of all principals of a token. Bytes.
const PRINCIPAL_BYTES_MAX: usize = 4096;

/// Creates a token. Principals have the form `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateToken {
    /// The principal of logins with the token.
    pub owner: String,
    /// The caller.
    pub requester: String,
    /// The principals besides the owner that may renew and expire it.
    pub renewers: Vec<String>,
    /// The time until it expires unless it is renewed.
    pub period_ms: i64,
    /// The time beyond which it cannot be renewed.
    pub lifetime_ms: i64,
}

/// Renews or expires a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeToken {
    /// The token; `None` if the caller's password is that of none.
    pub token_id: Option<String>,
    /// The principal of the caller.
    pub caller: String,
    /// The time from now until the token expires. A negative one removes it.
    pub period_ms: i64,
}

/// Removes as many expired tokens as fit into a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoveExpiredTokens;

pub(super) fn create(
    batch: &mut WriteBatch,
    call: CreateToken,
    now_ms: TimestampMs,
    random: Random<'_>,
) -> Result<Box<DelegationToken>, ControllerError> {
    check_level(batch)?;
    let principals = call.renewers.iter().chain([&call.owner, &call.requester]);
    if principals.map(String::len).sum::<usize>() > PRINCIPAL_BYTES_MAX {
        let message = format!("The principals of a token exceed {PRINCIPAL_BYTES_MAX} bytes.");
        return Err(ControllerError::InvalidRequest(message));
    }
    let access = &batch.image().access;
    let owned = || access.tokens_of(&call.owner).filter(|token| token.owner == *call.owner);
    let mut records = Vec::new();
    if owned().count() >= TOKENS_PER_OWNER_MAX {
        let message = || format!("The owner already has {TOKENS_PER_OWNER_MAX} tokens.");
        let expired = owned().find(|token| token.is_expired(now_ms));
        let expired = expired.ok_or_else(|| ControllerError::PolicyViolation(message()))?;
        records.push(removal(expired).into());
    }
    let mut ids =
        std::iter::repeat_with(random).filter_map(Uuid::from_random).map(|id| id.to_string());
    let max_timestamp = now_ms.saturating_add(call.lifetime_ms);
    let token = DelegationToken {
        owner: call.owner.as_str().into(),
        requester: call.requester.into(),
        renewers: call.renewers.into_iter().map(Into::into).collect(),
        issue_timestamp: now_ms,
        max_timestamp,
        expiration_timestamp: now_ms.saturating_add(call.period_ms).min(max_timestamp),
        token_id: ids
            .find(|id| !access.tokens.contains_key(id))
            .expect("the ids do not end")
            .into(),
    };
    records.push(token.clone().into());
    batch.push(records).map(|()| Box::new(token))
}

/// Returns when the token expires.
pub(super) fn change(
    batch: &mut WriteBatch,
    call: ChangeToken,
    now_ms: TimestampMs,
) -> Result<TimestampMs, ControllerError> {
    check_level(batch)?;
    let token = call.token_id.and_then(|id| batch.image().access.tokens.get(&id));
    let mut token = DelegationToken::clone(token.ok_or(ControllerError::TokenNotFound)?);
    if token.renewers.iter().chain([&token.owner]).all(|principal| *principal != *call.caller) {
        return Err(ControllerError::TokenOwnerMismatch);
    }
    if call.period_ms < 0 {
        return batch.push(vec![removal(&token).into()]).map(|()| now_ms);
    }
    if token.is_expired(now_ms) {
        return Err(ControllerError::TokenExpired);
    }
    let expires_ms = now_ms.saturating_add(call.period_ms).min(token.max_timestamp);
    token.expiration_timestamp = expires_ms;
    batch.push(vec![token.into()]).map(|()| expires_ms)
}

/// Returns how many it has removed.
pub(super) fn remove_expired(batch: &mut WriteBatch, now_ms: TimestampMs) -> usize {
    let expired = batch.image().access.tokens.values().filter(|token| token.is_expired(now_ms));
    let records: Vec<_> = expired.take(CALL_RECORDS_MAX).map(|it| removal(it).into()).collect();
    let count = records.len();
    batch.push_unbounded(records);
    count
}

/// Removes the tokens that a user owns or has requested for others. The limits of a batch do not apply, or a user could prevent that.
pub(super) fn remove_of_user(batch: &mut WriteBatch, user: &str) {
    let principal = format!("User:{user}");
    let held = batch.image().access.tokens_of(&principal);
    batch.push_unbounded(held.map(|it| removal(it).into()).collect());
}

fn removal(token: &DelegationToken) -> RemoveDelegationToken {
    RemoveDelegationToken { token_id: token.token_id.clone() }
}

fn check_level(batch: &WriteBatch) -> Result<(), ControllerError> {
    if batch.image().features.metadata_version() < LEVEL {
        let message = "The current metadata.version does not support delegation tokens";
        return Err(ControllerError::UnsupportedVersion(message.to_owned()));
    }
    Ok(())
}
