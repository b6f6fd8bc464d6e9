//! The broker as the console's threads see it. Nothing here runs on a shard.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millrace_config::BrokerConfig;
use millrace_console::host::{Credentials, Host, HostError, Operation, Resource, User};
use millrace_console::report::{Answer, Query, Topology};
use millrace_formats::codec::Records;
use millrace_formats::types::ShardId;

use super::queues::{ConsoleQueues, SHARD_TIMEOUT};
use super::worker::{BrokerState, Job};
use super::{login, reports};

/// The most names that a shard authorizes before it serves clients again.
const NAMES_PER_JOB: usize = 256;
/// How long another broker may take for a report, with the time to connect.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a login may take, without the delays after failures.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of mechanisms that check a password.
const LOGIN_ATTEMPTS_MAX: u64 = 3;

/// Returns the host of the console, and the queues that the shards have to serve. Users log in as on `login_listener`.
pub(crate) fn connect(
    config: &Arc<BrokerConfig>,
    shards: ShardId,
    login_listener: Option<String>,
) -> (Arc<dyn Host>, ConsoleQueues) {
    let queues = ConsoleQueues::new(shards);
    let host = BrokerHost {
        config: Arc::clone(config),
        queues: queues.clone(),
        login_listener: login_listener.unwrap_or_default(),
        turn: AtomicUsize::new(0),
    };
    (Arc::new(host), queues)
}

struct BrokerHost {
    config: Arc<BrokerConfig>,
    queues: ConsoleQueues,
    login_listener: String,
    turn: AtomicUsize,
}

impl BrokerHost {
    fn next_shard(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Always asks the same shard, so that the metadata never goes back.
    fn state(&self) -> Result<BrokerState, HostError> {
        self.queues.call(0, Job::State, SHARD_TIMEOUT)
    }

    /// Fails if the listener would now refuse a connection from this address.
    fn admit(&self, address: SocketAddr) -> Result<BrokerState, HostError> {
        let state = self.state()?;
        self.config
            .console
            .check_client(&state.config, address.ip())
            .map_err(HostError::Unavailable)?;
        Ok(state)
    }
}

impl Host for BrokerHost {
    fn exchange(
        &self,
        user: &User,
        address: &str,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, HostError> {
        // One shard has all requests of a user to a broker, and so knows when a quota allows the next one.
        let shard = user.principal.bytes().chain(address.bytes()).map(usize::from).sum();
        let job = Job::Exchange { user: user.clone(), address: address.to_owned(), frame };
        self.queues.call(shard, job, timeout).map(Records::into_bytes)
    }

    fn log_in(&self, credentials: &Credentials, address: SocketAddr) -> Result<User, HostError> {
        self.admit(address)?;
        let (listener, credentials) = (self.login_listener.clone(), credentials.clone());
        let delays = Duration::from_millis(self.config.sasl.failure_delay_ms * LOGIN_ATTEMPTS_MAX);
        // Another shard could know a new credential before the one that `is_valid` asks.
        self.queues.call(0, Job::LogIn { listener, credentials, address }, LOGIN_TIMEOUT + delays)
    }

    fn is_valid(&self, user: &User) -> Result<bool, HostError> {
        let BrokerState { image, now_ms, .. } = self.admit(user.address)?;
        let current =
            user.scram.as_ref().and_then(|it| login::scram_digest(&image, it.0, &user.principal));
        Ok(current == user.scram && user.expires_ms.is_none_or(|end| now_ms < end))
    }

    fn permitted(
        &self,
        user: &User,
        operation: Operation,
        resource: Resource,
        names: &[&str],
    ) -> Result<Vec<bool>, HostError> {
        if self.config.authorizer.is_none() {
            return self.queues.running().map(|_| vec![true; names.len()]);
        }
        let mut results = Vec::with_capacity(names.len());
        for chunk in names.chunks(NAMES_PER_JOB) {
            let names = chunk.iter().map(|name| (*name).to_owned()).collect();
            let job = Job::Authorize { user: user.clone(), operation, resource, names };
            results.append(&mut self.queues.call(self.next_shard(), job, SHARD_TIMEOUT)?);
        }
        Ok(results)
    }

    fn inspect(&self, node: i32, query: &Query) -> Result<Answer, HostError> {
        if node == self.config.node_id {
            return self.queues.report(query);
        }
        let job = Job::Inspect { node, query: query.encode().into() };
        // Each shard has its own connections, so only one asks this broker.
        let report: Records =
            self.queues.call(node.unsigned_abs() as usize, job, REMOTE_TIMEOUT)?;
        Answer::decode(&report.into_bytes()).map_err(|_malformed| {
            HostError::Unsupported(format!("cannot read the report of broker {node}"))
        })
    }

    fn topology(&self) -> Result<Topology, HostError> {
        let state = self.state()?;
        Ok(reports::topology(&state.image, &self.config, &state.cluster_id))
    }
}
