//! The server side of the exchange.

use std::sync::Arc;

use millrace_formats::types::TimestampMs;

use super::key_source::KeySource;
use super::token::{Rejection, TokenRules};
use super::{SEPARATOR, is_field, is_token};
use crate::sasl::server::{Effort, Failure, ServerContext, ServerExchange, Step, Verifier, quoted};

/// All that a client learns about a refused token.
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// Accepts the tokens of one identity provider.
#[derive(Debug, Clone, PartialEq)]
pub struct TokenVerifier {
    /// What a token must claim.
    pub rules: Arc<TokenRules>,
    /// Who must have signed it.
    pub keys: Arc<KeySource>,
}

impl Verifier for TokenVerifier {
    fn start(&self) -> Box<dyn ServerExchange> {
        exchange(Arc::new(self.clone()))
    }
}

/// Decides about tokens.
pub(super) trait Validator: Send + Sync {
    fn effort(&self) -> Effort {
        Effort::Small
    }

    /// Returns the user, and when the token expires.
    fn validate(
        &self,
        token: &str,
        now_ms: TimestampMs,
    ) -> Result<(String, TimestampMs), Rejection>;
}

impl Validator for TokenVerifier {
    fn validate(
        &self,
        token: &str,
        now_ms: TimestampMs,
    ) -> Result<(String, TimestampMs), Rejection> {
        self.rules.check(&self.keys.signed_claims(token)?, now_ms)
    }
}

pub(super) fn exchange(validator: Arc<dyn Validator>) -> Box<dyn ServerExchange> {
    Box::new(Exchange { validator, rejection: None })
}

struct Exchange {
    validator: Arc<dyn Validator>,
    /// The error that the client has to acknowledge.
    rejection: Option<Rejection>,
}

impl ServerExchange for Exchange {
    fn effort(&self, _message: &[u8]) -> Effort {
        if self.rejection.is_some() { Effort::Small } else { self.validator.effort() }
    }

    fn step(&mut self, message: &[u8], context: &ServerContext<'_>) -> Result<Step, Failure> {
        // Whatever the client answers, it gets no second try without the delay of a failure.
        if let Some(rejection) = &self.rejection {
            let message = Some(INVALID_TOKEN.to_owned());
            return Err(Failure { message, cause: rejection.to_string() });
        }
        let (identity, token) = parse(message)
            .ok_or_else(|| Failure::hidden("the first message does not follow RFC 7628"))?;
        match self.validator.validate(token, context.now_ms) {
            Ok((user, _)) if !identity.is_empty() && identity != user => Err(Failure {
                message: Some(format!(
                    "Authentication failed: Client requested an authorization id ({}) that is different from the \
                     token's principal name ({user})",
                    quoted(identity).trim_matches('"')
                )),
                cause: format!("user {} wants to act as {}", quoted(&user), quoted(identity)),
            }),
            Ok((user, end)) => Ok(Step::Done { token: Vec::new(), user, expires_ms: Some(end) }),
            Err(cause) => {
                // Some clients disconnect instead of acknowledging the error.
                tracing::warn!(%cause, "refusing a token");
                self.rejection = Some(cause);
                Ok(Step::Challenge(INVALID_TOKEN.into()))
            }
        }
    }
}

/// Returns the authorization id, which may be empty, and the token. Like Kafka's validator, accepts all extensions.
fn parse(message: &[u8]) -> Option<(&str, &str)> {
    let (identity, rest) = str::from_utf8(message).ok()?.strip_prefix("n,")?.split_once(',')?;
    let identity = match identity {
        "" => "",
        named => named.strip_prefix("a=").filter(|name| !name.is_empty())?,
    };
    let fields = rest.strip_prefix(SEPARATOR)?.strip_suffix(SEPARATOR)?.strip_suffix(SEPARATOR)?;
    let mut credentials = None;
    for field in fields.split(SEPARATOR) {
        let (key, value) = field.split_once('=').filter(|(key, value)| is_field(key, value))?;
        if key == "auth" {
            credentials = Some(value);
        }
    }
    let (scheme, token) = credentials?.split_once(' ')?;
    let token = token.trim_start_matches(' ');
    (scheme.eq_ignore_ascii_case("bearer") && is_token(token)).then_some((identity, token))
}
