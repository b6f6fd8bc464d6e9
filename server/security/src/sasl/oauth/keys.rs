//! The public keys of an identity provider (JWKS, RFC 7517).

use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

use super::token::Rejection;
use crate::sasl::server::quoted;

/// How many keys are tried for one token, which may name none.
const TRIES_MAX: usize = 4;

const RSA: &[Algorithm] = &[
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// The keys that can verify a signature.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithms: &'static [Algorithm],
    key: DecodingKey,
}

impl Key {
    /// Symmetric keys are left out: everybody who can read the set could sign with them.
    fn parse(fields: &Value) -> Option<Self> {
        let text = |name: &str| fields.get(name).and_then(Value::as_str);
        let operations = fields.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|purpose| purpose != "sig")
            || operations.is_some_and(|all| !all.iter().any(|it| it == "verify"))
        {
            return None;
        }
        let point = || DecodingKey::from_ec_components(text("x")?, text("y")?).ok();
        let (key, algorithms): (_, &'static [Algorithm]) = match (text("kty")?, text("crv")) {
            ("RSA", _) => (DecodingKey::from_rsa_components(text("n")?, text("e")?).ok()?, RSA),
            ("EC", Some("P-256")) => (point()?, &[Algorithm::ES256]),
            ("EC", Some("P-384")) => (point()?, &[Algorithm::ES384]),
            ("OKP", Some("Ed25519")) => {
                (DecodingKey::from_ed_components(text("x")?).ok()?, &[Algorithm::EdDSA])
            }
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithms, key })
    }
}

impl KeySet {
    /// Parses a document, and skips the keys that are not for signatures or of an unknown kind.
    ///
    /// # Errors
    /// If it is not a key set.
    pub fn parse(document: &[u8]) -> Result<Self, String> {
        let document: Value = serde_json::from_slice(document)
            .map_err(|error| format!("the key set is not JSON: {error}"))?;
        let keys = document.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or("the key set has no array \"keys\"")?;
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn verify(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
        message: &str,
        signature: &str,
    ) -> Result<(), Rejection> {
        let named = || self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id);
        if named().next().is_none() {
            return Err(Rejection::UnknownKey(quoted(id.unwrap_or_default())));
        }
        let is_signer = |key: &Key| {
            jsonwebtoken::crypto::verify(signature, message.as_bytes(), &key.key, algorithm)
                .unwrap_or(false)
        };
        let fitting = named().filter(|key| key.algorithms.contains(&algorithm));
        fitting.take(TRIES_MAX).any(is_signer).then_some(()).ok_or(Rejection::Signature)
    }
}
