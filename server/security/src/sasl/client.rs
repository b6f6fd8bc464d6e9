//! The client side of SASL, for the connections to other nodes and for the tools.

use super::jaas::LoginModule;
use super::kerberos::client::KerberosLogin;
use super::oauth::Lookup;
use super::oauth::client::TokenLogin;
use super::plain::PlainClient;
use super::scram::ScramHash;
use super::scram::client::ScramClient;
use super::{Mechanism, Secret};
use crate::latin1::as_java_reads;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

/// The part of a session after which a client authenticates again, like Kafka's earliest. Percent.
const RENEW_AFTER_PERCENT: u64 = 85;

/// A client cannot authenticate. The text contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LoginError(pub String);

/// The exchange with a server.
pub trait ClientExchange: Send {
    /// Answers a token of the server, which is empty at first. Returns `None` when the exchange is complete. This may block.
    ///
    /// # Errors
    /// [`LoginError`] ends the exchange.
    fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, LoginError>;

    /// The server has refused the credentials. This may block.
    fn on_refusal(&mut self) {}
}

/// A user name and its password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Password {
    /// The user name.
    pub user: String,
    /// The password.
    pub password: Secret,
}

impl Password {
    /// Like Kafka, prefers the module of the mechanism, and accepts the other one that has a password. Also returns whether that is of
    /// a delegation token.
    fn find(mechanism: Mechanism, modules: &[LoginModule]) -> Result<(Self, bool), LoginError> {
        let classes = [mechanism, Mechanism::Plain, Mechanism::Scram(ScramHash::Sha256)];
        let mut candidates = classes
            .iter()
            .flat_map(|of| modules.iter().filter(|module| module.class == of.login_module()));
        let found = candidates.find_map(|module| {
            let (user, password) = (module.option("username")?, module.option("password")?);
            Some((
                Self { user: user.to_owned(), password: password.into() },
                module.is_true("tokenauth"),
            ))
        });
        let missing = || {
            let class = mechanism.login_module();
            LoginError(format!("{mechanism} needs {class} with the options username and password"))
        };
        found.ok_or_else(missing)
    }
}

/// The mechanism and the credentials of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Login {
    /// PLAIN.
    Plain(Password),
    /// SCRAM.
    Scram(ScramHash, Password),
    /// OAUTHBEARER.
    OAuthBearer(TokenLogin),
    /// SCRAM with a delegation token.
    Delegated(ScramHash, Password),
    /// GSSAPI.
    Kerberos(KerberosLogin),
}

impl Login {
    /// Takes the credentials for a mechanism from JAAS modules, and for OAUTHBEARER and GSSAPI also from settings.
    ///
    /// # Errors
    /// [`LoginError`] if they have none.
    pub fn with_settings(
        mechanism: Mechanism,
        modules: &[LoginModule],
        get: Lookup<'_>,
    ) -> Result<Self, LoginError> {
        match mechanism {
            Mechanism::Plain => Ok(Self::Plain(Password::find(mechanism, modules)?.0)),
            Mechanism::Scram(hash) => Ok(match Password::find(mechanism, modules)? {
                (token, true) => Self::Delegated(hash, token),
                (password, false) => Self::Scram(hash, password),
            }),
            Mechanism::Gssapi => {
                KerberosLogin::new(modules, get).map(Self::Kerberos).map_err(LoginError)
            }
            Mechanism::OAuthBearer => {
                TokenLogin::new(modules, get).map(Self::OAuthBearer).map_err(LoginError)
            }
        }
    }

