//! The passwords of delegation tokens (KIP-48). Each node derives them from the shared key, so they are stored nowhere.

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_formats::types::TimestampMs;

use super::Secret;

/// `delegation.token.secret.key`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenKey(pub Secret);

/// A token that has not expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delegation {
    /// The name of its owner.
    pub user: String,
    /// Its password for SCRAM.
    pub password: Secret,
    /// When it expires.
    pub expires_ms: TimestampMs,
}

impl TokenKey {
    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA512, self.0.expose().as_bytes())
    }

    /// The secret of a token, as requests and responses have it.
    #[must_use]
    pub fn hmac(&self, token_id: &str) -> Vec<u8> {
        hmac::sign(&self.key(), token_id.as_bytes()).as_ref().to_vec()
    }

    /// The same as a password.
    #[must_use]
    pub fn password(&self, token_id: &str) -> Secret {
        BASE64_STANDARD.encode(self.hmac(token_id)).into()
    }

    /// Finds the token with this secret, which takes about a microsecond for each id.
    pub fn find<'a>(
        &self,
        mut ids: impl Iterator<Item = &'a String>,
        secret: &[u8],
    ) -> Option<String> {
        let key = self.key();
        ids.find(|id| hmac::verify(&key, id.as_bytes(), secret).is_ok()).cloned()
    }
}
