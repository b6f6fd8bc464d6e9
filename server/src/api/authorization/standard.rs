//! The authorizer that decides as Kafka's `StandardAuthorizer` does, from the ACLs in the metadata.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_config::authorizer::AuthorizerConfig;
use millrace_engine::rpc::ShardClient;
use millrace_metadata::access::AccessControl;
use millrace_metadata::acl;
use millrace_metadata::record::AccessControlEntry;

use super::acl_index::{AclIndex, Question};
use super::shared_index::SharedAclIndex;
use super::{Authorizer, Operation, Resource, ResourceType};
use crate::api::{Peer, permissions};
use crate::protocol::ApiKey;

/// Limits the memory of a connection's [`Grants`].
const GRANTS_MAX: usize = 128;
/// Longer names cannot be those of topics.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Kafka decides whether "any topic" is free of ACLs by trying this name.
const SOME_TOPIC: &str = "hardcode";

/// The topics that a connection was allowed to read or write. With them, the cost of Produce and Fetch does not depend on the ACLs.
#[derive(Debug, Default)]
pub struct Grants {
    /// The generation of the index that has granted them.
    generation: u64,
    /// A bit for each operation.
    topics: BTreeMap<Box<str>, u16>,
}

pub(super) struct StandardAuthorizer {
    client: ShardClient,
    config: AuthorizerConfig,
    index: SharedAclIndex,
    /// What this shard has last passed to the index.
    indexed: RefCell<Arc<AccessControl>>,
}

impl StandardAuthorizer {
    pub(super) fn new(
        client: ShardClient,
        config: AuthorizerConfig,
        index: SharedAclIndex,
    ) -> Self {
        Self { client, config, index, indexed: RefCell::default() }
    }

    fn decide(&self, index: &AclIndex, question: Question<'_>, resource: Resource<'_>) -> bool {
        let kind = resource.resource_type();
        if resource == Resource::AnyTopic {
            return self.decide(index, question, Resource::Topic(SOME_TOPIC))
                || index.allows_any(question, ResourceType::Topic);
        }
        index.allows(question, kind, resource.name())
            || (self.config.allows_unprotected && !index.protects(kind, resource.name()))
    }
}

impl Authorizer for StandardAuthorizer {
    fn is_allowed(&self, client: &Peer, operation: Operation, resource: Resource<'_>) -> bool {
        if self.is_super_user(client) {
            return true;
        }
        let user = client.principal().name.as_str();
        // A shard starts its server after it has the metadata. If that ever changed, missing ACLs must not look like no ACLs.
        let is_loaded = self.client.with_image(|image| {
            if !Arc::ptr_eq(&self.indexed.borrow(), &image.access) {
                self.index.update(image);
                self.indexed.replace(Arc::clone(&image.access));
            }
            image.provenance.offset >= 0
        });
        // A denial for an address could not be applied to a client whose address is unknown.
        let Some(address) = client.address.filter(|_| is_loaded) else { return false };
        let question = Question { user, alias: client.alias(), address, operation };
        let decide = || self.index.read(|index| self.decide(index, question, resource));
        let (Resource::Topic(topic), Operation::Read | Operation::Write) = (resource, operation)
        else {
            return decide();
        };
        let (mut grants, bit) = (client.grants.borrow_mut(), 1 << operation as u16);
        let generation = self.index.generation();
        if grants.generation != generation {
            *grants = Grants { generation, topics: BTreeMap::new() };
        }
        if grants.topics.get(topic).is_some_and(|granted| granted & bit != 0) {
            return true;
        }
        let is_allowed = decide();
        if is_allowed && grants.topics.len() < GRANTS_MAX && topic.len() <= TOPIC_NAME_BYTES_MAX {
            *grants.topics.entry(topic.into()).or_default() |= bit;
        }
        is_allowed
    }

    fn denying_acl(
        &self,
        client: &Peer,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Option<Arc<AccessControlEntry>> {
        let user = client.principal().name.as_str();
        let question =
            Question { user, alias: client.alias(), address: client.address?, operation };
        self.index.read(|index| index.denial(question, resource.resource_type(), resource.name()))
    }

    fn is_super_user(&self, client: &Peer) -> bool {
        self.config.super_users.contains(client.principal().name.as_str())
    }

    fn denies_only_alias(&self, client: &Peer, api: ApiKey) -> bool {
        let user = client.principal().name.as_str();
        let Some(alias) = client.alias().filter(|_| !self.config.super_users.contains(user)) else {
            return false;
        };
        // The broker itself checks the permissions for a dead-letter topic.
        let alters_configs = matches!(api, ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs);
        let concerns_api = |entry: &AccessControlEntry| {
            permissions(api).iter().any(|(operation, kind)| {
                kind.code() == entry.resource_type
                    && (!alters_configs || *operation == Operation::AlterConfigs)
                    && [acl::ALL, *operation as i8].contains(&entry.operation)
            })
        };
        self.client.with_image(|image| {
            let denials_of = |name: &str| -> BTreeSet<_> {
                let entries = image.access.acls.values().filter(|entry| {
                    entry.permission_type == acl::DENY
                        && entry.principal.strip_prefix("User:") == Some(name)
                        && concerns_api(entry)
                });
                entries
                    .map(|it| {
                        let codes = [it.resource_type, it.pattern_type, it.operation];
                        (codes, it.resource_name.as_str(), it.host.as_str())
                    })
                    .collect()
            };
            !denials_of(alias).is_subset(&denials_of(user))
        })
    }
}