    /// The mechanism.
    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain(_) => Mechanism::Plain,
            Self::Scram(hash, _) | Self::Delegated(hash, _) => Mechanism::Scram(*hash),
            Self::Kerberos(_) => Mechanism::Gssapi,
            Self::OAuthBearer(_) => Mechanism::OAuthBearer,
        }
    }

    /// The login that Kafka makes of the same properties file, if that is another one. A client tries it when this one is refused.
    #[must_use]
    pub fn as_java_reads(&self) -> Option<Self> {
        let read = |Password { user, password }: &Password| Password {
            user: as_java_reads(user),
            password: as_java_reads(password.expose()).into(),
        };
        let login = match self {
            Self::Plain(password) => Self::Plain(read(password)),
            Self::Scram(hash, password) => Self::Scram(*hash, read(password)),
            Self::OAuthBearer(_) | Self::Delegated(..) | Self::Kerberos(_) => return None,
        };
        (login != *self).then_some(login)
    }

    /// Begins an exchange with the server at `address`, which is `host:port`.
    #[must_use]
    pub fn start(&self, address: &str) -> Box<dyn ClientExchange> {
        match self {
            Self::Plain(password) => Box::new(PlainClient::new(password.clone())),
            Self::Scram(hash, password) => Box::new(ScramClient::new(*hash, password.clone())),
            Self::OAuthBearer(login) => login.start(),
            Self::Delegated(hash, token) => Box::new(ScramClient::with_token(*hash, token.clone())),
            Self::Kerberos(login) => login.start(address),
        }
    }
}

/// What a client does after a response.
#[derive(Debug)]
pub enum Next {
    /// It sends this request.
    Send(SaslAuthenticateRequest),
    /// It is authenticated.
    Done {
        /// If the session expires: after this time, the client has to authenticate again before its next request.
        renew_after_ms: Option<u64>,
    },
}

/// One authentication in Kafka's protocol: SaslHandshake in version 1, and then SaslAuthenticate.
pub struct Authentication {
    mechanism: Mechanism,
    exchange: Box<dyn ClientExchange>,
}

impl Authentication {
    /// Begins an authentication at the server with this address.
    #[must_use]
    pub fn new(login: &Login, address: &str) -> Self {
        Self { mechanism: login.mechanism(), exchange: login.start(address) }
    }

    /// The first request.
    #[must_use]
    pub fn handshake_request(&self) -> SaslHandshakeRequest {
        SaslHandshakeRequest { mechanism: self.mechanism.name().into() }
    }

    /// Processes the response to the first request. This may block.
    ///
    /// # Errors
    /// [`LoginError`] if the server does not accept the mechanism.
    pub fn after_handshake(
        &mut self,
        response: &SaslHandshakeResponse,
    ) -> Result<Next, LoginError> {
        let message = match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => return self.step(&[], 0),
            Some(ErrorCode::UnsupportedSaslMechanism) => {
                let names: Vec<&str> = response.mechanisms.iter().map(|m| m.as_str()).collect();
                format!("the listener does not offer {}, only {}", self.mechanism, names.join(", "))
            }
            Some(ErrorCode::IllegalSaslState) => {
                "the listener expects no SASL handshake (check the security protocol)".to_owned()
            }
            _ => format!("the SASL handshake failed with error {}", response.error_code),
        };
        Err(LoginError(message))
    }

    /// Processes the response to the request of [`Next::Send`]. This may block.
    ///
    /// # Errors
    /// [`LoginError`] if the server rejects the credentials, or fails to prove that it knows them.
    pub fn after_response(
        &mut self,
        response: &SaslAuthenticateResponse,
    ) -> Result<Next, LoginError> {
        if response.error_code == 0 {
            return self.step(&response.auth_bytes, response.session_lifetime_ms);
        }
        self.exchange.on_refusal();
        let code = ErrorCode::from_code(response.error_code);
        let name = code.unwrap_or(ErrorCode::UnknownServerError).name();
        let message = response.error_message.as_ref().map_or("no message", |text| text.as_str());
        Err(LoginError(format!("{name}: {message}")))
    }

    fn step(&mut self, challenge: &[u8], lifetime_ms: i64) -> Result<Next, LoginError> {
        Ok(match self.exchange.step(challenge)? {
            Some(token) => Next::Send(SaslAuthenticateRequest { auth_bytes: token.into() }),
            None => {
                let lifetime_ms = u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0);
                let renew_after_ms =
                    lifetime_ms.map(|ms| ms.saturating_mul(RENEW_AFTER_PERCENT) / 100);
                Next::Done { renew_after_ms }
            }
        })
    }
}
