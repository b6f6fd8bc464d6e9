//! The public keys of an identity provider (JWKS, RFC 7517).

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::DecodingKey;
use serde_json::Value;

use super::token::Rejection;
use crate::sasl::server::quoted;

/// How many keys are tried for one token, which may name none.
const TRIES_MAX: usize = 4;

const RSA: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];
const P256: &[&str] = &["ES256"];
const P384: &[&str] = &["ES384"];
const P521: &[&str] = &["ES512"];
const ED25519: &[&str] = &["EdDSA"];

/// Whether some kind of key can verify signatures with this algorithm.
pub(super) fn is_accepted(algorithm: &str) -> bool {
    [RSA, P256, P384, P521, ED25519].iter().any(|names| names.contains(&algorithm))
}

/// Like Kafka, accepts both alphabets of base64, with or without padding and line breaks.
fn decode(text: &str) -> Option<Vec<u8>> {
    let text = text.replace('+', "-").replace('/', "_").replace(['=', ' ', '\r', '\n'], "");
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// A number without leading zeros, of which Java's `BigInteger` writes one (RFC 7518, 6.3.1.1).
fn number(text: &str) -> Option<Vec<u8>> {
    Some(decode(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// An uncompressed point (SEC 1, 2.3.3) whose coordinates have `size` bytes each.
fn point(coordinates: [&str; 2], size: usize) -> Option<DecodingKey> {
    let mut point = vec![4];
    for coordinate in coordinates {
        let number = number(coordinate)?;
        point.resize(point.len() + size.checked_sub(number.len())?, 0);
        point.extend(number);
    }
    Some(DecodingKey::from_ec_der(&point))
}

/// The keys that can verify a signature.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithms: &'static [&'static str],
    key: DecodingKey,
    /// Whether the set says that it is for signatures.
    has_use: bool,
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
        let (key, algorithms) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let (modulus, exponent) = (number(text("n")?)?, number(text("e")?)?);
                (DecodingKey::from_rsa_raw_components(&modulus, &exponent), RSA)
            }
            ("EC", Some("P-256")) => (point([text("x")?, text("y")?], 32)?, P256),
            ("EC", Some("P-384")) => (point([text("x")?, text("y")?], 48)?, P384),
            ("EC", Some("P-521")) => (point([text("x")?, text("y")?], 66)?, P521),
            ("OKP", Some("Ed25519")) => (DecodingKey::from_ed_der(&decode(text("x")?)?), ED25519),
            _ => return None,
        };
        Some(Self {
            id: text("kid").map(str::to_owned),
            algorithms,
            key,
            has_use: text("use").is_some(),
        })
    }

    /// `algorithm` is one of the key's. `None` means that the key or the signature is malformed.
    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &str) -> Option<bool> {
        if self.algorithms != P521 {
            let algorithm = algorithm.parse().ok()?;
            return jsonwebtoken::crypto::verify(signature, message, &self.key, algorithm).ok();
        }
        // `jsonwebtoken` does not have this curve.
        let key =
            UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, self.key.try_get_as_bytes().ok()?);
        Some(key.verify(message, &URL_SAFE_NO_PAD.decode(signature).ok()?).is_ok())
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

    pub(super) fn drop_keys_without_use(&mut self) {
        self.0.retain(|key| key.has_use);
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn verify(
        &self,
        id: Option<&str>,
        algorithm: &str,
        message: &str,
        signature: &str,
    ) -> Result<(), Rejection> {
        let named = || self.0.iter().filter(|key| id.is_none() || key.id.as_deref() == id);
        if named().next().is_none() {
            return Err(Rejection::UnknownKey(quoted(id.unwrap_or_default())));
        }
        let is_signer =
            |key: &Key| key.has_signed(algorithm, message.as_bytes(), signature) == Some(true);
        let fitting = named().filter(|key| key.algorithms.contains(&algorithm));
        fitting.take(TRIES_MAX).any(is_signer).then_some(()).ok_or(Rejection::Signature)
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};
    use serde_json::json;

    use super::*;

    /// Writes the numbers of a key in each way that providers do, and verifies a signature of `message` with it.
    fn check(algorithm: &str, key: &Value, numbers: &[(&str, &[u8])], signature: &[u8]) {
        let forms: [fn(&[u8]) -> String; 5] = [
            |bytes| URL_SAFE_NO_PAD.encode(bytes),
            |bytes| URL_SAFE.encode(bytes),
            |bytes| STANDARD.encode(bytes),
            |bytes| URL_SAFE_NO_PAD.encode([&[0], bytes].concat()),
            |bytes| URL_SAFE_NO_PAD.encode(bytes.strip_prefix(&[0]).unwrap_or(bytes)),
        ];
        // The key of Ed25519 is a string, not a number.
        for form in &forms[..if algorithm == "EdDSA" { 3 } else { 5 }] {
            let mut key = key.clone();
            for (name, bytes) in numbers {
                key[*name] = form(bytes).into();
            }
            let keys = KeySet::parse(json!({"keys": [key]}).to_string().as_bytes()).unwrap();
            let verify =
                |message| keys.verify(None, algorithm, message, &URL_SAFE_NO_PAD.encode(signature));
            assert_eq!((verify("message"), verify("other")), (Ok(()), Err(Rejection::Signature)));
        }
        assert!(is_accepted(algorithm));
    }

    #[test]
    fn keys_are_accepted_in_the_encodings_that_kafka_accepts() {
        let random = SystemRandom::new();
        let pair = RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap();
        let mut signed = [0; 256];
        pair.sign(&signature::RSA_PKCS1_SHA256, &random, b"message", &mut signed).unwrap();
        let numbers = [("n", &pair.public_key().as_ref()[9..265]), ("e", &[1, 0, 1])];
        check("RS256", &json!({"kty": "RSA"}), &numbers, &signed);

        for (algorithm, curve, kind) in [
            ("ES256", "P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            ("ES384", "P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            ("ES512", "P-521", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        ] {
            // Every other coordinate on P-521 begins with a zero.
            let mut pairs = std::iter::repeat_with(|| EcdsaKeyPair::generate(kind).unwrap());
            let pair =
                pairs.find(|it| curve != "P-521" || it.public_key().as_ref()[1] == 0).unwrap();
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let signed = pair.sign(&random, b"message").unwrap();
            check(
                algorithm,
                &json!({"kty": "EC", "crv": curve}),
                &[("x", x), ("y", y)],
                signed.as_ref(),
            );
        }

        let pair = Ed25519KeyPair::generate().unwrap();
        let (key, numbers) =
            (json!({"kty": "OKP", "crv": "Ed25519"}), [("x", pair.public_key().as_ref())]);
        check("EdDSA", &key, &numbers, pair.sign(b"message").as_ref());
    }
}
