//! Validates tokens by their signatures or by introspection (RFC 7662), for OAUTHBEARER and for PLAIN.

use std::sync::Arc;

use millrace_formats::types::TimestampMs;
use serde_json::Value;

use super::claims::ClaimRules;
use super::options::{Options, Service};
use crate::sasl::jaas::LoginModule;
use crate::sasl::oauth::endpoint::{Authorization, Endpoint};
use crate::sasl::oauth::key_source::{KeyRules, KeySettings, KeySource};
use crate::sasl::oauth::server::{Validator, exchange};
use crate::sasl::oauth::token::{Fields, Rejection, TOKEN_BYTES_MAX};
use crate::sasl::oauth::{basic_authorization, form_encoded};
use crate::sasl::server::{Effort, Failure, ServerContext, ServerExchange, Step, Verifier, quoted};
use crate::sasl::{Mechanism, plain};

/// A password that begins with this is a token.
const TOKEN_PREFIX: &str = "$accessToken:";

/// Accepts the clients that Strimzi's handler of a mechanism accepts.
#[derive(Debug, Clone, PartialEq)]
pub struct StrimziVerifier {
    tokens: Arc<Tokens>,
    passwords: Option<Arc<Passwords>>,
}

#[derive(Debug, PartialEq)]
struct Tokens {
    proof: Proof,
    rules: ClaimRules,
}

#[derive(Debug, PartialEq)]
enum Proof {
    Signature(Arc<KeySource>),
    Introspection(Box<Introspection>),
}

#[derive(Debug, PartialEq)]
struct Introspection {
    service: Service,
    authorization: Option<Authorization>,
    parameter: String,
    user_info: Option<Service>,
}

/// How passwords of PLAIN become tokens.
#[derive(Debug, PartialEq)]
struct Passwords {
    /// Exchanges the id and the secret of a client for a token. Without it, all passwords are tokens.
    service: Option<Service>,
    grant: String,
    /// Otherwise the principal is the id.
    takes_user_of_token: bool,
}

fn key_source(options: &Options<'_>, endpoint: Endpoint) -> Result<KeySource, String> {
    let ms = |name, default| options.number(name, default).map(|seconds| seconds.max(1) * 1000);
    let (refresh_ms, age_ms_max) =
        (ms("jwks.refresh.seconds", 300)?, ms("jwks.expiry.seconds", 360)?);
    if age_ms_max <= refresh_ms {
        return Err("oauth.jwks.expiry.seconds must exceed oauth.jwks.refresh.seconds".to_owned());
    }
    let backoff_ms = ms("jwks.refresh.min.pause.seconds", 1)?;
    let rules = KeyRules {
        authorization: options.server_authorization(),
        needs_use: !options.flag("jwks.ignore.key.use", false)?,
        age_ms_max: Some(age_ms_max),
        unknown_key_interval_ms: Some(backoff_ms),
        timeout_ms: Some(options.timeout_ms()?),
    };
    // While there are no keys, no client can log in.
    let backoff_ms_max = refresh_ms.min(backoff_ms * 10);
    Ok(KeySource::with_rules(
        KeySettings { endpoint, refresh_ms, backoff_ms, backoff_ms_max },
        rules,
    ))
}

impl StrimziVerifier {
    /// Reads the options for OAUTHBEARER or PLAIN, without I/O. `has_principal_builder` is whether the listener has Strimzi's.
    ///
    /// # Errors
    /// If an option is missing, invalid or unknown.
    pub fn new(
        mechanism: Mechanism,
        modules: &[LoginModule],
        has_principal_builder: bool,
    ) -> Result<Self, String> {
        if modules.len() > 1 {
            return Err("Strimzi's handler takes its options from a single login module".to_owned());
        }
        let options = Options::new(modules.first())?;
        let proof = match (
            options.endpoint("jwks.endpoint.uri")?,
            options.service("introspection.endpoint.uri")?,
        ) {
            (Some(endpoint), None) => Proof::Signature(Arc::new(key_source(&options, endpoint)?)),
            (None, Some(service)) => Proof::Introspection(Box::new(Introspection {
                service,
                authorization: options.server_authorization(),
                parameter: options
                    .text("introspection.token.param.name")
                    .unwrap_or("token".to_owned()),
                user_info: options.service("userinfo.endpoint.uri")?,
            })),
            _ => {
                return Err(
                    "set either oauth.jwks.endpoint.uri or oauth.introspection.endpoint.uri"
                        .to_owned(),
                );
            }
        };
        let rules = ClaimRules::read(&options, matches!(proof, Proof::Signature(_)))?;
        let passwords = match mechanism {
            Mechanism::Plain => Some(Arc::new(Passwords {
                service: options.service("token.endpoint.uri")?,
                grant: options.grant(),
                takes_user_of_token: has_principal_builder,
            })),
            _ => None,
        };
        Ok(Self { tokens: Arc::new(Tokens { proof, rules }), passwords })
    }

