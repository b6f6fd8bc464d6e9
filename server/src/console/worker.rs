//! Runs the jobs of the console on a shard, each as a task with a timeout.

use std::any::Any;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use millrace_config::BrokerConfig;
use millrace_console::host::{self, Credentials, HostError, THIS_BROKER, User};
use millrace_console::report::Query;
use millrace_formats::codec::{Reader, Records, Str};
use millrace_formats::types::{Nanos, NodeId, TimestampMs};
use millrace_io::event::race;
use millrace_metadata::MetadataImage;

use super::other_brokers::OtherBrokers;
use super::{login, reports};
use crate::api::authorization::{Operation, Resource};
use crate::api::relay::{self, RELAYED};
use crate::api::{Broker, Peer, RequestContext};
use crate::protocol::{ApiKey, RequestHeader};

/// A request fails if a quota would delay it for longer, because it occupies one of the console's few threads.
const PAUSE_MS_MAX: u64 = 1_500;

/// What a shard does for the console, and the type of the result.
pub(super) enum Job {
    /// The response, as [`Records`].
    Exchange { user: User, address: String, frame: Bytes },
    /// A [`User`].
    LogIn { listener: String, credentials: Credentials, address: SocketAddr },
    /// A `Vec<bool>`.
    Authorize {
        user: User,
        operation: host::Operation,
        resource: host::Resource,
        names: Vec<String>,
    },
    /// The encoded report of another broker, as [`Records`].
    Inspect { node: NodeId, query: Bytes },
    /// An `InventoryGuard`, which keeps partitions on their shards during a report.
    BeginInventory,
    /// The shard's part of a report.
    Report(Arc<Query>),
    /// The [`BrokerState`].
    State,
}

/// It has one type for all jobs, because each type of channel adds much code to the program.
pub(super) type JobResult = Result<Box<dyn Any + Send>, HostError>;

pub(super) struct Task {
    pub(super) job: Job,
    pub(super) timeout_ms: u64,
    pub(super) reply: SyncSender<JobResult>,
    /// Gone if the caller has given up.
    pub(super) waiter: Weak<()>,
}

pub(super) struct BrokerState {
    pub(super) image: Arc<MetadataImage>,
    /// With the settings that were changed at runtime.
    pub(super) config: Arc<BrokerConfig>,
    pub(super) cluster_id: Str,
    pub(super) now_ms: TimestampMs,
}

/// What a quota pauses instead of a connection: the requests of a principal to one API of a broker. An administrator who has sent too
/// many records can therefore still change the quota.
type PauseKey = (String, NodeId, ApiKey);

pub(super) struct Worker {
    broker: Rc<Broker>,
    others: OtherBrokers,
    pauses: RefCell<Vec<(PauseKey, Nanos)>>,
}

impl Worker {
    pub(super) fn new(broker: Rc<Broker>) -> Self {
        Self { others: OtherBrokers::new(Rc::clone(&broker)), broker, pauses: RefCell::default() }
    }

    pub(super) async fn run(self: Rc<Self>, task: Task) {
        let Task { job, timeout_ms, reply, waiter } = task;
        if waiter.strong_count() == 0 {
            return;
        }
        let env = self.broker.client.env();
        let timeout = async {
            env.sleep_until(env.now().plus_ms(timeout_ms)).await;
            Err(HostError::Unavailable(format!("no response within {timeout_ms} ms")))
        };
        drop(reply.try_send(race(Box::pin(self.perform(job)), timeout).await));
    }

    async fn perform(&self, job: Job) -> JobResult {
        let broker = &self.broker;
        let result: Box<dyn Any + Send> = match job {
            Job::Exchange { user, address, frame } => {
                Box::new(self.exchange(&user, &address, frame).await?)
            }
            Job::LogIn { listener, credentials, address } => {
                Box::new(login::log_in(broker, &listener, &credentials, address).await?)
            }
            Job::Authorize { user, operation, resource, names } => {
                let (peer, authorizer) = (self.peer(&user), broker.authorizer.as_ref());
                let is_allowed = |name: &String| {
                    authorizer.is_none_or(|it| {
                        it.is_allowed(&peer, operation_of(operation), resource_of(resource, name))
                    })
                };
                Box::new(names.iter().map(is_allowed).collect::<Vec<bool>>())
            }
            Job::Inspect { node, query } => Box::new(self.others.inspect(node, query).await?),
            Job::BeginInventory => Box::new(broker.client.begin_inventory().await),
            Job::Report(query) => Box::new(reports::of_shard(broker, &query).await),
            Job::State => Box::new(BrokerState {
                image: broker.image(),
                config: broker.current_config(),
                cluster_id: broker.cluster_id.clone(),
                now_ms: broker.client.env().wall_ms(),
            }),
        };
        Ok(result)
    }

