//! Reads a cluster that may be unhealthy. All brokers are asked at once, and one that has failed is not asked again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsRequestResource, DescribeConfigsResponseConfig,
};
use millrace::protocol::messages::list_groups::ListGroupsResponseGroup;
use millrace::protocol::messages::{DescribeClusterRequest, ListGroupsRequest};
use millrace::protocol::{ApiKey, ErrorCode};
use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::{Cluster, parse_bootstrap};
use millrace_client::metadata::{ClusterMetadata, Node, TopicSelection};
use millrace_client::properties::SettingError;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_engine::metadata::configs::ResourceKind;
use millrace_engine::types::NodeId;

use super::admin::{Admin, AdminArgs};
use super::broker_dirs::{self, BrokerDir};
use super::connection::{ADMIN_CLIENT_ID, configure_cluster};
use super::findings::Report;
use super::quorum::{Locator, Quorum};

/// The default of `request.timeout.ms`. A node that takes longer is a finding.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const THREADS_MAX: usize = 256;
/// A broker handles a request at once, so a large one would delay its clients.
pub(super) const NAMES_PER_REQUEST_MAX: usize = 500;
/// Only a client that may describe any topic learns that this one does not exist.
const ABSENT_TOPIC: &str = "millrace-tools-permission-probe";
/// `Describe` in a set of authorized operations.
const DESCRIBE_BIT: i32 = 1 << 8;

pub(super) type ConfigEntries = Vec<DescribeConfigsResponseConfig>;
/// The result of each broker, or why it has none.
pub(super) type Responses<T> = BTreeMap<NodeId, Result<T, String>>;

/// A client that gives up early.
pub(super) fn impatient_admin(args: &AdminArgs) -> Result<Admin, SettingError> {
    let bootstrap = args.bootstrap_controller.as_ref().or(args.bootstrap_server.as_ref());
    let bootstrap = bootstrap.map_or("", String::as_str);
    let cluster =
        configure_cluster(bootstrap, ADMIN_CLIENT_ID, REQUEST_TIMEOUT, args.properties()?)?;
    let mut settings = cluster.settings().clone();
    settings.api_timeout = settings.connection().timeout;
    let locator = Locator::new(parse_bootstrap(bootstrap)?, args.bootstrap_controller.is_some());
    Ok(Admin { cluster: Cluster::new(settings), locator })
}

/// Runs `work` for all items at the same time.
pub(super) fn in_parallel<I: Send>(items: &mut [I], work: &(dyn Fn(&mut I) + Sync)) {
    let per_thread = items.len().div_ceil(THREADS_MAX).max(1);
    std::thread::scope(|scope| {
        for chunk in items.chunks_mut(per_thread) {
            scope.spawn(move || chunk.iter_mut().for_each(work));
        }
    });
}

/// A broker that is not fenced.
pub(super) struct Broker {
    pub node: Node,
    /// Why it is unreachable.
    pub failure: Option<String>,
    connection: Cluster,
}

pub(super) struct Survey<'a> {
    pub admin: &'a mut Admin,
    /// The broker that has described the cluster.
    address: String,
    pub metadata: ClusterMetadata,
    pub brokers: Vec<Broker>,
    /// Brokers that are registered or have replicas, but do not serve clients.
    pub fenced: BTreeSet<NodeId>,
    may_describe_cluster: bool,
}

