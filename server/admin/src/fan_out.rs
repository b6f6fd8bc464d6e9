//! Sends a request to several brokers: to all of them, or to the leaders of partitions.

use std::collections::BTreeMap;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::error_code::{UNKNOWN_TOPIC_OR_PARTITION, is_retriable};
use millrace_client::metadata::{ClusterMetadata, TopicSelection};
use millrace_client::partition::NamedPartition;
use millrace_client::request_error::RequestError;
use millrace_formats::types::NodeId;
use millrace_protocol::{ApiKey, ErrorCode};

/// A broker handles a request at once, so a large one would delay its clients.
const PARTITIONS_PER_REQUEST_MAX: usize = 2_000;

/// A result for each partition.
pub type Outcomes<T> = BTreeMap<NamedPartition, Result<T, RequestError>>;
type PartitionRequest<'a, T> =
    dyn FnMut(&mut BlockingClient, &[NamedPartition]) -> Result<Outcomes<T>, RequestError> + 'a;

/// The responses of all running brokers, by their ids. After an error that may pass, all are asked again.
pub fn ask_each_broker<T>(
    cluster: &mut Cluster,
    request: impl Fn(&mut BlockingClient) -> Result<T, RequestError>,
) -> Result<BTreeMap<NodeId, T>, RequestError> {
    cluster.retry(|cluster| {
        cluster.refresh_metadata(TopicSelection::Named(&[]))?;
        let nodes = cluster.last_metadata().nodes.clone();
        nodes.iter().map(|it| Ok((it.id, cluster.with_broker(&it.address, &request)?))).collect()
    })
}

/// Gets the metadata with which [`ask_leaders`] begins.
pub fn find_leaders(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
) -> Result<(), RequestError> {
    cluster.retry(|cluster| refresh(cluster, partitions))
}

fn refresh(cluster: &mut Cluster, partitions: &[NamedPartition]) -> Result<(), RequestError> {
    let mut topics: Vec<_> = partitions.iter().map(|it| it.topic.clone()).collect();
    topics.sort();
    topics.dedup();
    cluster.refresh_metadata(TopicSelection::Named(&topics))
}

/// Asks the leader of each partition, or `broker`, beginning with the last metadata. Partitions whose errors may pass are repeated until
/// the timeout. A partition or a broker that the metadata lacks fails at once.
pub fn ask_leaders<T>(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    broker: Option<NodeId>,
    request: &mut PartitionRequest<'_, T>,
) -> Outcomes<T> {
    let (mut outcomes, mut pending, mut is_stale) = (Outcomes::new(), partitions.to_vec(), false);
    let result = cluster.retry(|cluster| {
        if std::mem::replace(&mut is_stale, true) {
            refresh(cluster, partitions)?;
        }
        let mut by_address: BTreeMap<String, Vec<NamedPartition>> = BTreeMap::new();
        let mut failed = Vec::new();
        for partition in std::mem::take(&mut pending) {
            match address_for(cluster.last_metadata(), &partition, broker) {
                Ok(address) => by_address.entry(address).or_default().push(partition),
                Err(error) if error.code() == Some(ErrorCode::LeaderNotAvailable) => {
                    failed.push((partition, error));
                }
                Err(error) => drop(outcomes.insert(partition, Err(error))),
            }
        }
        for (address, led) in &by_address {
            for batch in led.chunks(PARTITIONS_PER_REQUEST_MAX) {
                let mut response = cluster.with_broker(address, |client| request(client, batch));
                for partition in batch.iter().cloned() {
                    match take_outcome(&mut response, &partition) {
                        Err(error) if may_pass(&error, broker) => failed.push((partition, error)),
                        outcome => drop(outcomes.insert(partition, outcome)),
                    }
                }
            }
        }
        let result = failed.first().map_or(Ok(()), |(_, error)| Err(copy(error)));
        for (partition, error) in failed {
            pending.push(partition.clone());
            outcomes.insert(partition, Err(error));
        }
        result
    });
    if let Err(error) = result {
        for partition in pending {
            outcomes.entry(partition).or_insert_with(|| Err(copy(&error)));
        }
    }
    outcomes
}

fn address_for(
    metadata: &ClusterMetadata,
    partition: &NamedPartition,
    broker: Option<NodeId>,
) -> Result<String, RequestError> {
    let leader = metadata.leader(partition);
    let Some(id) = broker else {
        return Ok(leader?.0.address.clone());
    };
    match (leader, metadata.node(id)) {
        (Err(error), _) if error.code() != Some(ErrorCode::LeaderNotAvailable) => Err(error),
        (_, Some(node)) => Ok(node.address.clone()),
        (_, None) => Err(unknown_broker(id)),
    }
}

pub fn unknown_broker(id: NodeId) -> RequestError {
    RequestError::ErrorResponse {
        what: format!("finding broker {id}"),
        code: ErrorCode::BrokerNotAvailable.code(),
        detail: ": it does not exist or is not running".into(),
    }
}

fn take_outcome<T>(
    response: &mut Result<Outcomes<T>, RequestError>,
    partition: &NamedPartition,
) -> Result<T, RequestError> {
    let outcome = response.as_mut().map_err(|error| copy(error))?.remove(partition);
    outcome.unwrap_or_else(|| {
        let what = format!("finding {partition} in the response");
        Err(RequestError::from_code(what, ErrorCode::UnknownServerError))
    })
}

/// A chosen broker that has no replica will not get one.
fn may_pass(error: &RequestError, broker: Option<NodeId>) -> bool {
    let lacks_replica = [UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::NotLeaderOrFollower.code()];
    let code = error.code().map(ErrorCode::code);
    code.is_some_and(|it| is_retriable(it) && !(broker.is_some() && lacks_replica.contains(&it)))
}

/// The failure of a request is that of each of its partitions.
fn copy(error: &RequestError) -> RequestError {
    if let RequestError::ErrorResponse { what, code, detail } = error {
        let (what, detail) = (what.clone(), detail.clone());
        return RequestError::ErrorResponse { what, code: *code, detail };
    }
    let code = match error {
        _ if error.is_connection_error() => ErrorCode::NetworkException,
        RequestError::Authentication { .. } => ErrorCode::SaslAuthenticationFailed,
        RequestError::Unsupported { .. } => ErrorCode::UnsupportedVersion,
        _ => ErrorCode::UnknownServerError,
    };
    let detail = format!(": {error}");
    RequestError::ErrorResponse { what: "the request".into(), code: code.code(), detail }
}

/// The newest version of an API that both sides know. It must be at least `needed`, because older ones would drop `option`.
pub fn require_version(
    client: &mut BlockingClient,
    api: ApiKey,
    needed: i16,
    option: &str,
) -> Result<i16, RequestError> {
    match client.api_versions()?.get(&api.code()) {
        Some(&(_, newest)) if newest >= needed => Ok(newest.min(api.spec().max)),
        _ => Err(RequestError::ErrorResponse {
            what: format!("the {} request", api.spec().name),
            code: ErrorCode::UnsupportedVersion.code(),
            detail: format!(": the node at {} is too old for {option}", client.address()),
        }),
    }
}

/// How long a broker may wait. It is less than the timeout of the client, so that the broker can say why it has given up.
pub fn broker_timeout_ms(cluster: &Cluster) -> i32 {
    (cluster.settings().connection().timeout.as_millis() / 2).try_into().unwrap_or(i32::MAX)
}
