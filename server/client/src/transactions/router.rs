//! Finds the broker for a request over any [`Transport`], and repeats the request after errors that pass.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{FindCoordinatorRequest, Request};

use super::transport::Transport;
use crate::blocking_client::{INTERRUPT_GRACE, version_limit};
use crate::error_code;
use crate::metadata::{ClusterMetadata, TopicSelection};
use crate::partition::NamedPartition;
use crate::request_error::{RequestError, check_error_code};

const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// The broker that has to answer a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The leader of a partition.
    Leader(NamedPartition),
    /// The coordinator of a group.
    Group(String),
    /// The coordinator of a transactional id.
    Transaction(String),
}

/// Sends requests to leaders and coordinators.
pub struct Router<T> {
    pub(crate) transport: T,
    /// How long a request is repeated.
    pub(crate) retry_timeout: Duration,
    addresses: BTreeMap<Destination, String>,
    /// By topic. It outlasts the addresses, because it has the highest leader epochs.
    metadata: BTreeMap<String, ClusterMetadata>,
    /// Counts the attempts that have failed, but may have had an effect or may still have one.
    pub(crate) uncertain_attempts: u64,
}

impl<T: Transport> Router<T> {
    /// Does not connect yet.
    pub fn new(transport: T, retry_timeout: Duration) -> Self {
        Self {
            transport,
            retry_timeout,
            addresses: BTreeMap::new(),
            metadata: BTreeMap::new(),
            uncertain_attempts: 0,
        }
    }

    /// Sends a request until `error_code` finds no error in the response, or one that is final.
    pub async fn request<R: Request + Clone + 'static>(
        &mut self,
        (to, version_max): (&Destination, i16),
        request: &R,
        error_code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        self.retry(async |router| {
            let address = router.locate(to).await?;
            let response = router.transport.call(Some(&address), version_max, request).await?;
            check_error_code(R::API.spec().name, error_code(&response), None)?;
            Ok(response)
        })
        .await
    }

    /// Repeats `attempt` after errors that may pass, for the retry timeout or until shortly after an interrupt.
    pub(crate) async fn retry<Output>(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<Output, RequestError>,
    ) -> Result<Output, RequestError> {
        let (began, mut backoff) = (self.transport.elapsed(), BACKOFF_MIN);
        loop {
            let error = match attempt(self).await {
                Err(error) if can_retry(&error) => error,
                result => return result,
            };
            let is_busy = matches!(
                error.code(),
                Some(ErrorCode::ConcurrentTransactions | ErrorCode::UnstableOffsetCommit)
            );
            if !is_busy {
                self.forget_addresses();
                self.uncertain_attempts += 1;
            }
            let waited = self.transport.elapsed().saturating_sub(began);
            if waited >= self.retry_timeout
                || (self.transport.is_interrupted() && waited >= INTERRUPT_GRACE)
            {
                return Err(RequestError::TimedOut { waited, last: error.into() });
            }
            self.transport.sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    /// Makes the next requests look up their brokers again.
    pub(crate) fn forget_addresses(&mut self) {
        self.addresses.clear();
        // A broker that cannot reach the controllers still names itself as leader and coordinator.
        self.transport.switch_broker();
    }

    /// Returns the address of a broker. If it is not known, asks any broker.
    pub(crate) async fn locate(&mut self, to: &Destination) -> Result<String, RequestError> {
        if let Some(address) = self.addresses.get(to) {
            return Ok(address.clone());
        }
        let address = match to {
            Destination::Leader(partition) => {
                let request =
                    TopicSelection::Named(std::slice::from_ref(&partition.topic)).request();
                let response = self.ask_any(&request).await?;
                let metadata = self.metadata.entry(partition.topic.clone()).or_default();
                metadata.update(response.into());
                metadata.leader(partition)?.0.address.clone()
            }
            Destination::Group(group) => self.find_coordinator(group, 0).await?,
            Destination::Transaction(id) => self.find_coordinator(id, 1).await?,
        };
        self.addresses.insert(to.clone(), address.clone());
        Ok(address)
    }

    async fn find_coordinator(&mut self, key: &str, key_type: i8) -> Result<String, RequestError> {
        let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        let found = self.ask_any(&request).await?;
        let what = format!("finding the coordinator of `{key}`");
        check_error_code(&what, found.error_code, found.error_message.as_ref())?;
        Ok(format!("{}:{}", found.host, found.port))
    }

    /// Sends a request to any broker, once.
    async fn ask_any<R: Request + Clone + 'static>(
        &mut self,
        request: &R,
    ) -> Result<R::Response, RequestError> {
        self.transport.call(None, version_limit(R::API), request).await
    }
}

pub(crate) fn can_retry(error: &RequestError) -> bool {
    match error {
        RequestError::ErrorResponse { code, .. } => {
            error_code::is_retriable(*code) || *code == ErrorCode::ConcurrentTransactions.code()
        }
        _ => error.is_connection_error(),
    }
}

/// The error among the codes of several partitions that caused the others, or 0.
pub(crate) fn first_error(codes: impl Iterator<Item = i16>) -> i16 {
    let errors = codes.filter(|code| *code != 0);
    errors.min_by_key(|code| *code == ErrorCode::OperationNotAttempted.code()).unwrap_or(0)
}
