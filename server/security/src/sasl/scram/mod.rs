//! SCRAM (RFC 5802) as Kafka speaks it: without SASLprep and channel binding.
//!
//! The broker stores keys that are derived from the password, so it runs the slow PBKDF2 only for delegation tokens.

pub(super) mod client;
pub mod server;
#[cfg(test)]
mod tests;

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2, rand};
pub use millrace_formats::scram::SCRAM_ITERATIONS as ITERATIONS;
use millrace_formats::scram::UserScramCredential;

/// The longest message that is parsed. Kafka's clients send about 200 bytes.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The hash function of a SCRAM mechanism. The number is that in Kafka's protocol and records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramHash {
    /// Both functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Finds a function by its number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| *hash as i8 == code)
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithm(), key), message).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithm().digest_algorithm(), bytes).as_ref().to_vec()
    }

    /// Derives the salted password, which takes milliseconds. `iterations` is within [`ITERATIONS`].
    #[must_use]
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.algorithm().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    fn server_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Server Key")
    }

    /// The record with which brokers verify a user.
    #[must_use]
    pub fn credential(
        self,
        user: &str,
        salt: &[u8],
        iterations: i32,
        salted_password: &[u8],
    ) -> UserScramCredential {
        UserScramCredential {
            name: user.into(),
            mechanism: self as i8,
            salt: salt.to_vec().into(),
            stored_key: self.digest(&self.client_key(salted_password)).into(),
            server_key: self.server_key(salted_password).into(),
            iterations,
        }
    }
}

/// A new nonce or salt.
///
/// # Panics
/// If the system has no random numbers.
#[must_use]
pub fn random_text() -> String {
    let mut bytes = [0; 17];
    rand::fill(&mut bytes).expect("the system has random numbers");
    base36(bytes)
}

/// Writes 130 bits in base 36, the form of Kafka's nonces and salts.
fn base36(mut number: [u8; 17]) -> String {
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while digits.is_empty() || number != [0; 17] {
        let mut remainder = 0;
        for byte in &mut number {
            let value = remainder << 8 | u32::from(*byte);
            (*byte, remainder) = ((value / 36) as u8, value % 36);
        }
        digits.extend(char::from_digit(remainder, 36));
    }
    digits.iter().rev().collect()
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

fn message_text(token: &[u8]) -> Option<&str> {
    str::from_utf8(token).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)
}

/// Names and values.
type Extensions<'a> = Vec<(&'a str, &'a str)>;

/// Splits a message into the values of the attributes that it must begin with, such as `r=`, and the extensions after them.
fn attributes<'a, const N: usize>(
    text: &'a str,
    names: [&str; N],
) -> Option<([&'a str; N], Extensions<'a>)> {
    let mut parts = text.split(',');
    let mut values = [""; N];
    for (value, name) in values.iter_mut().zip(names) {
        *value = parts.next()?.strip_prefix(name)?;
    }
    Some((values, parts.map(|part| part.split_once('=')).collect::<Option<_>>()?))
}
