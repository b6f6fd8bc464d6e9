//! Which requests are administrative, and what the audit log says about them. It names settings and users, but never their values.

use std::collections::BTreeSet;

use millrace_formats::codec::{Frame, Message, Reader, Str, Wire};

use super::audit::Quoted;
use crate::api::{Outcome, RequestContext, ResponseFuture, Service};
use crate::protocol::ErrorCode;
use crate::protocol::frame::SIZE_BYTES;
use crate::protocol::header::get_response_header;
use crate::protocol::messages::{self as m, Request};

/// A line counts further subjects without naming them.
const SUBJECTS_MAX: usize = 100;

const RESOURCE_TYPES: &[&str] =
    &["Any", "Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User"];
const PATTERN_TYPES: &[&str] = &["Any", "Match", "Literal", "Prefixed"];
const PERMISSION_TYPES: &[&str] = &["Any", "Deny", "Allow"];
#[rustfmt::skip]
const OPERATIONS: &[&str] = &["Any", "All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction", "DescribeConfigs",
    "AlterConfigs", "IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit"];

macro_rules! administrative {
    ($($request:ident $name:ident $($validate_only:ident)? => $subjects:expr;)*) => {
        /// Logs the request when it ends, if it is administrative. `body` is its undecoded body.
        pub(in crate::api) fn audited(
            node: &Service,
            context: &RequestContext,
            body: &Reader,
            response: ResponseFuture,
        ) -> ResponseFuture {
            $(
                if context.header.api == m::$request::API
                    && let Ok($name) = m::$request::decode(context.version(), &mut body.clone())
                {
                    let subjects = list($subjects);
                    $(let subjects = if $name.$validate_only { format!("only validate {subjects}") } else { subjects };)?
                    return log_at_end(result::<m::$request>, node, context, subjects, response);
                }
            )*
            response
        }
    };
}

administrative! {
    AddRaftVoterRequest r => [format!("{} with directory {}", r.voter_id, r.voter_directory_id)].into_iter();
    AlterClientQuotasRequest r validate_only => r.entries.iter().map(|entry| {
        let parts = entry.entity.iter();
        list(parts.map(|part| format!("{}:{}", quoted(&part.entity_type), optional(part.entity_name.as_ref()))))
    });
    AlterConfigsRequest r validate_only =>
        r.resources.iter().map(|r| settings(r.resource_type, &r.resource_name, r.configs.iter().map(|c| &c.name)));
    AlterPartitionReassignmentsRequest r => r.topics.iter().map(|topic| quoted(&topic.name));
    AlterReplicaLogDirsRequest r => r.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| quoted(&topic.name));
    AlterShareGroupOffsetsRequest r => [quoted(&r.group_id)].into_iter();
    AlterUserScramCredentialsRequest r => r.deletions.iter().map(|one| format!("delete {}", quoted(&one.name)))
        .chain(r.upsertions.iter().map(|one| format!("set {}", quoted(&one.name))));
    CreateAclsRequest r => r.creations.iter().map(|c| {
        let codes = [c.permission_type, c.operation, c.resource_type, c.resource_pattern_type];
        acl(codes, [&c.principal, &c.host, &c.resource_name].map(Some))
    });
    CreateDelegationTokenRequest r => r.owner_principal_name.iter().map(|owner| format!("owner {}", quoted(owner)))
        .chain(r.renewers.iter().map(|renewer| format!("renewer {}", quoted(&renewer.principal_name))));
    CreatePartitionsRequest r validate_only => r.topics.iter().map(|topic| quoted(&topic.name));
    CreateTopicsRequest r validate_only => r.topics.iter().map(|topic| quoted(&topic.name));
    DeleteAclsRequest r => r.filters.iter().map(|f| {
        let codes = [f.permission_type, f.operation, f.resource_type_filter, f.pattern_type_filter];
        acl(codes, [&f.principal_filter, &f.host_filter, &f.resource_name_filter].map(Option::as_ref))
    });
    DeleteGroupsRequest r => r.groups_names.iter().map(quoted);
    DeleteRecordsRequest r => r.topics.iter().map(|topic| quoted(&topic.name));
    DeleteShareGroupOffsetsRequest r => [quoted(&r.group_id)].into_iter();
    DeleteTopicsRequest r => r.topic_names.iter().map(quoted)
        .chain(r.topics.iter().map(|topic| topic.name.as_ref().map_or_else(|| topic.topic_id.to_string(), quoted)));
    ElectLeadersRequest r => r.topic_partitions.iter().flatten().map(|topic| quoted(&topic.topic));
    ExpireDelegationTokenRequest r => [format!("after {} ms", r.expiry_time_period_ms)].into_iter();
    IncrementalAlterConfigsRequest r validate_only =>
        r.resources.iter().map(|r| settings(r.resource_type, &r.resource_name, r.configs.iter().map(|c| &c.name)));
    OffsetDeleteRequest r => [quoted(&r.group_id)].into_iter();
    RemoveRaftVoterRequest r => [format!("{} with directory {}", r.voter_id, r.voter_directory_id)].into_iter();
    RenewDelegationTokenRequest r => [format!("for {} ms", r.renew_period_ms)].into_iter();
    UnregisterBrokerRequest r => [r.broker_id.to_string()].into_iter();
    UnregisterControllerRequest r => [r.controller_id.to_string()].into_iter();
    UpdateFeaturesRequest r validate_only =>
        r.feature_updates.iter().map(|update| format!("{}={}", quoted(&update.feature), update.max_version_level));
}

