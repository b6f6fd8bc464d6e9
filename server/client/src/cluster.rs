//! Connections to the brokers of a cluster: finds the broker for a request, and retries after errors that pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_protocol::ErrorCode;

use crate::blocking_client::{BlockingClient, INTERRUPT_GRACE};
use crate::clock::{now, sleep};
use crate::connection_settings::ConnectionSettings;
use crate::error_code;
use crate::in_process::InProcess;
use crate::metadata::{ClusterMetadata, Node, TopicSelection};
use crate::properties::{ClientProperties, SettingError};
use crate::request_error::RequestError;
use crate::security::Security;

const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);
/// Error responses are normal for a moment, for example while a topic is created. The user sees those that last longer.
const WARNING_DELAY: Duration = Duration::from_secs(1);
/// The number of warnings that are remembered, so that they are not repeated.
const WARNINGS_MAX: usize = 100;

/// How to reach a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    bootstrap: Vec<String>,
    pub(crate) connection: ConnectionSettings,
    /// `default.api.timeout.ms`: how long to retry a request.
    pub api_timeout: Duration,
    retry_backoff: Duration,
    pub(crate) metadata_age_max: Duration,
    warn: fn(&str),
}

impl ClusterSettings {
    /// `bootstrap` is a comma-separated list, which replaces `bootstrap.servers`. `warn` shows a problem to the user.
    pub fn new(
        bootstrap: &str,
        connection: ConnectionSettings,
        warn: fn(&str),
        properties: &mut ClientProperties,
    ) -> Result<Self, SettingError> {
        properties.discard_addresses()?;
        let connection = connection.configured(properties)?;
        let mut millis = |key, default| Ok(properties.take_millis(key)?.unwrap_or(default));
        Ok(Self {
            bootstrap: parse_bootstrap(bootstrap)?,
            connection,
            api_timeout: millis("default.api.timeout.ms", Duration::from_secs(60))?,
            retry_backoff: millis("retry.backoff.ms", BACKOFF_MIN)?.max(Duration::from_millis(1)),
            metadata_age_max: millis("metadata.max.age.ms", METADATA_AGE_MAX)?,
            warn,
        })
    }

    /// For a client inside the broker that `brokers` knows as `bootstrap`. Sending a request waits for its response. An unreachable
    /// broker and an exceeded quota fail at once, and other errors are retried for `timeout`.
    pub fn in_process(
        brokers: Arc<dyn InProcess>,
        bootstrap: &str,
        client_id: &str,
        timeout: Duration,
    ) -> Self {
        Self {
            bootstrap: vec![bootstrap.to_owned()],
            connection: ConnectionSettings {
                client_id: client_id.to_owned(),
                timeout,
                is_interrupted: || false,
                security: Security { in_process: Some(brokers), ..Security::default() },
            },
            api_timeout: timeout,
            retry_backoff: BACKOFF_MIN,
            metadata_age_max: METADATA_AGE_MAX,
            warn: |_| {},
        }
    }

    const fn is_in_process(&self) -> bool {
        self.connection.security.in_process.is_some()
    }

    /// Replaces TLS and SASL, which [`new`](Self::new) takes from its properties.
    pub fn set_security(&mut self, security: Security) {
        self.connection.security = security;
    }

    /// How each connection is made.
    pub const fn connection(&self) -> &ConnectionSettings {
        &self.connection
    }
}

/// Splits a list of `host:port`. Like Kafka, accepts the name of a listener before an address, and an empty host for this machine.
pub fn parse_bootstrap(list: &str) -> Result<Vec<String>, SettingError> {
    let invalid =
        || SettingError(format!("`{list}` is not a list of brokers: expected host:port,host:port"));
    let mut addresses = Vec::new();
    for item in list.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let address = item.split_once("://").map_or(item, |(_, address)| address);
        let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
        let port: u16 = port.parse().map_err(|_| invalid())?;
        // Kafka allows brackets around any host.
        let host = if host.contains(':') { host } else { host.trim_matches(['[', ']']) };
        addresses.push(format!("{}:{port}", if host.is_empty() { "localhost" } else { host }));
    }
    if addresses.is_empty() { Err(invalid()) } else { Ok(addresses) }
}

/// Failures in close succession.
struct FailureStreak {
    began: Instant,
    retry_at: Instant,
    backoff: Duration,
}

/// A client of a cluster. It connects to brokers when it needs them.
pub struct Cluster {
    pub(crate) settings: ClusterSettings,
    /// Connections without requests in flight, by address.
    idle: BTreeMap<String, BlockingClient>,
    metadata: ClusterMetadata,
    coordinators: BTreeMap<String, Node>,
    /// Selects the broker for requests that any broker can answer. It advances when that broker fails.
    pub(crate) rotation: usize,
    /// No bootstrap address resolves, which Kafka's clients do not retry either.
    is_unresolvable: bool,
    /// No request waits beyond this time.
    pub(crate) deadline: Option<Instant>,
    streak: Option<FailureStreak>,
    warnings: BTreeSet<String>,
}

