//! The settings with which a listener validates tokens. Whatever would let Kafka skip a check stops the start.

use std::sync::Arc;

use millrace_security::sasl::jaas::LoginModule;
use millrace_security::sasl::oauth::endpoint::Endpoint;
use millrace_security::sasl::oauth::key_source::{KeySettings, KeySource};
use millrace_security::sasl::oauth::server::TokenVerifier;
use millrace_security::sasl::oauth::token::TokenRules;
use millrace_security::sasl::oauth::{check_class, module, setting};

use super::SERVER_HANDLER;
use crate::settings::Settings;

const HANDLERS: [&str; 2] =
    ["OAuthBearerValidatorCallbackHandler", "secured.OAuthBearerValidatorCallbackHandler"];
const VALIDATOR: &str = "sasl.oauthbearer.jwt.validator.class";
const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";

pub(super) fn verifier(own: &Settings, modules: &[LoginModule]) -> Result<TokenVerifier, String> {
    let get = |key: &str| own.explicit(key).map(str::to_owned);
    if setting(&get, SERVER_HANDLER).is_none_or(|class| class.contains(".unsecured.")) {
        return Err(format!(
            "Kafka's default validator accepts unsigned tokens, and millrace does not: set {SERVER_HANDLER}, with the prefix \
             of the listener and the mechanism, to org.apache.kafka.common.security.oauthbearer.{}, and set {URL}",
            HANDLERS[0]
        ));
    }
    check_class(&get, SERVER_HANDLER, &HANDLERS)?;
    check_class(&get, VALIDATOR, &["DefaultJwtValidator", "BrokerJwtValidator"])?;
    let url = setting(&get, URL).ok_or(format!("signatures cannot be verified without {URL}"))?;
    let keys = KeySettings {
        endpoint: Endpoint::new(&url, module(modules)).map_err(|why| format!("{URL}: {why}"))?,
        refresh_ms: own.count("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
        backoff_ms: own.count("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms"),
        backoff_ms_max: own.count("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms"),
    };
    Ok(TokenVerifier { rules: Arc::new(rules(own)?), keys: Arc::new(KeySource::new(keys)) })
}

fn rules(own: &Settings) -> Result<TokenRules, String> {
    let get = |key: &str| own.text(key).map(str::to_owned);
    let claim = |key| setting(&get, key).ok_or(format!("{key} must not be empty"));
    let rules = TokenRules {
        audiences: own.list("sasl.oauthbearer.expected.audience").to_vec(),
        issuer: setting(&get, "sasl.oauthbearer.expected.issuer"),
        clock_skew_ms: own.integer("sasl.oauthbearer.clock.skew.seconds") * 1000,
        subject_claim: claim("sasl.oauthbearer.sub.claim.name")?,
        scope_claim: claim("sasl.oauthbearer.scope.claim.name")?,
    };
    for (what, is_missing) in
        [("audience", rules.audiences.is_empty()), ("issuer", rules.issuer.is_none())]
    {
        let consent = format!("sasl.oauthbearer.allow.unverified.{what}");
        if is_missing && !own.boolean(&consent) {
            return Err(format!(
                "set sasl.oauthbearer.expected.{what}, or {consent}=true to accept tokens with any {what}"
            ));
        }
    }
    Ok(rules)
}