impl<'a> Survey<'a> {
    pub(super) fn begin(admin: &'a mut Admin) -> Result<Self, RequestError> {
        let cluster = &mut admin.cluster;
        cluster.refresh_metadata(TopicSelection::All)?;
        let (address, described) = cluster.with_any_broker(|client| {
            let versions = client.api_versions()?.get(&ApiKey::DescribeCluster.code());
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                include_fenced_brokers: versions.is_some_and(|(_, newest)| *newest >= 2),
                ..Default::default()
            };
            // Kafka before 2.8 does not have this request.
            let described = versions.is_some().then_some(&request);
            Ok((client.address().to_owned(), described.map(|it| client.request(it)).transpose()?))
        })?;
        let metadata = cluster.last_metadata().clone();
        let partitions = metadata.topics.values().flat_map(|topic| &topic.partitions);
        let mut fenced: BTreeSet<_> =
            partitions.flat_map(|it| it.replica_nodes.iter().copied()).collect();
        fenced.extend(described.iter().flat_map(|it| &it.brokers).map(|it| it.broker_id));
        fenced.retain(|id| metadata.node(*id).is_none());
        let broker = |node: &Node| Broker {
            node: node.clone(),
            failure: None,
            connection: Cluster::new(cluster.settings().clone()),
        };
        let mut brokers: Vec<_> = metadata.nodes.iter().map(broker).collect();
        brokers.sort_by_key(|it| it.node.id);
        let may_describe_cluster =
            described.is_none_or(|it| it.cluster_authorized_operations & DESCRIBE_BIT != 0);
        Ok(Self { admin, address, metadata, brokers, fenced, may_describe_cluster })
    }

    pub(super) fn is_reachable(&self, id: NodeId) -> bool {
        self.brokers.iter().any(|it| it.node.id == id && it.failure.is_none())
    }

    /// Sends requests to the broker that has described the cluster.
    pub(super) fn ask<T>(
        &mut self,
        request: impl FnOnce(&mut BlockingClient) -> Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        self.admin.cluster.with_broker(&self.address, request)
    }

    pub(super) fn ask_each<T: Send>(
        &mut self,
        request: impl Fn(NodeId, &mut BlockingClient) -> Result<T, RequestError> + Sync,
    ) -> Responses<T> {
        let mut calls: Vec<_> = self.brokers.iter_mut().map(|it| (it, None)).collect();
        in_parallel(&mut calls, &|(broker, response)| {
            let Broker { node, failure: failure @ None, connection } = broker else { return };
            let result = connection.with_broker(&node.address, |client| request(node.id, client));
            match result {
                Err(error)
                    if error.is_connection_error()
                        || matches!(error, RequestError::Authentication { .. }) =>
                {
                    *failure = Some(error.to_string());
                }
                result => *response = Some(result.map_err(|error| error.to_string())),
            }
        });
        let responses = calls.into_iter().map(|(broker, response)| {
            let id = broker.node.id;
            let cause = || Err(broker.failure.clone().unwrap_or_default());
            (id, response.unwrap_or_else(cause).map_err(|cause| format!("broker {id}: {cause}")))
        });
        responses.collect()
    }

    pub(super) fn quorum(&mut self) -> Result<Quorum, RequestError> {
        Locator::new(vec![self.address.clone()], false).find_leader(&mut self.admin.cluster)
    }

    pub(super) fn log_dirs(&mut self) -> Responses<Vec<BrokerDir>> {
        self.ask_each(|_, client| broker_dirs::describe(client, None))
    }

    /// All settings of each broker, with their synonyms.
    pub(super) fn broker_configs(&mut self) -> Responses<ConfigEntries> {
        self.ask_each(|id, client| node_config(client, id))
    }

    /// The settings with these `keys`, or all of them, by topic.
    pub(super) fn topic_configs(
        &mut self,
        topics: &[String],
        keys: Option<&[&str]>,
        each: &mut dyn FnMut(String, ConfigEntries),
    ) -> Result<(), RequestError> {
        for batch in topics.chunks(NAMES_PER_REQUEST_MAX) {
            let found = self.ask(|client| configs(client, ResourceKind::TOPIC, batch, keys))?;
            found.into_iter().for_each(|(topic, entries)| each(topic, entries));
        }
        Ok(())
    }

    /// The groups that each broker coordinates.
    pub(super) fn groups(
        &mut self,
        check: &'static str,
        report: &mut Report,
    ) -> BTreeMap<NodeId, Vec<ListGroupsResponseGroup>> {
        if !self.may_describe_cluster {
            report.fail(check, "without Describe on the cluster, brokers list only some groups");
        }
        let listed = self.ask_each(|_, client| {
            let response = client.request(&ListGroupsRequest::default())?;
            check_error_code("listing groups", response.error_code, None).map(|()| response.groups)
        });
        listed.into_iter().filter_map(|(id, it)| Some((id, report.or_fail(check, it)?))).collect()
    }

    /// Brokers silently omit the topics that a client may not describe, but name them in their log directories.
    pub(super) fn check_hidden_topics(
        &mut self,
        dirs: &Responses<Vec<BrokerDir>>,
        check: &'static str,
        report: &mut Report,
    ) {
        let replicas = dirs.values().flatten().flatten().flat_map(|dir| &dir.replicas);
        let stored = replicas.map(|it| it.partition.topic.as_str());
        let unlisted: BTreeSet<_> =
            stored.filter(|name| !self.metadata.topics.contains_key(*name)).collect();
        let names = unlisted.into_iter().take(NAMES_PER_REQUEST_MAX).chain([ABSENT_TOPIC]);
        let names: Vec<_> = names.map(str::to_owned).collect();
        let found = self.ask(|client| client.cluster_metadata(TopicSelection::Named(&names)));
        let topics = report.or_fail(check, found).map(|it| it.topics).unwrap_or_default();
        if topics.values().any(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code()) {
            report.fail(check, "without Describe on all topics, brokers list only some of them");
        }
    }
}

/// All settings of the broker or controller `id`, to which `client` is connected.
pub(super) fn node_config(
    client: &mut BlockingClient,
    id: NodeId,
) -> Result<ConfigEntries, RequestError> {
    let found = configs(client, ResourceKind::BROKER, &[id.to_string()], None)?;
    Ok(found.into_iter().flat_map(|(_, entries)| entries).collect())
}

pub(super) fn config_value<'a>(entries: &'a ConfigEntries, name: &str) -> Option<&'a str> {
    entries.iter().find(|it| it.name == name)?.value.as_deref()
}

/// Omits topics that have been deleted meanwhile.
pub(super) fn configs(
    client: &mut BlockingClient,
    kind: ResourceKind,
    names: &[String],
    keys: Option<&[&str]>,
) -> Result<Vec<(String, ConfigEntries)>, RequestError> {
    let resources = names.iter().map(|name| DescribeConfigsRequestResource {
        resource_type: kind.0,
        resource_name: name.into(),
        configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).into()).collect()),
    });
    let response = client.request(&DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: kind == ResourceKind::BROKER,
        include_documentation: false,
    })?;
    let mut found = Vec::new();
    for result in response.results {
        if result.error_code != ErrorCode::UnknownTopicOrPartition.code() {
            let what = format!("reading the configuration of `{}`", result.resource_name);
            check_error_code(&what, result.error_code, result.error_message.as_ref())?;
            found.push((result.resource_name.into(), result.configs));
        }
    }
    Ok(found)
}