impl Cluster {
    /// Does not connect yet.
    pub fn new(settings: ClusterSettings) -> Self {
        Self {
            settings,
            idle: BTreeMap::new(),
            metadata: ClusterMetadata::default(),
            coordinators: BTreeMap::new(),
            rotation: 0,
            is_unresolvable: false,
            deadline: None,
            streak: None,
            warnings: BTreeSet::new(),
        }
    }

    /// A client for another thread, which knows the same brokers and coordinators.
    pub(crate) fn with_own_connections(&self) -> Self {
        let metadata = ClusterMetadata { nodes: self.metadata.nodes.clone(), ..Default::default() };
        Self {
            metadata,
            coordinators: self.coordinators.clone(),
            ..Self::new(self.settings.clone())
        }
    }

    /// The settings with which it was created.
    pub const fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// How long [`retry`](Self::retry) repeats an attempt.
    pub const fn api_timeout(&self) -> Duration {
        self.settings.api_timeout
    }

    /// The result of the last [`refresh_metadata`](Self::refresh_metadata).
    pub fn last_metadata(&self) -> &ClusterMetadata {
        &self.metadata
    }

    /// Gets the brokers and the selected topics from any broker.
    pub fn refresh_metadata(&mut self, topics: TopicSelection<'_>) -> Result<(), RequestError> {
        let metadata = self.with_any_broker(|client| client.cluster_metadata(topics))?;
        if metadata.nodes.is_empty() {
            // A broker that is starting does not know itself yet.
            self.rotation += 1;
            return Err(RequestError::from_code(
                "finding brokers".into(),
                ErrorCode::LeaderNotAvailable,
            ));
        }
        let is_stale = self.metadata.update(metadata);
        self.rotation += usize::from(is_stale);
        Ok(())
    }

    /// Shortens a timeout to the time until the deadline.
    pub(crate) fn limit(&self, timeout: Duration) -> Duration {
        self.deadline.map_or(timeout, |end| timeout.min(end.saturating_duration_since(now())))
    }

    pub(crate) fn take_idle(&mut self, address: &str) -> Option<BlockingClient> {
        let mut client = self.idle.remove(address)?;
        client.is_open().then_some(client)
    }

    /// Returns an idle or a new connection, which the caller may [`release`](Self::release) for reuse.
    pub(crate) fn acquire(&mut self, address: &str) -> Result<BlockingClient, RequestError> {
        let timeout = self.limit(self.settings.connection.timeout);
        match self.take_idle(address) {
            Some(mut client) => client.set_timeout(timeout).map(|()| client),
            None => {
                let settings = ConnectionSettings { timeout, ..self.settings.connection.clone() };
                BlockingClient::connect(address, &settings)
            }
        }
    }

    pub(crate) fn release(&mut self, client: BlockingClient) {
        self.idle.insert(client.address().to_owned(), client);
    }

