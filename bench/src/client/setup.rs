//! Prepares a run: negotiates API versions, creates the topic, and reads the partition leaders and the configuration.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_client::admin::{ConfigResource, OffsetSpec};
use millrace_client::blocking_client::BlockingClient;
use millrace_client::error_code;
use millrace_client::metadata::Metadata;
use millrace_client::request_error::RequestError;
use millrace_protocol::ErrorCode;

use crate::clock::sleep;
use crate::terminal;
use crate::wire::{self, fetch, key, produce};

/// Timeout of requests that do not belong to the load.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time for all partitions of a new topic to get leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{address} supports {api} versions {offered}, but versions {low} to {high} are needed")]
    Version { address: String, api: &'static str, offered: String, low: i16, high: i16 },
    #[error("topic `{topic}` {problem}")]
    Topic { topic: String, problem: String },
}

#[derive(Clone, Debug)]
pub struct TopicSpec {
    pub name: String,
    /// The required number of partitions. `None` accepts an existing topic as it is.
    pub partitions: Option<i32>,
    /// Number of partitions if the topic is created and `partitions` is `None`.
    pub default_partitions: i32,
    pub create_if_missing: bool,
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
pub struct Target {
    pub bootstrap: String,
    pub cluster_id: Option<String>,
    pub produce_version: i16,
    pub fetch_version: i16,
    /// The addresses of all brokers.
    pub nodes: Vec<String>,
    /// Partitions by the address of their leader.
    pub partitions_by_leader: BTreeMap<String, Vec<i32>>,
    /// Empty if the broker does not allow reading them.
    pub broker_configs: BTreeMap<String, String>,
    pub topic_configs: BTreeMap<String, String>,
    pub topic_created: bool,
}

impl Target {
    pub fn partitions(&self) -> usize {
        self.partitions_by_leader.values().map(Vec::len).sum()
    }

    /// Keeps a topic that existed before. A failure is shown as a warning.
    pub fn delete_created_topic(&self, name: &str) {
        if self.topic_created
            && let Err(error) = self.connect().and_then(|mut client| client.delete_topic(name))
        {
            terminal::print_error(&format!("warning: cannot delete topic `{name}`: {error}"));
        }
    }

