//! Creates and deletes access control entries.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use millrace_formats::types::Uuid;

use super::error::ControllerError;
use super::write_batch::WriteBatch;
use super::{CALL_RECORDS_MAX, Random, STRING_BYTES_MAX};
use crate::acl::{self, AclFilter, Hosts, content};
use crate::record::{AccessControlEntry, RemoveAccessControlEntry};

/// The `metadata.version` that allows ranges of addresses: 4.4-IV1.
const RANGES_LEVEL: i16 = 32;
/// From `TOPIC` to `USER`.
const RESOURCE_TYPES: RangeInclusive<i8> = 2..=7;
/// From `ALL` to `TWO_PHASE_COMMIT`.
const OPERATIONS: RangeInclusive<i8> = acl::ALL..=15;
/// Limits a reply in which many filters match the same entries.
const MATCHES_MAX: usize = 10 * CALL_RECORDS_MAX;

/// Adds the entries that do not exist yet. The controller chooses their ids.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateAcls(pub Vec<AccessControlEntry>);

/// Removes the entries that match any of the filters.
#[derive(Debug, Clone, PartialEq)]
pub struct DeleteAcls(pub Vec<AclFilter>);

/// The entries that a filter has matched.
pub type DeletedAcls = Result<Vec<Arc<AccessControlEntry>>, ControllerError>;

pub(super) fn create(
    batch: &mut WriteBatch,
    CreateAcls(entries): &CreateAcls,
    random: Random<'_>,
) -> Vec<Result<(), ControllerError>> {
    let level = batch.image().features.metadata_version();
    let results: Vec<_> = entries.iter().map(|entry| validate(entry, level)).collect();
    let valid =
        || entries.iter().zip(&results).filter_map(|(e, result)| result.is_ok().then_some(e));
    let existing = &batch.image().access.acls;
    let mut seen = BTreeSet::new();
    let mut ids = BTreeSet::new();
    let mut new_id = || loop {
        let id = Uuid::from_random(random());
        if let Some(id) = id.filter(|id| !existing.contains_key(id) && ids.insert(*id)) {
            return id;
        }
    };
    let new = valid().filter(|entry| !existing.has_equal(entry) && seen.insert(content(entry)));
    let records = new.map(|entry| AccessControlEntry { id: new_id(), ..entry.clone() }.into());
    let records = records.collect();
    let written = batch.push(records);
    results.into_iter().map(|result| result.and_then(|()| written.clone())).collect()
}

fn validate(entry: &AccessControlEntry, level: i16) -> Result<(), ControllerError> {
    let (name, host) = (entry.resource_name.as_str(), entry.host.as_str());
    let is_range = host.contains('/');
    let problem = if entry.resource_type == acl::CLUSTER && name != acl::CLUSTER_NAME {
        "The only valid name for the CLUSTER resource is kafka-cluster"
    } else if name.is_empty() {
        "Invalid empty resource name"
    } else if !RESOURCE_TYPES.contains(&entry.resource_type) {
        "Invalid resourceType UNKNOWN"
    } else if ![acl::LITERAL, acl::PREFIXED].contains(&entry.pattern_type) {
        "Invalid patternType UNKNOWN"
    } else if !OPERATIONS.contains(&entry.operation) {
        "Invalid operation UNKNOWN"
    } else if ![acl::DENY, acl::ALLOW].contains(&entry.permission_type) {
        "Invalid permissionType UNKNOWN"
    } else if !entry.principal.contains(':') {
        "The principal needs a type and a name, such as User:alice."
    } else if [name, entry.principal.as_str(), host]
        .iter()
        .any(|text| text.len() > STRING_BYTES_MAX)
    {
        "The resource name, the principal or the host is too long."
    } else if host.is_empty() {
        "Host pattern cannot be null or empty"
    } else if is_range && level < RANGES_LEVEL {
        let message = "Ranges of addresses need metadata.version 4.4-IV1.";
        return Err(ControllerError::UnsupportedVersion(message.to_owned()));
    } else if is_range && Hosts::parse(host).is_none() {
        "The host is not a range in CIDR notation, such as 10.0.0.0/8."
    } else {
        return Ok(());
    };
    Err(ControllerError::InvalidRequest(problem.to_owned()))
}

pub(super) fn delete(batch: &mut WriteBatch, DeleteAcls(filters): &DeleteAcls) -> Vec<DeletedAcls> {
    // A partial deletion would be easy to overlook.
    delete_all(batch, filters).unwrap_or_else(|error| vec![Err(error); filters.len()])
}

fn delete_all(
    batch: &mut WriteBatch,
    filters: &[AclFilter],
) -> Result<Vec<DeletedAcls>, ControllerError> {
    let (mut results, mut ids, mut matches) = (Vec::new(), BTreeSet::new(), 0);
    let acls = &batch.image().access.acls;
    for filter in filters {
        let result = validate_filter(filter)
            .map(|()| Vec::from_iter(acls.matching(filter).into_iter().cloned()));
        ids.extend(result.iter().flatten().map(|entry| entry.id));
        matches += result.as_ref().map_or(0, Vec::len);
        if ids.len().max(filters.len()) > CALL_RECORDS_MAX || matches > MATCHES_MAX {
            return Err(ControllerError::InvalidRequest(format!(
                "Cannot remove more than {CALL_RECORDS_MAX} acls in a single delete operation."
            )));
        }
        results.push(result);
    }
    batch.push(ids.into_iter().map(|id| RemoveAccessControlEntry { id }.into()).collect())?;
    Ok(results)
}

fn validate_filter(filter: &AclFilter) -> Result<(), ControllerError> {
    let is_known = |code, last| (acl::ANY..=last).contains(&code);
    let problem = if !is_known(filter.resource_type, *RESOURCE_TYPES.end())
        || !is_known(filter.pattern_type, acl::PREFIXED)
    {
        "Unknown patternFilter."
    } else if !is_known(filter.operation, *OPERATIONS.end())
        || !is_known(filter.permission_type, acl::ALLOW)
    {
        "Unknown entryFilter."
    } else {
        return Ok(());
    };
    Err(ControllerError::InvalidRequest(problem.to_owned()))
}