    /// Sends requests to the broker at `address`.
    pub fn with_broker<T>(
        &mut self,
        address: &str,
        request: impl FnOnce(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let mut client = self.acquire(address)?;
        let result = request(&mut client);
        if !result.as_ref().is_err_and(RequestError::is_connection_error) {
            self.release(client);
        }
        result
    }

    /// Tries the bootstrap addresses and the known brokers until one responds.
    pub fn with_any_broker<T>(
        &mut self,
        mut request: impl FnMut(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let known = self.metadata.nodes.iter().map(|node| &node.address);
        let others = known.filter(|address| {
            !self.settings.is_in_process() && !self.settings.bootstrap.contains(address)
        });
        let candidates: Vec<_> = self.settings.bootstrap.iter().chain(others).cloned().collect();
        let (mut failures, mut unresolved) = (0, 0);
        loop {
            match self.with_broker(&candidates[self.rotation % candidates.len()], &mut request) {
                Err(error) if error.is_connection_error() => {
                    self.rotation += 1;
                    failures += 1;
                    unresolved += usize::from(matches!(error, RequestError::Resolve { .. }));
                    self.is_unresolvable =
                        unresolved == candidates.len() && self.metadata.nodes.is_empty();
                    if failures == candidates.len() || self.limit(Duration::MAX).is_zero() {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    /// The coordinator of a group.
    pub fn coordinator(&mut self, group: &str) -> Result<Node, RequestError> {
        if let Some(node) = self.coordinators.get(group) {
            return Ok(node.clone());
        }
        let node = self.with_any_broker(|client| client.find_coordinator(group))?;
        self.coordinators.insert(group.to_owned(), node.clone());
        Ok(node)
    }

    /// Sends requests to the coordinator of a group. If they fail, the next call looks it up again.
    pub fn with_coordinator<T>(
        &mut self,
        group: &str,
        request: impl FnOnce(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let address = self.coordinator(group)?.address;
        let result = self.with_broker(&address, request);
        if result.as_ref().is_err_and(|error| self.can_retry(error)) {
            self.coordinators.remove(group);
        }
        result
    }

    /// Sends requests to the controller, and repeats them while it is unreachable or moves. Its other errors are final.
    pub fn retry_with_controller(
        &mut self,
        mut request: impl FnMut(&mut BlockingClient) -> Result<(), RequestError>,
    ) -> Result<(), RequestError> {
        self.retry(|cluster| {
            let address = cluster.controller_address()?;
            match cluster.with_broker(&address, &mut request) {
                Err(error) if error.is_connection_error() => Err(error),
                Err(error) if error.code() == Some(ErrorCode::NotController) => Err(error),
                result => Ok(result),
            }
        })?
    }

    fn controller_address(&mut self) -> Result<String, RequestError> {
        if self.settings.is_in_process() {
            // The broker forwards the request.
            return Ok(self.settings.bootstrap[0].clone());
        }
        self.refresh_metadata(TopicSelection::Named(&[]))?;
        let controller = self.metadata.node(self.metadata.controller_id).ok_or_else(|| {
            RequestError::from_code("finding the controller".into(), ErrorCode::NotController)
        })?;
        Ok(controller.address.clone())
    }

    /// Repeats `attempt` after errors that may pass, for `default.api.timeout.ms`.
    pub fn retry<T>(
        &mut self,
        attempt: impl FnMut(&mut Self) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        self.retry_for(self.settings.api_timeout, attempt)
    }

    /// Repeats `attempt` after errors that may pass, for `timeout` or until shortly after an interrupt.
    pub fn retry_for<T>(
        &mut self,
        timeout: Duration,
        mut attempt: impl FnMut(&mut Self) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        let began = now();
        let outer = self.deadline.replace(began + timeout);
        let result = loop {
            if (self.settings.connection.is_interrupted)() {
                self.deadline = Some(now() + self.limit(INTERRUPT_GRACE));
            }
            match attempt(self) {
                Err(error) if self.can_retry(&error) => {
                    let backoff = self.backoff_after(&error);
                    sleep(self.limit(backoff));
                    // An attempt without time for a response would hide the cause behind its own timeout.
                    if self.limit(BACKOFF_MIN) < BACKOFF_MIN {
                        break Err(RequestError::TimedOut {
                            waited: now() - began,
                            last: error.into(),
                        });
                    }
                }
                result => break result,
            }
        };
        self.deadline = outer;
        result
    }

    pub(crate) fn can_retry(&self, error: &RequestError) -> bool {
        let is_lasting =
            error.is_connection_error() || error.code() == Some(ErrorCode::ThrottlingQuotaExceeded);
        match error {
            _ if is_lasting && self.settings.is_in_process() => false,
            RequestError::ErrorResponse { code, .. } => error_code::is_retriable(*code),
            _ => error.is_connection_error() && !self.is_unresolvable,
        }
    }

    /// Sets the time of the next attempt unless one is pending. Returns the error if it does not pass.
    pub(crate) fn postpone(
        &mut self,
        retry_at: &mut Instant,
        error: RequestError,
    ) -> Result<(), RequestError> {
        if !self.can_retry(&error) {
            return Err(error);
        }
        if now() >= *retry_at {
            *retry_at = now() + self.backoff_after(&error);
        }
        Ok(())
    }

    /// Returns how long to wait before the next attempt, and warns if the user should know of the error.
    pub(crate) fn backoff_after(&mut self, error: &RequestError) -> Duration {
        let first = self.settings.retry_backoff;
        let (began, backoff) = match self.streak.take() {
            Some(streak) if now() < streak.retry_at + WARNING_DELAY => {
                (streak.began, (streak.backoff * 2).min(BACKOFF_MAX).max(first))
            }
            _ => (now(), first),
        };
        self.streak = Some(FailureStreak { began, retry_at: now() + backoff, backoff });
        let is_ending =
            (self.settings.connection.is_interrupted)() || self.limit(backoff).is_zero();
        if !is_ending && (error.is_connection_error() || now() >= began + WARNING_DELAY) {
            self.warn(format!("{error}; retrying"));
        }
        backoff
    }

    /// Shows a warning unless it was shown recently.
    pub(crate) fn warn(&mut self, text: String) {
        if self.warnings.len() == WARNINGS_MAX {
            self.warnings.clear();
        }
        if !self.warnings.contains(&text) {
            (self.settings.warn)(&text);
            self.warnings.insert(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_addresses_are_read_like_kafka_reads_them() {
        let addresses = parse_bootstrap("a:1, PLAINTEXT://b:2,:3,[::1]:4,").unwrap();
        assert_eq!(addresses, ["a:1", "b:2", "localhost:3", "[::1]:4"]);
        for invalid in ["", ",", "localhost", "a:1,b", "a:65536", "a:x"] {
            assert!(parse_bootstrap(invalid).is_err(), "{invalid}");
        }
    }
}
