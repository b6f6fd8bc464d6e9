//! The parts of an ACL, with the codes of the protocol and the names that Kafka's tool prints.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub use self::requests::{create, delete, describe};

const ANY: i8 = 1;
const CLUSTER: i8 = 4;
const LITERAL: i8 = 3;

// The position of a name is its code.
pub const RESOURCE_TYPES: &[&str] = &[
    "UNKNOWN",
    "ANY",
    "TOPIC",
    "GROUP",
    "CLUSTER",
    "TRANSACTIONAL_ID",
    "DELEGATION_TOKEN",
    "USER",
];
pub const PATTERN_TYPES: &[&str] = &["UNKNOWN", "ANY", "MATCH", "LITERAL", "PREFIXED"];
pub const PERMISSION_TYPES: &[&str] = &["UNKNOWN", "ANY", "DENY", "ALLOW"];
pub const OPERATIONS: &[&str] = &[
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

pub fn name_of(names: &[&'static str], code: i8) -> &'static str {
    usize::try_from(code).ok().and_then(|index| names.get(index)).unwrap_or(&"UNKNOWN")
}

/// The resources to which ACLs apply, or a filter for them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    pub resource_type: i8,
    pub name: String,
    pub pattern_type: i8,
}

impl Pattern {
    pub fn cluster() -> Self {
        let name = "kafka-cluster".to_owned();
        Self { resource_type: CLUSTER, name, pattern_type: LITERAL }
    }

    pub fn type_name(&self) -> &'static str {
        name_of(RESOURCE_TYPES, self.resource_type)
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
pub struct Entry {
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
pub type Acls = BTreeMap<Pattern, BTreeSet<Entry>>;

pub fn bindings(acls: &Acls) -> impl Iterator<Item = (&Pattern, &Entry)> {
    acls.iter().flat_map(|(pattern, entries)| entries.iter().map(move |entry| (pattern, entry)))
}
