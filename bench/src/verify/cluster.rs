//! Connections to the leaders of a topic. Reconnects and refreshes the metadata after errors.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::error_code;
use millrace_client::request_error::RequestError;

use crate::clock::{Clock, sleep};
use crate::sys;
use crate::wire;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum and maximum.
const RECONNECT_BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

pub struct ClusterClient {
    bootstrap: String,
    topic: String,
    /// How long to retry without a success.
    retry_timeout: Duration,
    clock: Clock,
    connections: BTreeMap<String, BlockingClient>,
    partitions_by_leader: BTreeMap<String, Vec<i32>>,
    backoff: Duration,
    last_success_ns: u64,
    pub reconnects: u64,
}

impl ClusterClient {
    /// Does not connect yet.
    pub fn new(bootstrap: &str, topic: &str, retry_timeout: Duration) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            topic: topic.into(),
            retry_timeout,
            clock: Clock::start(),
            connections: BTreeMap::new(),
            partitions_by_leader: BTreeMap::new(),
            backoff: RECONNECT_BACKOFF.0,
            last_success_ns: 0,
            reconnects: 0,
        }
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// According to the last metadata.
    pub fn partitions_by_leader(&self) -> &BTreeMap<String, Vec<i32>> {
        &self.partitions_by_leader
    }

    /// The address of the leader, according to the last metadata.
    pub fn leader(&self, partition: i32) -> Option<String> {
        let mut leaders = self.partitions_by_leader.iter();
        leaders
            .find(|(_, partitions_by_leader)| partitions_by_leader.contains(&partition))
            .map(|(address, _)| address.clone())
    }

    /// A connection to `address`.
    pub fn connection(&mut self, address: &str) -> Result<&mut BlockingClient, RequestError> {
        if !self.connections.contains_key(address) {
            let client = BlockingClient::connect(address, &wire::settings(RESPONSE_TIMEOUT))?;
            self.connections.insert(address.to_owned(), client);
        }
        self.connections.get_mut(address).ok_or_else(|| RequestError::Connect {
            address: address.to_owned(),
            source: std::io::ErrorKind::NotConnected.into(),
        })
    }

    /// Resets the backoff and the retry timeout.
    pub fn record_success(&mut self) {
        self.backoff = RECONNECT_BACKOFF.0;
        self.last_success_ns = self.clock.now_ns();
    }

    /// Waits and refreshes the metadata after an error, with new connections if one broke. Fails if the retry timeout
    /// has passed since the last success.
    pub fn recover(&mut self, cause: RequestError) -> Result<(), RequestError> {
        if !matches!(cause, RequestError::ErrorResponse { .. }) && !self.connections.is_empty() {
            self.connections.clear();
            self.reconnects += 1;
        }
        let mut last = cause;
        loop {
            let failing_ns = self.clock.now_ns() - self.last_success_ns;
            if failing_ns > self.retry_timeout.as_nanos() as u64 || sys::is_interrupted() {
                return Err(last);
            }
            sleep(self.backoff);
            self.backoff = (self.backoff * 2).min(RECONNECT_BACKOFF.1);
            match self.refresh_metadata() {
                Ok(()) => return Ok(()),
                Err(error) => last = error,
            }
        }
    }

    pub fn refresh_metadata(&mut self) -> Result<(), RequestError> {
        let metadata =
            BlockingClient::connect_any(&self.bootstrap, &wire::settings(RESPONSE_TIMEOUT))?
                .metadata(&self.topic)?;
        let partitions_by_leader = metadata.partitions_by_leader();
        if metadata.topic_error != 0 || partitions_by_leader.is_empty() {
            let code = match metadata.topic_error {
                0 => error_code::LEADER_NOT_AVAILABLE,
                code => code,
            };
            let what = format!("finding the leaders of topic `{}`", self.topic);
            return Err(RequestError::ErrorResponse { what, code, detail: String::new() });
        }
        self.partitions_by_leader = partitions_by_leader;
        Ok(())
    }

    /// Repeats a request until it succeeds or fails with an error that is not retriable.
    pub fn retry<T>(
        &mut self,
        mut request: impl FnMut(&mut Self) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        loop {
            match request(self) {
                Ok(value) => {
                    self.record_success();
                    return Ok(value);
                }
                Err(RequestError::ErrorResponse { what, code, detail })
                    if !error_code::is_retriable(code) =>
                {
                    return Err(RequestError::ErrorResponse { what, code, detail });
                }
                Err(error) => self.recover(error)?,
            }
        }
    }
}
