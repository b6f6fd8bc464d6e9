//! The parts of an ACL, with the codes of the protocol and the names that Kafka's tool prints.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use millrace_engine::metadata::acl;
use serde_json::{Value, json};

pub(super) const TOPIC: i8 = 2;
pub(super) const GROUP: i8 = 3;
pub(super) const TRANSACTIONAL_ID: i8 = 5;
pub(super) const DELEGATION_TOKEN: i8 = 6;
pub(super) const USER: i8 = 7;

// The position of a name is its code.
const RESOURCE_TYPES: &[&str] = &[
    "UNKNOWN",
    "ANY",
    "TOPIC",
    "GROUP",
    "CLUSTER",
    "TRANSACTIONAL_ID",
    "DELEGATION_TOKEN",
    "USER",
];
const PATTERN_TYPES: &[&str] = &["UNKNOWN", "ANY", "MATCH", "LITERAL", "PREFIXED"];
const PERMISSION_TYPES: &[&str] = &["UNKNOWN", "ANY", "DENY", "ALLOW"];

fn name_of(names: &[&'static str], code: i8) -> &'static str {
    usize::try_from(code).ok().and_then(|index| names.get(index)).unwrap_or(&"UNKNOWN")
}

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

const OPERATIONS: &[&str] = &[
    "UNKNOWN",
    "ANY",
    "ALL",
    "READ",
    "WRITE",
    "CREATE",
    "DELETE",
    "ALTER",
    "DESCRIBE",
    "CLUSTER_ACTION",
    "DESCRIBE_CONFIGS",
    "ALTER_CONFIGS",
    "IDEMPOTENT_WRITE",
    "CREATE_TOKENS",
    "DESCRIBE_TOKENS",
    "TWO_PHASE_COMMIT",
];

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

/// The resources to which ACLs apply, or a filter for them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    pub resource_type: i8,
    pub name: String,
    pub pattern_type: i8,
}

impl Pattern {
    pub(super) fn cluster() -> Self {
        let name = acl::CLUSTER_NAME.to_owned();
        Self { resource_type: acl::CLUSTER, name, pattern_type: acl::LITERAL }
    }

    pub(super) fn type_name(&self) -> &'static str {
        name_of(RESOURCE_TYPES, self.resource_type)
    }

    /// The operations that brokers check on resources of this type, apart from `All`.
    pub(super) const fn operations(&self) -> &'static [Operation] {
        use Operation as O;
        match self.resource_type {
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
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name) = (self.type_name(), &self.name);
        let pattern_type = name_of(PATTERN_TYPES, self.pattern_type);
        write!(f, "ResourcePattern(resourceType={kind}, name={name}, patternType={pattern_type})")
    }
}

/// What a principal may or may not do.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "(principal={}, host={}, operation={}, permissionType={})",
            self.principal,
            self.host,
            name_of(OPERATIONS, self.operation),
            name_of(PERMISSION_TYPES, self.permission_type)
        )
    }
}

/// In a removal, a pattern without entries stands for all of its entries.
pub(super) type Acls = BTreeMap<Pattern, BTreeSet<Entry>>;

pub(super) fn bindings(acls: &Acls) -> impl Iterator<Item = (&Pattern, &Entry)> {
    acls.iter().flat_map(|(pattern, entries)| entries.iter().map(move |entry| (pattern, entry)))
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
