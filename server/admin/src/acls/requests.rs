//! The requests that read and change ACLs. A change reports what was done next to its error, because brokers treat each ACL alone.

use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::create_acls::{CreateAclsRequest, CreateAclsRequestCreation};
use millrace_protocol::messages::{DeleteAclsRequest, DescribeAclsRequest};

use super::{ANY, Acls, Entry, Pattern, bindings};
use crate::admin::Admin;

/// `None` matches everything.
fn filter(pattern: Option<&Pattern>, entry: Option<&Entry>) -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: pattern.map_or(ANY, |it| it.resource_type),
        resource_name_filter: pattern.map(|it| (&it.name).into()),
        pattern_type_filter: pattern.map_or(ANY, |it| it.pattern_type),
        principal_filter: entry.map(|it| (&it.principal).into()),
        host_filter: entry.map(|it| (&it.host).into()),
        operation: entry.map_or(ANY, |it| it.operation),
        permission_type: entry.map_or(ANY, |it| it.permission_type),
    }
}

/// The ACLs that one of the patterns selects. Without patterns, all ACLs.
pub fn describe(admin: &mut Admin, patterns: &[&Pattern]) -> Result<Acls, RequestError> {
    let filters = patterns.iter().copied().map(Some).chain(patterns.is_empty().then_some(None));
    let filters: Vec<_> = filters.map(|pattern| filter(pattern, None)).collect();
    admin.ask(|client| {
        let mut acls = Acls::new();
        for request in &filters {
            let response = client.request(request)?;
            check_error_code("listing ACLs", response.error_code, response.error_message.as_ref())?;
            for resource in response.resources {
                let pattern = Pattern {
                    resource_type: resource.resource_type,
                    name: resource.resource_name.into(),
                    pattern_type: resource.pattern_type,
                };
                acls.entry(pattern).or_default().extend(resource.acls.into_iter().map(|it| {
                    Entry {
                        principal: it.principal.into(),
                        host: it.host.into(),
                        operation: it.operation,
                        permission_type: it.permission_type,
                    }
                }));
            }
        }
        Ok(acls)
    })
}

/// Creates `acls`, and records each success in `created`.
pub fn create(admin: &mut Admin, acls: &Acls, created: &mut Acls) -> Result<(), RequestError> {
    let creations = bindings(acls).map(|(pattern, entry)| CreateAclsRequestCreation {
        resource_type: pattern.resource_type,
        resource_name: (&pattern.name).into(),
        resource_pattern_type: pattern.pattern_type,
        principal: (&entry.principal).into(),
        host: (&entry.host).into(),
        operation: entry.operation,
        permission_type: entry.permission_type,
    });
    let request = CreateAclsRequest { creations: creations.collect() };
    admin.ask(|client| {
        let mut outcome = Ok(());
        for ((pattern, entry), it) in bindings(acls).zip(client.request(&request)?.results) {
            let result = check_error_code("adding ACLs", it.error_code, it.error_message.as_ref());
            if result.is_ok() {
                created.entry(pattern.clone()).or_default().insert(entry.clone());
            }
            outcome = outcome.and(result);
        }
        outcome
    })
}

/// Deletes the ACLs that `acls` selects, and records each in `deleted`.
pub fn delete(admin: &mut Admin, acls: &Acls, deleted: &mut Acls) -> Result<(), RequestError> {
    let filters = acls.iter().flat_map(|(pattern, entries)| {
        let entries = entries.iter().map(Some).chain(entries.is_empty().then_some(None));
        entries.map(move |entry| filter(Some(pattern), entry))
    });
    let request = DeleteAclsRequest { filters: filters.collect() };
    let what = "removing ACLs";
    admin.ask(|client| {
        let mut outcome = Ok(());
        for found in client.request(&request)?.filter_results {
            outcome =
                outcome.and(check_error_code(what, found.error_code, found.error_message.as_ref()));
            for it in found.matching_acls {
                let result = check_error_code(what, it.error_code, it.error_message.as_ref());
                if result.is_ok() {
                    let pattern = Pattern {
                        resource_type: it.resource_type,
                        name: it.resource_name.into(),
                        pattern_type: it.pattern_type,
                    };
                    deleted.entry(pattern).or_default().insert(Entry {
                        principal: it.principal.into(),
                        host: it.host.into(),
                        operation: it.operation,
                        permission_type: it.permission_type,
                    });
                }
                outcome = outcome.and(result);
            }
        }
        outcome
    })
}
