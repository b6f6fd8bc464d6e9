//! The requests that read and end transactions.

use std::collections::BTreeMap;

use millrace_client::blocking_client::BlockingClient;
use millrace_client::cluster::Cluster;
use millrace_client::partition::{NamedPartition, by_topic};
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::types::NodeId;
use millrace_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersRequestTopic,
    DescribeProducersResponseActiveProducer,
};
use millrace_protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponseTransaction,
};
use millrace_protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponseTransaction,
};
use millrace_protocol::messages::write_txn_markers::{
    WriteTxnMarkersRequest, WriteTxnMarkersRequestMarker, WriteTxnMarkersRequestTopic,
};
use millrace_protocol::{ApiKey, ErrorCode};

use crate::fan_out::{Outcomes, ask_each_broker, ask_leaders, require_version};

pub type Producer = DescribeProducersResponseActiveProducer;
pub type Transaction = DescribeTransactionsResponseTransaction;
pub type Listing = ListTransactionsResponseTransaction;

/// The transactional ids that match, by coordinator.
pub fn list(
    cluster: &mut Cluster,
    request: &ListTransactionsRequest,
) -> Result<BTreeMap<NodeId, Vec<Listing>>, RequestError> {
    ask_each_broker(cluster, |client| {
        if request.transactional_id_pattern.is_some() {
            require_version(client, ApiKey::ListTransactions, 2, "--transactional-id-pattern")?;
        } else if request.duration_filter >= 0 {
            require_version(client, ApiKey::ListTransactions, 1, "--duration-filter")?;
        }
        let mut response = client.request(request)?;
        check_error_code("listing transactions", response.error_code, None)?;
        let listings = &mut response.transaction_states;
        listings.sort_by(|a, b| a.transactional_id.as_str().cmp(b.transactional_id.as_str()));
        Ok(response.transaction_states)
    })
}

/// Sends requests to the coordinator of a transactional id. Also returns its node id.
fn ask_coordinator<T>(
    cluster: &mut Cluster,
    id: &str,
    request: impl Fn(&mut BlockingClient) -> Result<T, RequestError>,
) -> Result<(NodeId, T), RequestError> {
    cluster.retry(|cluster| {
        let node = cluster.with_any_broker(|client| client.find_transaction_coordinator(id))?;
        Ok((node.id, cluster.with_broker(&node.address, &request)?))
    })
}

/// The state of a transactional id, and its coordinator.
pub fn describe(cluster: &mut Cluster, id: &str) -> Result<(NodeId, Transaction), RequestError> {
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
    let what = format!("describing transactional id `{id}`");
    ask_coordinator(cluster, id, |client| {
        let Some(found) = client.request(&request)?.transaction_states.pop() else {
            return Err(RequestError::from_code(what.clone(), ErrorCode::UnknownServerError));
        };
        check_error_code(&what, found.error_code, None).map(|()| found)
    })
}

pub fn partitions_of(transaction: &Transaction) -> Vec<NamedPartition> {
    let mut partitions = Vec::new();
    for topic in &transaction.topics {
        partitions.extend(topic.partitions.iter().map(|it| NamedPartition::new(&topic.topic, *it)));
    }
    partitions.sort();
    partitions
}

/// Fences the producer. Its coordinator aborts the transaction, and refuses the request until that is complete.
pub fn terminate(cluster: &mut Cluster, id: &str) -> Result<(), RequestError> {
    let timeout = cluster.settings().connection().timeout;
    let fence = |client: &mut BlockingClient| match client.init_transactions(id, timeout) {
        Err(error) if error.code() == Some(ErrorCode::ConcurrentTransactions) => {
            let what = format!("waiting for the end of the transaction of `{id}`");
            Err(RequestError::from_code(what, ErrorCode::RequestTimedOut))
        }
        result => result,
    };
    ask_coordinator(cluster, id, fence).map(drop)
}

/// The producers of partitions, as their leaders or `broker` know them.
pub fn producers(
    cluster: &mut Cluster,
    partitions: &[NamedPartition],
    broker: Option<NodeId>,
) -> Result<Vec<(NamedPartition, Producer)>, RequestError> {
    let outcomes = ask_leaders(cluster, partitions, broker, &mut |client, partitions| {
        let topics = by_topic(partitions.iter().map(|it| (it, it.index)), |name, indexes| {
            DescribeProducersRequestTopic { name, partition_indexes: indexes }
        });
        let mut outcomes = Outcomes::new();
        for topic in client.request(&DescribeProducersRequest { topics })?.topics {
            for found in topic.partitions {
                let partition = NamedPartition::new(&topic.name, found.partition_index);
                let what = format!("describing the producers of {partition}");
                let result =
                    check_error_code(&what, found.error_code, found.error_message.as_ref());
                outcomes.insert(partition, result.map(|()| found.active_producers));
            }
        }
        Ok(outcomes)
    });
    let mut all = Vec::new();
    for (partition, outcome) in outcomes {
        let mut producers = outcome?;
        producers.sort_by_key(|it| it.producer_id);
        all.extend(producers.into_iter().map(|producer| (partition.clone(), producer)));
    }
    Ok(all)
}

/// Writes an abort marker to one partition, without the coordinator.
pub fn abort(
    cluster: &mut Cluster,
    partition: &NamedPartition,
    marker: WriteTxnMarkersRequestMarker,
) -> Result<(), RequestError> {
    let name = partition.topic.as_str().into();
    let topics =
        vec![WriteTxnMarkersRequestTopic { name, partition_indexes: vec![partition.index] }];
    let request =
        WriteTxnMarkersRequest { markers: vec![WriteTxnMarkersRequestMarker { topics, ..marker }] };
    let what = format!("aborting the transaction in {partition}");
    let outcomes = ask_leaders(cluster, std::slice::from_ref(partition), None, &mut |client, _| {
        let topics = client.request(&request)?.markers.into_iter().flat_map(|it| it.topics);
        let results = topics.flat_map(|topic| topic.partitions);
        Ok(results
            .map(|it| (partition.clone(), check_error_code(&what, it.error_code, None)))
            .collect())
    });
    outcomes.into_values().collect()
}
