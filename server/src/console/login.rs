//! Logs the users of the console in, with the SASL mechanisms of a listener.

use std::net::SocketAddr;

use aws_lc_rs::digest::{SHA256, digest};
use millrace_config::sasl::SaslListener;
use millrace_console::host::{Credentials, HostError, User};
use millrace_metadata::MetadataImage;

use crate::api::relay::authenticate;
use crate::api::{Broker, Peer};
use crate::metrics::AuthenticationResult;
use crate::sasl::client::{ClientExchange, Login, LoginError, Password};
use crate::sasl::{Mechanism, Secret};

/// Tries each mechanism that takes such credentials, so the time of a failure does not show which of them know the user.
pub(super) async fn log_in(
    broker: &Broker,
    listener: &str,
    credentials: &Credentials,
    address: SocketAddr,
) -> Result<User, HostError> {
    // If the credential changes during the exchange, the session has the old digest and ends.
    let image = broker.image();
    let config = broker.config.sasl.listeners.get(listener);
    let mut first_cause = None;
    for attempt in config.map(|it| attempts(it, credentials, &image)).unwrap_or_default() {
        let peer = Peer::new(Some(address), listener.into(), None);
        match authenticate(broker, &peer, attempt.mechanism, attempt.client).await {
            Ok(session) => {
                let now_ms = broker.client.env().wall_ms();
                return Ok(User {
                    principal: peer.principal().name.to_string(),
                    address,
                    expires_ms: session.lifetime_ms.map(|ms| now_ms.saturating_add_unsigned(ms)),
                    name_forms: session.name_forms,
                    scram: scram_code(attempt.mechanism).map(|code| {
                        scram_digest(&image, code, &peer.principal().name).unwrap_or_default()
                    }),
                });
            }
            Err(cause) => first_cause = first_cause.or(Some(cause)),
        }
    }
    let Some(reason) = first_cause else {
        return Err(HostError::Refused("the broker does not accept this kind of login".to_owned()));
    };
    broker.metrics.count_authentication(AuthenticationResult::Failed);
    tracing::warn!(client = %address, %reason, "console login refused");
    Err(HostError::Refused(match credentials {
        Credentials::Password { .. } => "the user name or the password is wrong".to_owned(),
        Credentials::Token(_) => "the token is invalid or has expired".to_owned(),
    }))
}

/// The value of [`User::scram`] for the current credential of a user.
pub(super) fn scram_digest(image: &MetadataImage, code: i8, user: &str) -> Option<(i8, Vec<u8>)> {
    let credential = image.access.credentials.get(&(code, user.to_owned()))?;
    Some((code, digest(&SHA256, &credential.stored_key).as_ref().to_vec()))
}

const fn scram_code(mechanism: Mechanism) -> Option<i8> {
    match mechanism {
        Mechanism::Scram(hash) => Some(hash as i8),
        Mechanism::Plain | Mechanism::OAuthBearer | Mechanism::Gssapi => None,
    }
}

struct Attempt {
    mechanism: Mechanism,
    client: Box<dyn ClientExchange>,
}

/// The likeliest attempt is the first, because each failure has a delay.
fn attempts(
    listener: &SaslListener,
    credentials: &Credentials,
    image: &MetadataImage,
) -> Vec<Attempt> {
    let mut attempts = Vec::new();
    let is_offered =
        |mechanism: &Mechanism| listener.mechanisms.iter().any(|it| it.mechanism == *mechanism);
    for mechanism in Mechanism::ALL.into_iter().filter(is_offered) {
        let mut position = attempts.len();
        let client: Box<dyn ClientExchange> = match credentials {
            Credentials::Token(token) if mechanism == Mechanism::OAuthBearer => {
                Box::new(Bearer(token.clone()))
            }
            Credentials::Token(_) => continue,
            Credentials::Password { user, password } => {
                if scram_code(mechanism).and_then(|it| scram_digest(image, it, user)).is_some() {
                    position = 0;
                }
                let password = Password { user: user.clone(), password: password.clone() };
                match mechanism {
                    Mechanism::Plain => Login::Plain(password).start(""),
                    Mechanism::Scram(hash) => Login::Scram(hash, password).start(""),
                    Mechanism::OAuthBearer | Mechanism::Gssapi => continue,
                }
            }
        };
        attempts.insert(position, Attempt { mechanism, client });
    }
    attempts
}

/// Presents a token that the user already has (RFC 7628). Any challenge is a refusal.
struct Bearer(Secret);

impl ClientExchange for Bearer {
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        let message = || format!("n,,\x01auth=Bearer {}\x01\x01", self.0.expose()).into_bytes();
        Ok(challenge.is_empty().then(message))
    }
}