fn quoted(text: &Str) -> String {
    Quoted(text).to_string()
}

fn optional(text: Option<&Str>) -> String {
    text.map_or_else(|| "null".to_owned(), quoted)
}

fn list(mut subjects: impl Iterator<Item = String>) -> String {
    let (mut listed, mut bytes) = (Vec::new(), 0);
    while listed.len() < SUBJECTS_MAX
        && bytes < 80 * SUBJECTS_MAX
        && let Some(subject) = subjects.next()
    {
        bytes += subject.len();
        listed.push(subject);
    }
    listed
        .extend(Some(subjects.count()).filter(|more| *more > 0).map(|more| format!("{more} more")));
    listed.join(", ")
}

fn settings<'a>(kind: i8, name: &Str, settings: impl Iterator<Item = &'a Str>) -> String {
    let kind = crate::api::incremental_alter_configs::kind_name(kind);
    format!("{kind} {} ({})", quoted(name), list(settings.map(quoted)))
}

fn acl([permission, operation, kind, pattern]: [i8; 4], texts: [Option<&Str>; 3]) -> String {
    let name = |names: &[&'static str], code: i8| {
        (1..).zip(names).find(|(number, _)| *number == code).map_or("Unknown", |(_, name)| *name)
    };
    let (permission, operation) = (name(PERMISSION_TYPES, permission), name(OPERATIONS, operation));
    let (kind, pattern) = (name(RESOURCE_TYPES, kind), name(PATTERN_TYPES, pattern));
    let [principal, host, resource] = texts.map(optional);
    format!("{permission} {principal} from {host} {operation} on {kind}:{pattern}:{resource}")
}

/// Writes the line when it is dropped, so that a client cannot avoid it by closing its connection.
struct Line {
    node: Service,
    context: RequestContext,
    subjects: String,
    result: Option<String>,
}

impl Drop for Line {
    fn drop(&mut self) {
        let result = self.result.as_deref().unwrap_or("unknown");
        let env = self.node.client.env();
        self.node.audit.administration(env, &self.context, &self.subjects, result);
    }
}

fn log_at_end(
    result: fn(i16, Frame) -> Option<String>,
    node: &Service,
    context: &RequestContext,
    subjects: String,
    response: ResponseFuture,
) -> ResponseFuture {
    let line = Line { node: node.clone(), context: context.clone(), subjects, result: None };
    Box::pin(async move {
        let mut line = line;
        let outcome = response.await;
        if let Outcome::Response(frame) = &outcome {
            line.result = result(line.context.version(), frame.clone());
        }
        outcome
    })
}

/// The errors in a response, which may come from the controllers.
fn result<R: Request>(version: i16, frame: Frame) -> Option<String> {
    let mut reader = Reader::trusted(frame.into_bytes().slice(SIZE_BYTES..));
    get_response_header(R::API, version, &mut reader).ok()?;
    let mut errors = BTreeSet::new();
    R::Response::decode(version, &mut reader).ok()?.visit_error_codes(false, &mut |code| {
        errors.extend(ErrorCode::from_code(code).filter(|_| code != 0).map(ErrorCode::name));
    });
    Some(if errors.is_empty() { "ok".to_owned() } else { Vec::from_iter(errors).join(",") })
}
