//! The current keys of an identity provider, which all shards share, and when to fetch them again.

use std::sync::{Arc, PoisonError};

use super::endpoint::{Authorization, Endpoint, TIMEOUT_MS};
use super::keys::KeySet;
use super::token::{Fields, Rejection, signed_claims};

/// How often a file is read, and the least time between two regular requests. Milliseconds.
const INTERVAL_MS_MIN: u64 = 1_000;
/// The least time between the last request and one for an unknown key id, which any client can cause. Milliseconds.
const UNKNOWN_KEY_INTERVAL_MS: u64 = 10_000;

/// The settings `sasl.oauthbearer.jwks.endpoint.*`.
#[derive(Debug, Clone, PartialEq)]
pub struct KeySettings {
    /// Where the keys are.
    pub endpoint: Endpoint,
    /// The time between two requests.
    pub refresh_ms: u64,
    /// The time after the first failure, which doubles with each further one.
    pub backoff_ms: u64,
    /// The limit of that time.
    pub backoff_ms_max: u64,
}

/// What Strimzi's validator does differently. The default is Kafka's behaviour.
#[derive(Debug, Default, PartialEq)]
pub(super) struct KeyRules {
    pub(super) authorization: Option<Authorization>,
    /// Whether only keys with `"use": "sig"` count.
    pub(super) needs_use: bool,
    /// How long keys stay valid without a successful request.
    pub(super) age_ms_max: Option<u64>,
    /// Replaces [`UNKNOWN_KEY_INTERVAL_MS`].
    pub(super) unknown_key_interval_ms: Option<u64>,
    /// Replaces [`TIMEOUT_MS`].
    pub(super) timeout_ms: Option<u64>,
}

#[derive(Debug, Default)]
struct State {
    keys: Option<Arc<KeySet>>,
    /// The number of failures since the last success, and the cause of the last one.
    failures: u32,
    cause: String,
    has_missed_key: bool,
    age_ms: u64,
}

#[expect(clippy::disallowed_types, reason = "held to copy a pointer, once per authentication")]
type SharedState = std::sync::Mutex<State>;

/// The keys. There are none before the first successful [`KeySource::refresh`].
#[derive(Debug)]
pub struct KeySource {
    settings: KeySettings,
    rules: KeyRules,
    state: SharedState,
}

impl PartialEq for KeySource {
    fn eq(&self, other: &Self) -> bool {
        (&self.settings, &self.rules) == (&other.settings, &other.rules)
    }
}

impl KeySource {
    /// Prepares the source, without I/O.
    #[must_use]
    pub fn new(settings: KeySettings) -> Self {
        Self::with_rules(settings, KeyRules::default())
    }

    pub(super) fn with_rules(settings: KeySettings, rules: KeyRules) -> Self {
        Self { settings, rules, state: SharedState::default() }
    }

    /// Lets time pass, and drops keys that are too old.
    pub fn age(&self, ms: u64) {
        self.with_state(|state| {
            state.age_ms = state.age_ms.saturating_add(ms);
            state.keys.take_if(|_| self.rules.age_ms_max.is_some_and(|max| state.age_ms > max));
        });
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    const fn is_file(&self) -> bool {
        matches!(self.settings.endpoint, Endpoint::File(_))
    }

    /// Fetches the keys at start-up, which blocks. An identity provider that is down does not keep the broker from its other clients.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn open(&self) -> Result<(), String> {
        self.refresh();
        self.with_state(|state| match state.keys {
            None if self.is_file() => Err(state.cause.clone()),
            _ => Ok(()),
        })
    }

    /// Fetches the keys, which blocks. After a failure, the old ones stay, as in Kafka.
    pub fn refresh(&self) {
        let document = self.settings.endpoint.fetch(
            self.rules.authorization.as_ref(),
            None,
            self.rules.timeout_ms.unwrap_or(TIMEOUT_MS),
        );
        match document.and_then(|document| KeySet::parse(&document)) {
            Ok(keys) => self.replace(keys),
            Err(cause) => {
                let is_new = self.with_state(|state| {
                    state.failures = state.failures.saturating_add(1);
                    std::mem::replace(&mut state.cause, cause.clone()) != cause
                });
                if is_new {
                    tracing::error!(%cause, "cannot fetch the keys of the identity provider");
                }
            }
        }
    }

    /// Uses these keys from now on. An empty set revokes all.
    pub fn replace(&self, mut keys: KeySet) {
        if self.rules.needs_use {
            keys.drop_keys_without_use();
        }
        let is_empty = keys.is_empty();
        let new = State { keys: Some(Arc::new(keys)), ..State::default() };
        let old = self.with_state(|state| std::mem::replace(state, new));
        if is_empty && old.keys.is_none_or(|keys| !keys.is_empty()) {
            tracing::error!(
                "the identity provider has no RSA, P-256, P-384, P-521 or Ed25519 key for signatures"
            );
        } else if old.failures > 0 {
            tracing::info!("fetched the keys of the identity provider");
        }
    }

    /// How long after the last attempt the next one is due. Milliseconds.
    #[must_use]
    pub fn interval_ms(&self) -> u64 {
        let KeySettings { refresh_ms, backoff_ms, backoff_ms_max, .. } = self.settings;
        let regular = refresh_ms.max(INTERVAL_MS_MIN);
        match self.with_state(|state| (state.failures, state.has_missed_key)) {
            _ if self.is_file() => INTERVAL_MS_MIN,
            (0, false) => regular,
            (0, true) => {
                regular.min(self.rules.unknown_key_interval_ms.unwrap_or(UNKNOWN_KEY_INTERVAL_MS))
            }
            (count, _) => {
                backoff_ms.saturating_mul(2_u64.saturating_pow(count - 1)).min(backoff_ms_max)
            }
        }
    }

    /// The claims of a token that one of the current keys has signed.
    pub(super) fn signed_claims(&self, token: &str) -> Result<Fields, Rejection> {
        let keys = self.with_state(|it| it.keys.clone().ok_or_else(|| it.cause.clone()));
        let claims = signed_claims(token, &*keys.map_err(Rejection::NoKeys)?);
        if matches!(claims, Err(Rejection::UnknownKey(_))) {
            self.with_state(|state| state.has_missed_key = true);
        }
        claims
    }
}