    /// The keys that the broker has to keep current.
    #[must_use]
    pub fn keys(&self) -> Option<&Arc<KeySource>> {
        if let Proof::Signature(keys) = &self.tokens.proof { Some(keys) } else { None }
    }
}

impl Verifier for StrimziVerifier {
    fn start(&self) -> Box<dyn ServerExchange> {
        let tokens = Arc::clone(&self.tokens);
        match self.passwords.clone() {
            Some(passwords) => Box::new(PlainExchange { tokens, passwords }),
            None => exchange(tokens),
        }
    }
}

impl Validator for Tokens {
    fn effort(&self) -> Effort {
        if matches!(self.proof, Proof::Signature(_)) { Effort::Small } else { Effort::Remote }
    }

    fn validate(
        &self,
        token: &str,
        now_ms: TimestampMs,
    ) -> Result<(String, TimestampMs), Rejection> {
        let (claims, user_info) = match &self.proof {
            Proof::Signature(keys) => (keys.signed_claims(token)?, None),
            Proof::Introspection(it) => (it.claims(token)?, it.user_info.as_ref()),
        };
        let ask = |service: &Service| {
            let header = Authorization::Fixed(format!("Bearer {token}").into());
            service.ask(Some(&header), None).map_err(Rejection::Unconfirmed)
        };
        self.rules.check(claims, now_ms, &|| user_info.map_or(Ok(Fields::new()), ask))
    }
}

impl Introspection {
    fn claims(&self, token: &str) -> Result<Fields, Rejection> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Rejection::TooLarge);
        }
        let form = format!("{}={}", form_encoded(self.parameter.trim()), form_encoded(token));
        let claims = self
            .service
            .ask(self.authorization.as_ref(), Some(&form))
            .map_err(Rejection::Unconfirmed)?;
        let is_active = claims.get("active") == Some(&Value::Bool(true));
        is_active
            .then_some(claims)
            .ok_or_else(|| Rejection::Unconfirmed("it is not active".to_owned()))
    }
}

/// As in Strimzi, the session outlasts the token.
struct PlainExchange {
    tokens: Arc<Tokens>,
    passwords: Arc<Passwords>,
}

impl PlainExchange {
    fn principal(&self, name: &str, password: &str, now_ms: TimestampMs) -> Result<String, String> {
        let user_of =
            |token| self.tokens.validate(token, now_ms).map(|it| it.0).map_err(|it| it.to_string());
        let token = password.strip_prefix(TOKEN_PREFIX);
        let Some(service) = self.passwords.service.as_ref().filter(|_| token.is_none()) else {
            let user = user_of(token.unwrap_or(password))?;
            return if user == name {
                Ok(user)
            } else {
                Err(format!("the token is that of {}", quoted(&user)))
            };
        };
        // The identity provider would take the rest for a part of the secret.
        if name.contains(':') {
            return Err("the id of a client cannot contain a colon".to_owned());
        }
        let header = Authorization::Fixed(basic_authorization(name, password));
        let response = service.ask(Some(&header), Some(&self.passwords.grant))?;
        let user = user_of(
            response
                .get("access_token")
                .and_then(Value::as_str)
                .ok_or("the response contains no token")?,
        )?;
        Ok(if self.passwords.takes_user_of_token { user } else { name.to_owned() })
    }
}

impl ServerExchange for PlainExchange {
    fn effort(&self, message: &[u8]) -> Effort {
        let password = message.rsplit(|byte| *byte == 0).next().unwrap_or_default();
        if self.passwords.service.is_some() && !password.starts_with(TOKEN_PREFIX.as_bytes()) {
            Effort::Remote
        } else {
            self.tokens.effort()
        }
    }

    fn step(&mut self, message: &[u8], context: &ServerContext<'_>) -> Result<Step, Failure> {
        plain::answer(message, &|name, password| {
            self.principal(name, password, context.now_ms)
                .map_err(|cause| format!("user {}: {cause}", quoted(name)))
        })
    }
}