    fn peer(&self, user: &User) -> Rc<Peer> {
        self.broker.console_peer(&user.principal, user.address, user.name_forms.clone())
    }

    async fn exchange(
        &self,
        user: &User,
        address: &str,
        frame: Bytes,
    ) -> Result<Records, HostError> {
        if frame.len() > self.broker.config.network.request_bytes_max {
            return Err(HostError::Unsupported(
                "the request exceeds socket.request.max.bytes".to_owned(),
            ));
        }
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::get(&mut body)
            .map_err(|error| HostError::Unsupported(error.to_string()))?;
        let node = self.destination(address, header.api)?;
        let key = (user.principal.clone(), node, header.api);
        self.wait_for_quota(&key).await?;
        let peer = self.peer(user);
        let processed = if node == self.broker.node_id() {
            let result = relay::process(&self.broker, &peer, frame).await;
            result.map_err(|error| HostError::Unavailable(error.to_string()))?
        } else {
            self.others.exchange(node, user, &RequestContext { header, peer }, body).await?
        };
        if processed.pause_ms > 0 {
            let until = self.broker.client.env().now().plus_ms(processed.pause_ms);
            self.pauses.borrow_mut().push((key, until));
        }
        Ok(processed.payload)
    }

    fn destination(&self, address: &str, api: ApiKey) -> Result<NodeId, HostError> {
        let is_specific =
            address != THIS_BROKER && (api == ApiKey::ApiVersions || RELAYED.contains(&api));
        let Some(cluster) = self.broker.config.cluster.as_ref().filter(|_| is_specific) else {
            return Ok(self.broker.node_id());
        };
        let image = self.broker.image();
        let found = image.cluster.brokers.values().filter(|it| !it.fenced).find(|broker| {
            let endpoint = broker.endpoint(&cluster.inter_broker_listener);
            endpoint.is_some_and(|it| format!("{}:{}", it.host, it.port) == address)
        });
        found.map(|it| it.id).ok_or_else(|| HostError::Unavailable("the broker is down".to_owned()))
    }

    async fn wait_for_quota(&self, key: &PauseKey) -> Result<(), HostError> {
        let env = self.broker.client.env();
        let now = env.now();
        self.pauses.borrow_mut().retain(|(_, until)| *until > now);
        let until = self.pauses.borrow().iter().filter(|it| it.0 == *key).map(|it| it.1).max();
        let Some(until) = until else { return Ok(()) };
        if until.ms_since(now) > PAUSE_MS_MAX {
            let (node, seconds) = (key.1, until.ms_since(now).div_ceil(1000));
            return Err(HostError::Throttled(format!(
                "you have exceeded your quota on broker {node} (try again in {seconds} s)"
            )));
        }
        env.sleep_until(until).await;
        Ok(())
    }
}

const fn operation_of(operation: host::Operation) -> Operation {
    match operation {
        host::Operation::Read => Operation::Read,
        host::Operation::Write => Operation::Write,
        host::Operation::Create => Operation::Create,
        host::Operation::Delete => Operation::Delete,
        host::Operation::Alter => Operation::Alter,
        host::Operation::Describe => Operation::Describe,
        host::Operation::DescribeConfigs => Operation::DescribeConfigs,
        host::Operation::AlterConfigs => Operation::AlterConfigs,
    }
}

const fn resource_of(resource: host::Resource, name: &str) -> Resource<'_> {
    match resource {
        host::Resource::Cluster => Resource::Cluster,
        host::Resource::Group => Resource::Group(name),
        host::Resource::Topic => Resource::Topic(name),
        host::Resource::TransactionalId => Resource::TransactionalId(name),
    }
}
