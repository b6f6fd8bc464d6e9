//! The steps with many connections, producers, groups, members or ACLs.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::offsets::commit_request;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_formats::record::builder::{BatchOptions, single_record};
use millrace_protocol::messages::create_acls::CreateAclsRequest;
use millrace_protocol::messages::{
    ConsumerGroupHeartbeatRequest, DeleteAclsRequest, DescribeAclsRequest, ListGroupsRequest,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::logs::{TOPIC, create, end_at};
use super::meter::{Meter, Stop};
use crate::clock::Clock;
use crate::command_error::CommandError;
use crate::restart::append_batch_to_each;
use crate::target::acls::acl;

/// The partitions that each producer writes to, and that each group commits.
const PARTITIONS: i32 = 20;
const ACLS_PER_REQUEST: usize = 10;

pub fn connections(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).map_err(|error| {
        CommandError::Other(format!("cannot raise the limit of open files: {error}"))
    })?;
    let mut all = Vec::new();
    for _ in 0..count {
        meter.send(|_| {
            let mut client = meter.connect()?;
            client.api_versions()?;
            all.push(client.into_parts());
            Ok(())
        })?;
    }
    meter.end("connect")?;
    drop(all);
    meter.end("close")
}

pub fn producers(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    let partitions = create(meter, PARTITIONS, &[])?;
    meter.skip()?;
    let (indexes, now_ms) = (Vec::from_iter(0..PARTITIONS), Clock::start().unix_ms(0));
    meter.send(|client| {
        (0..count).try_for_each(|_| {
            let (producer_id, producer_epoch) = client.init_producer_id()?;
            let options = BatchOptions {
                producer_id,
                producer_epoch,
                base_sequence: 0,
                ..Default::default()
            };
            let batch = single_record(options, now_ms, None, None).expect("an empty record fits");
            append_batch_to_each(client, TOPIC, &indexes, &batch)
        })
    })?;
    meter.end("write to 20 partitions")?;
    [Stop::Kill, Stop::Clean]
        .into_iter()
        .try_for_each(|stop| meter.restart(stop, |client| end_at(client, &partitions, count)))
}

/// Creates the topic of the coordinators, and waits until they have loaded it.
fn await_coordinators(meter: &mut Meter<'_>) -> Result<(), CommandError> {
    meter.wait("the coordinators", |client| {
        client.find_coordinator(TOPIC)?;
        has_groups(client, 0)
    })?;
    meter.skip().map(drop)
}

fn has_groups(client: &mut BlockingClient, count: usize) -> Result<bool, RequestError> {
    let listed = client.request(&ListGroupsRequest::default())?;
    check_error_code("listing groups", listed.error_code, None)?;
    Ok(listed.groups.len() == count)
}

pub fn groups(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    let offsets = create(meter, PARTITIONS, &[])?.into_iter().map(|it| (it, 0)).collect();
    await_coordinators(meter)?;
    meter.send(|client| {
        (0..count).try_for_each(|number| {
            let request = commit_request(&format!("group-{number}"), (-1, ""), &offsets);
            let topics = client.request(&request)?.topics;
            let mut outcomes = topics.iter().flat_map(|topic| &topic.partitions);
            outcomes.try_for_each(|it| check_error_code("committing", it.error_code, None))
        })
    })?;
    meter.end("commit 20 offsets")?;
    meter.restart(Stop::Clean, |client| has_groups(client, count))
}

/// The members of one group share as many partitions.
pub fn members(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    create(meter, count as i32, &[])?;
    await_coordinators(meter)?;
    for (step, member_epoch) in [("join", 0), ("leave", -1)] {
        meter.send(|client| {
            (0..count).try_for_each(|number| {
                let response = client.request(&ConsumerGroupHeartbeatRequest {
                    group_id: TOPIC.into(),
                    member_id: format!("member-{number}").into(),
                    member_epoch,
                    rebalance_timeout_ms: 300_000,
                    subscribed_topic_names: Some(vec![TOPIC.into()]),
                    topic_partitions: Some(Vec::new()),
                    ..Default::default()
                })?;
                check_error_code(
                    "a heartbeat",
                    response.error_code,
                    response.error_message.as_ref(),
                )
            })
        })?;
        meter.end(step)?;
    }
    Ok(())
}

pub fn acls(meter: &mut Meter<'_>, count: usize) -> Result<(), CommandError> {
    let all = Vec::from_iter((1..=count as u32).map(acl));
    meter.send(|client| {
        all.chunks(ACLS_PER_REQUEST).try_for_each(|some| {
            let outcomes = client.request(&CreateAclsRequest { creations: some.to_vec() })?.results;
            outcomes
                .iter()
                .try_for_each(|it| check_error_code("creating ACLs", it.error_code, None))
        })
    })?;
    meter.end("create, 10 at a time")?;
    meter.send(|client| {
        all.chunks(100 * ACLS_PER_REQUEST).try_for_each(|some| {
            let filters = some.iter().map(|it| DescribeAclsRequest {
                resource_type_filter: it.resource_type,
                resource_name_filter: Some(it.resource_name.clone()),
                pattern_type_filter: it.resource_pattern_type,
                principal_filter: Some(it.principal.clone()),
                host_filter: None,
                operation: it.operation,
                permission_type: it.permission_type,
            });
            let outcomes =
                client.request(&DeleteAclsRequest { filters: filters.collect() })?.filter_results;
            outcomes
                .iter()
                .try_for_each(|it| check_error_code("deleting ACLs", it.error_code, None))
        })
    })?;
    meter.end("delete, each by a filter")
}
