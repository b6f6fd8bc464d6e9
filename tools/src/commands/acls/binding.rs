//! The parts of an ACL on the command line and in JSON.

use millrace_admin::acls::{Entry, OPERATIONS, PATTERN_TYPES, PERMISSION_TYPES, Pattern, name_of};
use millrace_metadata::acl;
use serde_json::{Value, json};

pub(super) const TOPIC: i8 = 2;
pub(super) const GROUP: i8 = 3;
pub(super) const TRANSACTIONAL_ID: i8 = 5;
pub(super) const DELEGATION_TOKEN: i8 = 6;
pub(super) const USER: i8 = 7;

/// The number is that of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
pub(super) enum Operation {
    All = 2,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    CreateTokens,
    DescribeTokens,
    TwoPhaseCommit,
}

/// `--resource-pattern-type`. The number is that of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum PatternType {
    /// The ACLs with this name, literal or prefixed.
    Any = 1,
    /// All ACLs that apply to this name, including those for * and for prefixes.
    Match,
    /// The whole name, or * for all resources.
    Literal,
    /// The beginning of names.
    Prefixed,
}

/// The operations that brokers check on resources of this type, apart from `All`.
pub(super) const fn operations_of(pattern: &Pattern) -> &'static [Operation] {
    use Operation as O;
    match pattern.resource_type {
        TOPIC => &[
            O::Read,
            O::Write,
            O::Create,
            O::Delete,
            O::Alter,
            O::Describe,
            O::DescribeConfigs,
            O::AlterConfigs,
        ],
        GROUP => &[O::Read, O::Delete, O::Describe, O::DescribeConfigs, O::AlterConfigs],
        acl::CLUSTER => &[
            O::Create,
            O::Alter,
            O::Describe,
            O::ClusterAction,
            O::DescribeConfigs,
            O::AlterConfigs,
            O::IdempotentWrite,
        ],
        TRANSACTIONAL_ID => &[O::Write, O::Describe, O::TwoPhaseCommit],
        DELEGATION_TOKEN => &[O::Describe],
        _ => &[O::CreateTokens, O::DescribeTokens],
    }
}

pub(super) fn as_json((pattern, entry): (&Pattern, &Entry)) -> Value {
    json!({
        "resource_type": pattern.type_name(),
        "resource_name": pattern.name,
        "pattern_type": name_of(PATTERN_TYPES, pattern.pattern_type),
        "principal": entry.principal,
        "host": entry.host,
        "operation": name_of(OPERATIONS, entry.operation),
        "permission_type": name_of(PERMISSION_TYPES, entry.permission_type),
    })
}
