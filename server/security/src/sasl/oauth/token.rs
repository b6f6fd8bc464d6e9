//! Validates a JSON Web Token by the rules of Kafka's `BrokerJwtValidator`.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_formats::types::TimestampMs;
use serde_json::{Map, Value};

use super::keys::{KeySet, is_accepted};
use crate::sasl::server::quoted;

/// The largest token, and its largest header, which is parsed before the signature is checked. Bytes.
pub(super) const TOKEN_BYTES_MAX: usize = 64 * 1024;
const HEADER_BYTES_MAX: usize = 16 * 1024;

/// The header or the claims of a token.
pub type Fields = Map<String, Value>;

/// Why a token is refused. The text never contains the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Its size.
    #[error(
        "the token is larger than {TOKEN_BYTES_MAX} bytes, or its header than {HEADER_BYTES_MAX}"
    )]
    TooLarge,
    /// Its syntax.
    #[error("the token is not a JSON Web Token with a header, claims and a signature")]
    Malformed,
    /// Its algorithm.
    #[error("the algorithm {0} is not accepted")]
    Algorithm(String),
    /// It needs extensions.
    #[error("the header has critical extensions")]
    Critical,
    /// The broker has no keys, for this cause.
    #[error("the keys of the identity provider are not available: {0}")]
    NoKeys(String),
    /// Its key id.
    #[error("the key set has no usable key with the id {0}")]
    UnknownKey(String),
    /// Its signature.
    #[error("the signature is wrong")]
    Signature,
    /// A claim.
    #[error("the claim {0} is missing or invalid")]
    Claim(String),
    /// The value of a claim.
    #[error("the claim {0} is {1}, which is not expected")]
    Unexpected(&'static str, String),
    /// Its end, this many seconds ago.
    #[error("the token expired {0} s ago")]
    Expired(i64),
    /// Its beginning, in this many seconds.
    #[error("the token becomes valid in {0} s")]
    Early(i64),
    /// A request about it has failed, or was answered in the negative.
    #[error("the identity provider does not confirm the token: {0}")]
    Unconfirmed(String),
    /// The operator's condition.
    #[error("the claims do not meet oauth.custom.claim.check")]
    Filtered,
}

/// What a token must claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// One of these must be among its audiences, unless there are none.
    pub audiences: Vec<String>,
    /// Its issuer.
    pub issuer: Option<String>,
    /// The tolerated difference between the clocks.
    pub clock_skew_ms: i64,
    /// The claim with the user name.
    pub subject_claim: String,
    /// The claim with the scopes.
    pub scope_claim: String,
}

/// Decodes the header or the claims.
pub(super) fn decode(section: &str) -> Option<Fields> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(section.trim_end_matches('=')).ok()?).ok()
}

/// A claim that counts seconds.
pub(super) fn time_ms(claims: &Fields, name: &str) -> Result<TimestampMs, Rejection> {
    let seconds = claims.get(name).and_then(Value::as_f64).filter(|seconds| *seconds >= 0.0);
    let seconds = seconds.ok_or_else(|| Rejection::Claim(name.to_owned()))?;
    Ok((seconds as i64).saturating_mul(1000))
}

/// Returns the claims of a token that one of the keys has signed. Keys and URLs in its header are never used.
///
/// # Errors
/// If it is not signed by one of them.
pub fn signed_claims(token: &str, keys: &KeySet) -> Result<Fields, Rejection> {
    let (message, signature) = token.rsplit_once('.').ok_or(Rejection::Malformed)?;
    let (header, claims) = message.split_once('.').ok_or(Rejection::Malformed)?;
    if token.len() > TOKEN_BYTES_MAX || header.len() > HEADER_BYTES_MAX {
        return Err(Rejection::TooLarge);
    }
    let header = decode(header).ok_or(Rejection::Malformed)?;
    let algorithm = header.get("alg").and_then(Value::as_str).unwrap_or_default();
    if !is_accepted(algorithm) {
        return Err(Rejection::Algorithm(quoted(algorithm)));
    }
    if header.contains_key("crit") {
        return Err(Rejection::Critical);
    }
    let id = header.get("kid").map(|id| id.as_str().ok_or(Rejection::Malformed)).transpose()?;
    keys.verify(id, algorithm, message, signature)?;
    decode(claims).ok_or(Rejection::Malformed)
}

/// A claim that is a text or a list of texts.
fn texts(claim: &Value) -> Option<Vec<&str>> {
    match claim {
        Value::Array(items) => items.iter().map(Value::as_str).collect(),
        other => other.as_str().map(|text| vec![text]),
    }
}

/// Like Java's `trim`, which keeps the spaces of Unicode, so that names that differ in them stay different.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|it| it <= ' ')
}

impl TokenRules {
    /// Returns the user, and when the token expires.
    ///
    /// # Errors
    /// If a rule is violated.
    pub fn check(
        &self,
        claims: &Fields,
        now_ms: TimestampMs,
    ) -> Result<(String, TimestampMs), Rejection> {
        let invalid = |name: &str| Rejection::Claim(name.to_owned());
        let text =
            |name: &str| claims.get(name).and_then(Value::as_str).ok_or_else(|| invalid(name));
        let expires_ms = time_ms(claims, "exp")?;
        time_ms(claims, "iat")?;
        if now_ms.saturating_sub(self.clock_skew_ms) >= expires_ms {
            return Err(Rejection::Expired(now_ms.saturating_sub(expires_ms) / 1000));
        }
        if claims.get("nbf").is_some_and(|time| !time.is_null()) {
            let wait_ms = time_ms(claims, "nbf")?.saturating_sub(now_ms);
            if wait_ms > self.clock_skew_ms {
                return Err(Rejection::Early(wait_ms / 1000));
            }
        }
        if let Some(expected) = &self.issuer
            && text("iss")? != expected
        {
            return Err(Rejection::Unexpected("iss", quoted(text("iss")?)));
        }
        if !self.audiences.is_empty() {
            let audiences = claims.get("aud").and_then(texts).ok_or_else(|| invalid("aud"))?;
            if !self.audiences.iter().any(|expected| audiences.contains(&expected.as_str())) {
                return Err(Rejection::Unexpected("aud", quoted(&audiences.join(","))));
            }
        }
        if let Some(claim) =
            claims.get(&self.scope_claim).filter(|it| it.is_string() || it.is_array())
        {
            let mut seen = BTreeSet::new();
            let is_new = |scope| !trim(scope).is_empty() && seen.insert(trim(scope));
            if !texts(claim).is_some_and(|scopes| scopes.into_iter().all(is_new)) {
                return Err(invalid(&self.scope_claim));
            }
        }
        match trim(text(&self.subject_claim)?) {
            "" => Err(invalid(&self.subject_claim)),
            user => Ok((user.to_owned(), expires_ms)),
        }
    }
}
