//! ElectLeaders, versions 0 to 2.
//!
//! Elects the preferred leaders of partitions, or from version 1 also unclean leaders (KIP-460). Without a list of
//! partitions, all partitions are considered, and those that need no election are omitted from the response.

use std::collections::BTreeMap;

use millrace_formats::codec::Str;
use millrace_metadata::controller::ControllerError;
use millrace_metadata::controller::call::{ElectLeaders, ElectionResult};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::limits::{ELECTION_REPORTS_WAIT_MS, HEARTBEAT_CHECK_INTERVAL_MS};
use crate::protocol::messages::elect_leaders::{
    ElectLeadersResponsePartition, ElectLeadersResponseTopic,
};
use crate::protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    match elect(node, context, &request).await {
        Ok(results) => {
            let results = results.into_iter();
            let results = results.map(|r| (r.topic, r.partition, ApiError::from(&r.result)));
            response(0, results)
        }
        Err(error) => error_response(request, &error),
    }
}

/// Like Kafka, returns the error for the request and for every partition in it.
pub(super) fn error_response(
    request: ElectLeadersRequest,
    error: &ApiError,
) -> ElectLeadersResponse {
    let topics = request.topic_partitions.into_iter().flatten();
    let partitions = topics.flat_map(|topic| {
        let name = topic.topic.to_string();
        topic.partitions.into_iter().map(move |partition| (name.clone(), partition))
    });
    let results = partitions.map(|(topic, index)| (topic, index, error.clone()));
    response(error.code, results)
}

async fn elect(
    node: &NodeContext,
    context: &RequestContext,
    request: &ElectLeadersRequest,
) -> Result<Vec<ElectionResult>, ApiError> {
    node.authorize(context, Operation::Alter, Resource::Cluster).map_err(ApiError::from_code)?;
    let partitions = request.topic_partitions.as_ref().map(|topics| {
        let topics = topics.iter();
        topics.map(|topic| (topic.topic.to_string(), topic.partitions.clone())).collect()
    });
    let call = async |partitions| {
        let call = ElectLeaders { election_type: request.election_type, partitions };
        node.call_controller(call).await?.map_err(|error| ApiError::from(&error))
    };
    let env = node.client.env();
    let wait_ms = u64::try_from(request.timeout_ms / 2).unwrap_or(0).min(ELECTION_REPORTS_WAIT_MS);
    let deadline = env.now().plus_ms(wait_ms);
    let mut results: Vec<ElectionResult> = call(partitions).await?;
    let is_waiting =
        |it: &ElectionResult| matches!(it.result, Err(ControllerError::LogsNotReported));
    while results.iter().any(is_waiting) && env.now() < deadline {
        env.sleep_until(env.now().plus_ms(HEARTBEAT_CHECK_INTERVAL_MS)).await;
        let waiting = results.extract_if(.., |it| is_waiting(it));
        let again = waiting.map(|it| (it.topic, vec![it.partition])).collect();
        for mut repeated in call(Some(again)).await? {
            // The same reports may have let the controller elect a leader by itself.
            if matches!(repeated.result, Err(ControllerError::ElectionNotNeeded(_))) {
                repeated.result = Ok(());
            }
            results.push(repeated);
        }
    }
    Ok(results)
}

fn response(
    error_code: i16,
    results: impl Iterator<Item = (String, i32, ApiError)>,
) -> ElectLeadersResponse {
    let mut topics: BTreeMap<Str, Vec<_>> = BTreeMap::new();
    for (topic, partition_id, error) in results {
        let partition = ElectLeadersResponsePartition {
            partition_id,
            error_code: error.code,
            error_message: error.message,
        };
        topics.entry(topic.into()).or_default().push(partition);
    }
    let topics = topics
        .into_iter()
        .map(|(topic, partition_result)| ElectLeadersResponseTopic { topic, partition_result });
    ElectLeadersResponse {
        error_code,
        replica_election_results: topics.collect(),
        ..ElectLeadersResponse::default()
    }
}
