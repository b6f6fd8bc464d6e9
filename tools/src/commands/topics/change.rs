//! Creates topics, adds partitions and deletes topics.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use millrace_client::admin::CONTROLLER_TIMEOUT_MS;
use millrace_client::cluster::Cluster;
use millrace_client::metadata::TopicSelection;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsRequestAssignment, CreatePartitionsRequestTopic,
};

use super::TopicsArgs;
use crate::commands::error::{CommandError, invalid};
use crate::commands::java_values::split;
use crate::output::Output;

/// How long to wait for all brokers to know of a change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn create(
    args: &TopicsArgs,
    cluster: &mut Cluster,
    out: &mut Output<'_>,
) -> Result<(), CommandError> {
    let name = args.topic.clone().unwrap_or_default();
    let assignment = assignment_of(args)?;
    let configs = args.config.iter().map(|pair| match pair.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => invalid(
            "requirement failed: Invalid topic config: all configs to be added must be in the format \"key=val\".",
        ),
    });
    let configs = configs.collect::<Result<Vec<_>, _>>()?;
    if name.contains(['.', '_']) {
        writeln!(
            out,
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
             To avoid issues it is best to use either, but not both."
        )?;
    }
    let replicas = match args.replication_factor.map(i16::try_from) {
        None => -1,
        Some(Ok(replicas @ 1..)) => replicas,
        Some(_) => return invalid("The replication factor must be between 1 and 32767 inclusive"),
    };
    if args.partitions.is_some_and(|count| count < 1) {
        return invalid("The partitions must be greater than 0");
    }
    out.extend("topics", [&name]);
    out.set("created", false);
    let created = cluster.retry_with_controller(|client| match &assignment {
        Some(assignment) => client.create_assigned_topic(&name, assignment, &configs),
        None => client.create_topic(&name, args.partitions.unwrap_or(-1), replicas, &configs),
    });
    match created {
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            return Ok(());
        }
        created => created?,
    }
    wait_for_brokers(cluster, std::slice::from_ref(&name), |partitions| partitions > 0);
    out.set("created", true);
    Ok(out.line(format!("Created topic {name}."))?)
}

pub(super) fn add_partitions(
    args: &TopicsArgs,
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<(), CommandError> {
    let count = args.partitions.unwrap_or_default();
    let assignment = assignment_of(args)?;
    let topic = |name: &String| {
        // The flag also lists the partitions that exist.
        let existing = cluster.last_metadata().partitions(name).len();
        let assignments = assignment.as_ref().map(|all| {
            let added = all.iter().skip(existing);
            added
                .map(|brokers| CreatePartitionsRequestAssignment { broker_ids: brokers.clone() })
                .collect()
        });
        CreatePartitionsRequestTopic { name: name.into(), count, assignments }
    };
    let request = CreatePartitionsRequest {
        topics: topics.iter().map(topic).collect(),
        timeout_ms: CONTROLLER_TIMEOUT_MS,
        validate_only: false,
    };
    cluster.retry_with_controller(|client| {
        client.request(&request)?.results.iter().try_for_each(|result| {
            let what = format!("adding partitions to `{}`", result.name);
            check_error_code(&what, result.error_code, result.error_message.as_ref())
        })
    })?;
    wait_for_brokers(cluster, topics, |partitions| partitions >= count as usize);
    Ok(())
}

pub(super) fn delete(cluster: &mut Cluster, topics: &[String]) -> Result<(), CommandError> {
    let results: Vec<_> = topics
        .iter()
        .map(|name| cluster.retry_with_controller(|client| client.delete_topic(name)))
        .collect();
    results.into_iter().collect::<Result<(), _>>()?;
    wait_for_brokers(cluster, topics, |partitions| partitions == 0);
    Ok(())
}

/// Waits until each broker reports an expected number of partitions. Otherwise the next command of a script, which starts
/// within milliseconds, may reach a broker that does not know of the change.
fn wait_for_brokers(cluster: &mut Cluster, topics: &[String], is_expected: impl Fn(usize) -> bool) {
    let nodes = cluster.last_metadata().nodes.clone();
    let waited = cluster.retry_for(PROPAGATION_TIMEOUT, |cluster| {
        for node in &nodes {
            let known = cluster.with_broker(&node.address, |client| {
                client.cluster_metadata(TopicSelection::Named(topics))
            });
            if known.is_ok_and(|known| {
                !topics.iter().all(|name| is_expected(known.partitions(name).len()))
            }) {
                let what = format!("waiting for broker {}", node.id);
                return Err(RequestError::from_code(what, ErrorCode::UnknownTopicOrPartition));
            }
        }
        Ok(())
    });
    // The change has succeeded, even if a broker lags.
    drop(waited);
}

fn assignment_of(args: &TopicsArgs) -> Result<Option<Vec<Vec<i32>>>, CommandError> {
    args.replica_assignment.as_deref().filter(|it| !it.is_empty()).map(parse_assignment).transpose()
}

/// Parses `1:2,2:3`.
fn parse_assignment(text: &str) -> Result<Vec<Vec<i32>>, CommandError> {
    let mut partitions: Vec<Vec<i32>> = Vec::new();
    for (index, list) in split(text, ',').enumerate() {
        let Ok(brokers) =
            split(list, ':').map(|id| id.trim().parse()).collect::<Result<Vec<i32>, _>>()
        else {
            return invalid(format!("`{list}` is not a list of broker ids such as 1:2:3"));
        };
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = brokers.iter().find(|id| !seen.insert(**id)) {
            return invalid(format!(
                "Partition replica lists may not contain duplicate entries: {duplicate}"
            ));
        }
        if partitions.first().is_some_and(|first| first.len() != brokers.len()) {
            return invalid(format!(
                "Partition {index} has different replication factor: {brokers:?}"
            ));
        }
        partitions.push(brokers);
    }
    Ok(partitions)
}
