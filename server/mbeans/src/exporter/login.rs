//! The user of the exporter's port, with a password in plain text or as a hash.

use std::num::NonZeroU32;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{self, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512};
use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA1, PBKDF2_HMAC_SHA256, PBKDF2_HMAC_SHA512};

use super::section::Section;

/// These limit the time of one login.
const ITERATIONS_MAX: u32 = 10_000_000;
const HASH_BYTES_MAX: usize = 512;

enum Method {
    Digest(&'static digest::Algorithm),
    Derivation(pbkdf2::Algorithm, NonZeroU32),
}

/// The section `httpServer.authentication`.
pub struct BasicLogin {
    user: String,
    /// The method, the salt and the hash, unless the file has the password.
    hashed: Option<(Method, String, Vec<u8>)>,
    /// The digest of the password, once it is known. From then on, wrong passwords cost no derivation.
    known: OnceLock<Digest>,
    /// The start of the digest of the last wrong password, which a scraper may repeat.
    refused: AtomicU64,
}

impl BasicLogin {
    pub(super) fn read(mut authentication: Section) -> Result<Self, String> {
        let basic = authentication.section("basic")?;
        authentication.refuse_unread()?;
        let mut basic = basic.ok_or_else(|| authentication.problem("basic", "is missing"))?;
        let mut login = Self {
            user: basic.required("username")?,
            hashed: None,
            known: OnceLock::new(),
            refused: AtomicU64::new(0),
        };
        match basic.text("algorithm")?.filter(|name| !name.eq_ignore_ascii_case("plaintext")) {
            None => login.known = sha256(&basic.required("password")?).into(),
            Some(name) => {
                let hash = parse_hash(&basic.required("passwordHash")?);
                let hash =
                    hash.ok_or_else(|| basic.problem("passwordHash", "is not a hexadecimal hash"))?;
                let method = method(&name, hash.len(), &mut basic)?;
                login.hashed = Some((method, basic.required("salt")?, hash));
            }
        }
        basic.refuse_unread().map(|()| login)
    }

    /// Checks credentials. Until the first success, this can take seconds.
    #[must_use]
    pub fn accepts(&self, user: &str, password: &str) -> bool {
        let start =
            u64::from_le_bytes(*sha256(password).as_ref().first_chunk().expect("it has 32 bytes"));
        if self.known.get().is_none()
            && self.refused.swap(start, Ordering::Relaxed) != start
            && self.matches_hash(password)
        {
            self.known.get_or_init(|| sha256(password));
        }
        let is_digest_of = |known: &Digest, text| {
            verify_slices_are_equal(known.as_ref(), sha256(text).as_ref()).is_ok()
        };
        is_digest_of(&sha256(&self.user), user)
            & self.known.get().is_some_and(|it| is_digest_of(it, password))
    }

    fn matches_hash(&self, password: &str) -> bool {
        self.hashed.as_ref().is_some_and(|(method, salt, hash)| match *method {
            Method::Digest(algorithm) => {
                let salted = digest::digest(algorithm, format!("{salt}:{password}").as_bytes());
                verify_slices_are_equal(salted.as_ref(), hash).is_ok()
            }
            Method::Derivation(algorithm, iterations) => {
                pbkdf2::verify(algorithm, iterations, salt.as_bytes(), password.as_bytes(), hash)
                    .is_ok()
            }
        })
    }
}

fn sha256(text: &str) -> Digest {
    digest::digest(&SHA256, text.as_bytes())
}

fn method(name: &str, hash_bytes: usize, basic: &mut Section) -> Result<Method, String> {
    let (algorithm, default_iterations) = match name {
        "SHA-1" => return Ok(Method::Digest(&SHA1_FOR_LEGACY_USE_ONLY)),
        "SHA-256" => return Ok(Method::Digest(&SHA256)),
        "SHA-512" => return Ok(Method::Digest(&SHA512)),
        "PBKDF2WithHmacSHA1" => (PBKDF2_HMAC_SHA1, 1_300_000),
        "PBKDF2WithHmacSHA256" => (PBKDF2_HMAC_SHA256, 600_000),
        "PBKDF2WithHmacSHA512" => (PBKDF2_HMAC_SHA512, 210_000),
        _ => return Err(basic.problem("algorithm", "is unknown")),
    };
    // Older versions of the exporter count bytes, and newer ones also bits.
    if ![hash_bytes, hash_bytes * 8].contains(&basic.number("keyLength")?.unwrap_or(128)) {
        return Err(basic.problem("keyLength", "is not the length of passwordHash"));
    }
    let iterations = NonZeroU32::new(basic.number("iterations")?.unwrap_or(default_iterations));
    let iterations = iterations.filter(|it| it.get() <= ITERATIONS_MAX);
    let out_of_range =
        || basic.problem("iterations", &format!("must be from 1 to {ITERATIONS_MAX}"));
    Ok(Method::Derivation(algorithm, iterations.ok_or_else(out_of_range)?))
}

fn parse_hash(text: &str) -> Option<Vec<u8>> {
    let digits = text.replace(':', "");
    let bytes =
        (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok());
    bytes.collect::<Option<Vec<_>>>().filter(|hash| (1..=HASH_BYTES_MAX).contains(&hash.len()))
}
