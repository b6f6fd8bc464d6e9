//! The first SCRAM users of a single node or a new quorum, in the syntax of `kafka-storage format --add-scram`.

use std::collections::BTreeMap;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use millrace_formats::scram::ScramCredentials;
use millrace_metadata::record::UserScramCredential;
use millrace_security::sasl::client::Login;
use millrace_security::sasl::scram::{ITERATIONS, ScramHash, random_text};
use millrace_security::sasl::{Mechanism, Secret};

use super::Problem;
use super::controller::Mode;
use super::settings::Settings;

/// The setting. `--add-scram` sets it.
pub const INITIAL_USERS: &str = "millrace.initial.scram.credentials";

const FORM: &str = "it must have the form SCRAM-SHA-512=[name=alice,password=secret], or SCRAM-SHA-256; separate \
                    several with commas";

/// The key whose value names a file with the password. Only the commands of `millrace-tools` accept it.
pub const PASSWORD_FILE: &str = "password-file";

/// Java's decoder needs no padding, and ignores the unused bits at the end.
static JAVA_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A user that a new metadata log begins with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialUser {
    hash: ScramHash,
    name: String,
    salt: Option<Vec<u8>>,
    iterations: i32,
    password: Password,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Password {
    Clear(Secret),
    /// Valid base64.
    Salted(Secret),
}

impl InitialUser {
    /// The user that a node logs in as, if it uses SCRAM.
    pub fn of_login(login: &Login) -> Option<Self> {
        let Login::Scram(hash, own) = login else { return None };
        Some(Self {
            hash: *hash,
            name: own.user.clone(),
            salt: None,
            iterations: *ITERATIONS.start(),
            password: Password::Clear(own.password.clone()),
        })
    }

    /// Derives a record that equals the user's among `stored` if the password is the same.
    pub fn credential_like(mut self, stored: &ScramCredentials) -> UserScramCredential {
        if let Some(found) = stored.get(&(self.hash as i8, self.name.clone())) {
            (self.salt, self.iterations) = (Some(found.salt.to_vec()), found.iterations);
        }
        self.credential()
    }

    /// Derives the record, which takes milliseconds.
    #[must_use]
    pub fn credential(&self) -> UserScramCredential {
        let salt = self.salt.clone().unwrap_or_else(|| random_text().into_bytes());
        let salted = match &self.password {
            Password::Clear(text) => {
                self.hash.salted_password(text.expose(), &salt, self.iterations)
            }
            Password::Salted(text) => JAVA_BASE64.decode(text.expose()).unwrap_or_default(),
        };
        self.hash.credential(&self.name, &salt, self.iterations, &salted)
    }
}

pub(super) fn read(settings: &Settings, problems: &mut Vec<Problem>) -> Vec<InitialUser> {
    let text = settings.explicit(INITIAL_USERS).unwrap_or_default().trim_ascii();
    let users = if text.is_empty() {
        Ok(Vec::new())
    } else if Mode::of(settings) == Mode::Broker {
        Err(
            "the controllers of a cluster store its users: set this there, or format them with kafka-storage format --add-scram",
        )
    } else {
        parse(text)
    };
    users.unwrap_or_else(|message| {
        problems.push(Problem::new(INITIAL_USERS, "", message));
        Vec::new()
    })
}

/// Parses a list of users. As in Kafka, a value cannot contain a comma.
///
/// # Errors
/// What is wrong, without any secret.
pub fn parse(text: &str) -> Result<Vec<InitialUser>, &'static str> {
    parse_with_files(text, &mut |_| {
        Err("only the commands of millrace-tools accept password-file: use config.providers here")
    })
}

/// Like [`parse`], but a user can have a [`PASSWORD_FILE`], whose password `read` returns.
///
/// # Errors
/// What is wrong, without any secret, or the error of `read`.
pub fn parse_with_files<E: From<&'static str>>(
    text: &str,
    read: &mut dyn FnMut(&str) -> Result<Secret, E>,
) -> Result<Vec<InitialUser>, E> {
    let mut users: Vec<(ScramHash, Vec<&str>)> = Vec::new();
    for part in text.split(',') {
        let start = part.trim_ascii_start().split_once("=[");
        match start.and_then(|(name, rest)| Some((Mechanism::parse(name)?, rest))) {
            Some((Mechanism::Scram(hash), first)) => users.push((hash, vec![first])),
            _ => users.last_mut().ok_or(FORM)?.1.push(part),
        }
    }
    users.into_iter().map(|(hash, parts)| parse_user(hash, parts, read)).collect()
}

fn parse_user<E: From<&'static str>>(
    hash: ScramHash,
    mut parts: Vec<&str>,
    read: &mut dyn FnMut(&str) -> Result<Secret, E>,
) -> Result<InitialUser, E> {
    let last = parts.pop().and_then(|last| last.strip_suffix(']')).ok_or(FORM)?;
    parts.push(last);
    while parts.pop_if(|part| part.is_empty()).is_some() {}
    let mut values = BTreeMap::new();
    for part in parts {
        let (key, value) = part.split_once('=').ok_or(FORM)?;
        let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
        values.insert(key, unquoted.unwrap_or(value));
    }
    let mut take = |key| values.remove(key).filter(|value| !value.is_empty());
    let decode =
        |text| JAVA_BASE64.decode(text).map_err(|_| "salt and saltedpassword must be base64");
    let name = take("name").ok_or("each user needs a name")?.to_owned();
    let salt = take("salt").map(decode).transpose()?;
    let iterations = take("iterations").map_or(Ok(*ITERATIONS.start()), str::parse).ok();
    let iterations = iterations.filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.ok_or("iterations must be a number from 4096 to 16384")?;
    let password = match (take(PASSWORD_FILE), take("password"), take("saltedpassword")) {
        (Some(path), None, None) => Password::Clear(read(path)?),
        (Some(_), ..) => return Err("a user with a password-file cannot have a password".into()),
        (None, Some(text), _) => Password::Clear(text.into()),
        (None, None, Some(text)) if salt.is_some() => {
            decode(text).map(|_| Password::Salted(text.into()))?
        }
        _ => return Err("each user needs a password, or a salt and a saltedpassword".into()),
    };
    if !values.is_empty() {
        return Err(
            "a user can only have name, password, iterations, salt and saltedpassword".into()
        );
    }
    Ok(InitialUser { hash, name, salt, iterations, password })
}
