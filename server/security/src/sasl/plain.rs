//! PLAIN (RFC 4616): the client sends its password, and the broker compares it with that in its JAAS configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};

use super::client::{ClientExchange, LoginError, Password};
use super::jaas::LoginModule;
use super::server::{Failure, ServerContext, ServerExchange, Step, Verifier, quoted};
use super::{Mechanism, Secret};
use crate::latin1::{as_java_reads, as_written};

/// The passwords of users by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlainUsers(Arc<BTreeMap<String, Secret>>);

impl PlainUsers {
    /// Collects the options `user_NAME`. The first module that names a user decides.
    #[must_use]
    pub fn new(modules: &[LoginModule]) -> Self {
        let modules = modules.iter().rev().filter(|m| m.class == Mechanism::Plain.login_module());
        let users = modules.flat_map(|module| &module.options).filter_map(|(key, password)| {
            Some((key.strip_prefix("user_")?.to_owned(), password.clone()))
        });
        users.collect()
    }

    /// Whether there is no user.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this name and what Java reads for it are two users.
    #[must_use]
    pub fn separates_forms_of(&self, name: &str) -> bool {
        !name.is_ascii() && self.0.contains_key(name) && self.0.contains_key(&as_java_reads(name))
    }

    /// Returns the UTF-8 and the ISO 8859-1 spelling of a logged-in user, if they differ and belong to the same account.
    #[must_use]
    pub fn name_forms(&self, user: &str) -> Option<[String; 2]> {
        let written = if self.0.contains_key(user) { user.to_owned() } else { as_written(user) };
        let of_java = as_java_reads(&written);
        (!self.0.contains_key(&of_java)).then_some([written, of_java])
    }

    /// Accepts the name and the password also as Java reads them from a properties file.
    /// Takes the same time whether the user exists or not, and however much of the password is right.
    pub fn check(&self, user: &str, password: &str) -> Result<(), String> {
        let found = self.0.get(user).or(self.0.get(&as_written(user)));
        let hash = |text: &str| digest(&SHA256, text.as_bytes());
        let expected = hash(found.map_or("", Secret::expose));
        let is_right = |text: &str| verify_slices_are_equal(expected.as_ref(), hash(text).as_ref());
        match (is_right(password).or(is_right(&as_written(password))), found) {
            (Ok(()), Some(_)) => Ok(()),
            (_, Some(_)) => Err(format!("wrong password of user {}", quoted(user))),
            (_, None) => Err(format!("unknown user {}", quoted(user))),
        }
    }
}

impl FromIterator<(String, Secret)> for PlainUsers {
    fn from_iter<I: IntoIterator<Item = (String, Secret)>>(users: I) -> Self {
        Self(Arc::new(users.into_iter().collect()))
    }
}

impl Verifier for PlainUsers {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(self.clone())
    }
}

impl ServerExchange for PlainUsers {
    fn step(&mut self, token: &[u8], _context: &ServerContext<'_>) -> Result<Step, Failure> {
        // As in Kafka, the principal is the name that the client has sent, so ACLs that Kafka has stored match it.
        answer(token, &|user, password| self.check(user, password).map(|()| user.to_owned()))
    }
}

/// Processes the message of a client. `check` takes its name and its password, and returns its principal or the cause of the refusal.
pub(super) fn answer(
    token: &[u8],
    check: &dyn Fn(&str, &str) -> Result<String, String>,
) -> Result<Step, Failure> {
    let text = String::from_utf8_lossy(token);
    let parts: Vec<&str> = text.splitn(4, '\0').collect();
    let [identity, user, password] = parts[..] else {
        let count = parts.len();
        let message = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {count}");
        return Err(Failure::told(message));
    };
    if user.is_empty() {
        return Err(Failure::told("Authentication failed: username not specified"));
    }
    if password.is_empty() {
        return Err(Failure::told("Authentication failed: password not specified"));
    }
    let principal = check(user, password).map_err(|cause| Failure {
        message: Some("Authentication failed: Invalid username or password".to_owned()),
        cause,
    })?;
    if !identity.is_empty() && identity != user {
        return Err(Failure::other_identity());
    }
    Ok(Step::Done { token: Vec::new(), user: principal, expires_ms: None })
}

/// Sends the password, which completes the exchange.
pub(super) struct PlainClient(Option<Password>);

impl PlainClient {
    pub(super) const fn new(password: Password) -> Self {
        Self(Some(password))
    }
}

impl ClientExchange for PlainClient {
    fn step(&mut self, _challenge: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        let token = |Password { user, password }| format!("\0{user}\0{}", password.expose());
        Ok(self.0.take().map(token).map(String::into_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_accepted_as_written_and_as_java_reads_them() {
        let users = [("jürgen", "gehäim"), ("escaped", "gehÃ¤im")];
        let users: PlainUsers = users.into_iter().map(|(a, b)| (a.to_owned(), b.into())).collect();
        for (user, password, is_accepted) in [
            ("jürgen", "gehäim", true),
            ("jÃ¼rgen", "gehÃ¤im", true),
            ("escaped", "gehÃ¤im", true),
            ("escaped", "gehäim", false),
            ("jürgen", "gehÃ¶im", false),
            ("jürgen", "geh?im", false),
            ("unknown", "", false),
        ] {
            assert_eq!(users.check(user, password).is_ok(), is_accepted, "{user} {password}");
        }
    }
}