    /// Connects to the bootstrap broker.
    pub fn connect(&self) -> Result<BlockingClient, RequestError> {
        BlockingClient::connect(&self.bootstrap, &wire::settings(REQUEST_TIMEOUT))
    }
}

/// Connects to the first reachable address of `bootstrap` and prepares the topic.
/// `timeout` applies to each request, including the creation of the topic, and extends the wait for its leaders.
pub fn prepare(bootstrap: &str, spec: &TopicSpec, timeout: Duration) -> Result<Target, SetupError> {
    let mut client = BlockingClient::connect_any(bootstrap, &wire::settings(timeout))?;
    let address = client.address().to_owned();
    let offered = client.api_versions()?.clone();
    let negotiate = |api, name, (low, high): (i16, i16)| {
        let range = offered.get(&api).copied();
        match range {
            Some((from, to)) if from <= high && to >= low => Ok(to.min(high)),
            _ => Err(SetupError::Version {
                address: address.clone(),
                api: name,
                offered: range.map_or("none".into(), |(from, to)| format!("{from} to {to}")),
                low,
                high,
            }),
        }
    };
    let produce_version = negotiate(key::PRODUCE, "Produce", produce::VERSIONS)?;
    let fetch_version = negotiate(key::FETCH, "Fetch", fetch::VERSIONS)?;
    let topic_created = ensure_topic(&mut client, spec)?;
    let leaders_timeout = timeout.max(LEADERS_TIMEOUT);
    let metadata = wait_for_leaders(&mut client, spec, leaders_timeout)?;
    let partitions_by_leader = metadata.partitions_by_leader();
    wait_until_ready(&spec.name, &partitions_by_leader, leaders_timeout)?;
    let first_node = metadata.nodes.first().map_or(0, |node| node.id);
    // The configuration is informational, so a broker that does not allow reading it is accepted.
    let (mut broker_configs, mut topic_configs) = (BTreeMap::new(), BTreeMap::new());
    if offered.contains_key(&key::DESCRIBE_CONFIGS) {
        broker_configs =
            client.describe_configs(ConfigResource::Broker(first_node)).unwrap_or_default();
        topic_configs =
            client.describe_configs(ConfigResource::Topic(&spec.name)).unwrap_or_default();
    }
    Ok(Target {
        bootstrap: address,
        cluster_id: metadata.cluster_id,
        produce_version,
        fetch_version,
        nodes: metadata.nodes.into_iter().map(|node| node.address).collect(),
        partitions_by_leader,
        broker_configs,
        topic_configs,
        topic_created,
    })
}

/// Metadata may name the leader of a new partition before that broker serves it. Waits until each leader returns the
/// end offsets.
fn wait_until_ready(
    topic: &str,
    partitions_by_leader: &BTreeMap<String, Vec<i32>>,
    timeout: Duration,
) -> Result<(), SetupError> {
    for (address, partitions) in partitions_by_leader {
        let mut client = BlockingClient::connect(address, &wire::settings(timeout))?;
        retry_for(timeout, || client.list_offsets(topic, partitions, OffsetSpec::Latest))?;
    }
    Ok(())
}

/// A retriable error unless the condition holds.
pub fn require(condition: bool, what: &str) -> Result<(), RequestError> {
    let error = || RequestError::from_code(format!("waiting {what}"), ErrorCode::RequestTimedOut);
    condition.then_some(()).ok_or_else(error)
}

/// Repeats a request while the broker returns a retriable error.
pub fn retry<T>(request: impl FnMut() -> Result<T, RequestError>) -> Result<T, RequestError> {
    retry_for(LEADERS_TIMEOUT, request)
}

#[expect(clippy::disallowed_methods, reason = "a deadline while preparing, not a measurement")]
fn retry_for<T>(
    timeout: Duration,
    mut request: impl FnMut() -> Result<T, RequestError>,
) -> Result<T, RequestError> {
    let started = Instant::now();
    loop {
        match request() {
            Err(RequestError::ErrorResponse { code, .. })
                if error_code::is_retriable(code) && started.elapsed() < timeout =>
            {
                sleep(Duration::from_millis(20));
            }
            other => return other,
        }
    }
}

fn ensure_topic(client: &mut BlockingClient, spec: &TopicSpec) -> Result<bool, SetupError> {
    let metadata = client.metadata(&spec.name)?;
    if metadata.topic_error != error_code::UNKNOWN_TOPIC_OR_PARTITION {
        if let Some(wanted) = spec.partitions
            && metadata.topic_error == 0
            && metadata.leaders.len() != wanted as usize
        {
            return Err(SetupError::Topic {
                topic: spec.name.clone(),
                problem: format!(
                    "exists with {} partitions, not {wanted} (omit --partitions to use it as it is, or choose another --topic)",
                    metadata.leaders.len()
                ),
            });
        }
        return Ok(false);
    }
    if !spec.create_if_missing {
        return Err(SetupError::Topic {
            topic: spec.name.clone(),
            problem: "does not exist, and a run without producers does not create it".into(),
        });
    }
    let partitions = spec.partitions.unwrap_or(spec.default_partitions);
    match client.create_topic(&spec.name, partitions, spec.replication_factor, &spec.configs) {
        Err(RequestError::ErrorResponse { code: error_code::TOPIC_ALREADY_EXISTS, .. }) => {
            Ok(false)
        }
        other => Ok(other.map(|()| true)?),
    }
}

#[expect(clippy::disallowed_methods, reason = "a deadline while preparing, not a measurement")]
fn wait_for_leaders(
    client: &mut BlockingClient,
    spec: &TopicSpec,
    timeout: Duration,
) -> Result<Metadata, SetupError> {
    let started = Instant::now();
    loop {
        let metadata = client.metadata(&spec.name)?;
        let with_leader = metadata.leaders.values().filter(|leader| **leader >= 0).count();
        let wanted = spec.partitions.map_or(metadata.leaders.len(), |wanted| wanted as usize);
        if metadata.topic_error == 0 && with_leader >= wanted.max(1) {
            return Ok(metadata);
        }
        let is_permanent =
            metadata.topic_error != 0 && !error_code::is_retriable(metadata.topic_error);
        if is_permanent {
            return Err(SetupError::Topic {
                topic: spec.name.clone(),
                problem: format!("cannot be used: {}", error_code::name(metadata.topic_error)),
            });
        }
        if started.elapsed() > timeout {
            return Err(SetupError::Topic {
                topic: spec.name.clone(),
                problem: format!(
                    "has {with_leader} of {wanted} partitions with a leader after {} s ({})",
                    timeout.as_secs(),
                    error_code::name(metadata.topic_error)
                ),
            });
        }
        sleep(Duration::from_millis(20));
    }
}
