//! The rows of the table in `effects.rs` for the settings of OAUTHBEARER, Kerberos, delegation tokens and topic policies.

const OAUTH: &str = "server/tests/server/connections/oauth.rs";

/// A test that changes a setting and observes the effect: its file, and the name of its function.
pub type Test = (&'static str, &'static str);

pub const TOKENS: &[(&[&str], &[Test])] = &[
    (
        &[
            "sasl.oauthbearer.allow.unverified.issuer",
            "sasl.oauthbearer.clock.skew.seconds",
            "sasl.oauthbearer.expected.audience",
            "sasl.oauthbearer.expected.issuer",
            "sasl.oauthbearer.sub.claim.name",
        ],
        &[(OAUTH, "claims_are_checked_like_in_kafka")],
    ),
    (
        &[
            "sasl.oauthbearer.jwks.endpoint.url",
            "sasl.oauthbearer.jwt.validator.class",
            "sasl.server.callback.handler.class",
        ],
        &[(OAUTH, "settings_that_skip_a_check_stop_the_start")],
    ),
    (
        &[
            "sasl.oauthbearer.allow.unverified.audience",
            "sasl.oauthbearer.jwks.endpoint.refresh.ms",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
            "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
            "sasl.oauthbearer.scope.claim.name",
        ],
        &[(OAUTH, "settings_choose_the_claims_and_when_keys_are_fetched")],
    ),
    (
        &[
            "sasl.login.callback.handler.class",
            "sasl.login.connect.timeout.ms",
            "sasl.login.read.timeout.ms",
            "sasl.login.refresh.window.factor",
            "sasl.oauthbearer.client.credentials.client.id",
            "sasl.oauthbearer.client.credentials.client.secret",
            "sasl.oauthbearer.jwt.retriever.class",
            "sasl.oauthbearer.scope",
            "sasl.oauthbearer.token.endpoint.url",
        ],
        &[(OAUTH, "settings_shape_the_requests_for_tokens")],
    ),
    (&["principal.builder.class"], &[("tools/interop/checks/strimzi_oauth.py", "same_logins")]),
    (
        &["sasl.kerberos.principal.to.local.rules"],
        &[("tools/interop/checks/kerberos.py", "clients")],
    ),
    (&["sasl.kerberos.service.name"], &[("tools/interop/checks/kerberos.py", "nodes")]),
    (
        &[
            "delegation.token.expiry.check.interval.ms",
            "delegation.token.expiry.time.ms",
            "delegation.token.max.lifetime.ms",
            "delegation.token.secret.key",
        ],
        &[("tools/interop/checks/delegation_tokens.py", "life_of_tokens")],
    ),
    (
        &[
            "millrace.topic.policy.exempt.pattern",
            "millrace.topic.policy.name.pattern",
            "millrace.topic.policy.partitions",
            "millrace.topic.policy.replicas",
            "millrace.topic.policy.settings",
        ],
        &[("tools/interop/checks/topic_policies.py", "policy")],
    ),
];
