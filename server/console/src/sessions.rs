//! The sessions of users who have logged in.
//!
//! A browser proves its session with two secrets. Scripts cannot read the cookie, but every port of the host receives it. The key is
//! stored by the page, where other ports cannot read it, and is sent in a header. Other clients have only a key.

use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use millrace_security::sasl::scram::random_text;

use crate::host::User;
use crate::http::{API_PATH, Request};

const SESSIONS_MAX: usize = 1024;
const SESSIONS_PER_USER_MAX: usize = 32;
const IDLE_TIME_MAX: Duration = Duration::from_secs(3600);
const AGE_MAX: Duration = Duration::from_secs(12 * 3600);
const KEY_HEADER: &str = "x-millrace-console";

/// The least recently used comes first.
#[derive(Default)]
pub(crate) struct Sessions(Vec<Session>);

struct Session {
    /// A digest of the secrets, so that the time of a comparison does not reveal them.
    id: Vec<u8>,
    user: User,
    opened: Instant,
    used: Instant,
}

pub(crate) struct Secrets {
    pub(crate) key: String,
    /// Empty for a bearer session.
    pub(crate) cookie: String,
}

impl Secrets {
    pub(crate) fn new(is_bearer: bool) -> Self {
        Self { key: random_text(), cookie: if is_bearer { String::new() } else { random_text() } }
    }
}

impl Sessions {
    pub(crate) fn open(&mut self, user: User, secrets: &Secrets, now: Instant) {
        let is_own = |it: &&Session| it.user.principal == user.principal;
        if self.0.iter().filter(is_own).count() >= SESSIONS_PER_USER_MAX
            || self.0.len() >= SESSIONS_MAX
        {
            self.0.remove(self.0.iter().position(|it| is_own(&it)).unwrap_or(0));
        }
        self.0.push(Session {
            id: id(&secrets.key, &secrets.cookie),
            user,
            opened: now,
            used: now,
        });
    }

    pub(crate) fn find(&mut self, request: &Request, now: Instant) -> Option<User> {
        self.0.retain(|it| now < it.used + IDLE_TIME_MAX && now < it.opened + AGE_MAX);
        let session = self.take(request)?;
        let user = User { address: request.peer, ..session.user.clone() };
        self.0.push(Session { used: now, ..session });
        Some(user)
    }

    pub(crate) fn close(&mut self, request: &Request) {
        self.take(request);
    }

    fn take(&mut self, request: &Request) -> Option<Session> {
        let id = presented_id(request)?;
        let is_meant = |it: &Session| it.id == id && it.user.address.ip() == request.peer.ip();
        Some(self.0.remove(self.0.iter().position(is_meant)?))
    }
}

/// The value of a `Set-Cookie` header. An empty `value` deletes the cookie.
pub(crate) fn set_cookie(request: &Request, value: &str, has_tls: bool) -> String {
    // A proxy on this machine may provide the TLS.
    let is_secure = has_tls || request.header("origin").is_some_and(|it| it.starts_with("https:"));
    format!(
        "{}{value}; Path={API_PATH}; HttpOnly; SameSite=Strict{}{}",
        cookie_prefix(request),
        if is_secure { "; Secure" } else { "" },
        if value.is_empty() { "; Max-Age=0" } else { "" },
    )
}

/// The name has the port that the browser sees, so that the consoles of one host do not replace each other's cookies.
fn cookie_prefix(request: &Request) -> String {
    let port = request.header("host").and_then(|it| it.rsplit_once(':')?.1.parse::<u16>().ok());
    format!("millrace_session_{}=", port.unwrap_or_default())
}

fn presented_id(request: &Request) -> Option<Vec<u8>> {
    if let Some(key) = request.header(KEY_HEADER) {
        let prefix = cookie_prefix(request);
        let mut cookies = request.header("cookie")?.split(';');
        return Some(id(key, cookies.find_map(|it| it.trim_ascii().strip_prefix(&prefix))?));
    }
    let (scheme, key) = request.header("authorization")?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| id(key, ""))
}

fn id(key: &str, cookie: &str) -> Vec<u8> {
    digest(&SHA256, format!("{key}\n{cookie}").as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync;

    fn log_in(sessions: &mut Sessions, name: &str, now: Instant) -> Request {
        let (peer, secrets) = ("192.0.2.1:1".parse().unwrap(), Secrets::new(true));
        sessions.open(User { principal: name.into(), ..User::anonymous(peer) }, &secrets, now);
        let headers = vec![("authorization".into(), format!("Bearer {}", secrets.key))];
        Request { peer, method: "GET".into(), path: API_PATH.into(), query: String::new(), headers }
    }

    #[test]
    fn sessions_end_when_idle_or_old() {
        let (mut sessions, start) = (Sessions::default(), sync::now());
        let [idle, busy] = ["a", "b"].map(|name| log_in(&mut sessions, name, start));
        for age in (1..30).map(|step| IDLE_TIME_MAX / 2 * step) {
            assert_eq!(sessions.find(&busy, start + age).is_some(), age < AGE_MAX);
            assert!(age < IDLE_TIME_MAX || sessions.find(&idle, start + age).is_none());
        }
    }

    #[test]
    fn session_is_bound_to_its_address() {
        let (mut sessions, now) = (Sessions::default(), sync::now());
        let mut request = log_in(&mut sessions, "a", now);
        for (peer, is_found) in [("192.0.2.2:1", false), ("192.0.2.1:2", true)] {
            request.peer = peer.parse().unwrap();
            assert_eq!(sessions.find(&request, now).is_some(), is_found);
        }
    }

    #[test]
    fn sessions_are_bounded_and_users_displace_only_their_own() {
        let (mut sessions, now) = (Sessions::default(), sync::now());
        let [other, first] = ["a", "b"].map(|name| log_in(&mut sessions, name, now));
        for _ in 0..SESSIONS_MAX {
            log_in(&mut sessions, "b", now);
        }
        assert!(sessions.find(&other, now).is_some());
        assert!(sessions.find(&first, now).is_none());
        for user in 0..SESSIONS_MAX {
            log_in(&mut sessions, &user.to_string(), now);
        }
        assert_eq!(sessions.0.len(), SESSIONS_MAX);
    }
}
