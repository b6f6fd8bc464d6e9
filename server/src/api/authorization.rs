//! Authorization, with the operations and resources of Kafka's access control lists.
//!
//! The tables in `server/src/api/tables.rs` declare which permissions an API needs. Its handler names the
//! resources and calls [`NodeContext::authorize`], or [`NodeContext::is_authorized`] where a denial does not fail the request. Without an
//! authorizer, which is the default in Kafka too, every request is allowed.

mod acl_index;
mod administrative;
mod audit;
mod shared_index;
mod standard;

use std::sync::Arc;

pub(super) use administrative::audited;
pub(super) use audit::AuditLog;
use millrace_config::BrokerConfig;
use millrace_config::sasl::Users;
use millrace_engine::rpc::ShardClient;
use millrace_metadata::acl;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::record::AccessControlEntry;
pub(super) use standard::Grants;

pub(crate) use self::shared_index::SharedAclIndex;
use super::{NodeContext, Peer, RequestContext, permissions};
use crate::protocol::{ApiKey, ErrorCode};
use crate::sasl::as_java_reads;

/// An operation that a client performs on a resource. The number is that of Kafka's `AclOperation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
}

/// What a client wants to access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The cluster as a whole.
    Cluster,
    /// The consumer group with this id.
    Group(&'a str),
    /// The topic with this name.
    Topic(&'a str),
    /// At least one topic, whatever its name. Idempotent producers need this (KIP-679).
    AnyTopic,
    /// This transactional id.
    TransactionalId(&'a str),
    /// The delegation token with this id.
    DelegationToken(&'a str),
    /// The delegation tokens of this principal, such as `User:alice`.
    User(&'a str),
}

/// The type of a [`Resource`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names are Kafka's")]
pub enum ResourceType {
    Cluster,
    Group,
    Topic,
    TransactionalId,
    DelegationToken,
    User,
}

impl ResourceType {
    /// The number of Kafka's `ResourceType`.
    const fn code(self) -> i8 {
        match self {
            Self::Topic => acl::TOPIC,
            Self::Group => acl::GROUP,
            Self::Cluster => acl::CLUSTER,
            Self::TransactionalId => acl::TRANSACTIONAL_ID,
            Self::DelegationToken => 6,
            Self::User => 7,
        }
    }
}

/// An operation on resources of a type.
pub type Permission = (Operation, ResourceType);

/// Decides which clients may access which resources.
pub trait Authorizer {
    /// Whether the client may perform `operation` on `resource`.
    fn is_allowed(&self, client: &Peer, operation: Operation, resource: Resource<'_>) -> bool;

    /// The ACL because of which [`Self::is_allowed`] has just refused, unless the reason is that none allows the operation.
    fn denying_acl(
        &self,
        _client: &Peer,
        _operation: Operation,
        _resource: Resource<'_>,
    ) -> Option<Arc<AccessControlEntry>> {
        None
    }

    /// Whether the client may do everything, whatever the ACLs say.
    fn is_super_user(&self, _client: &Peer) -> bool {
        false
    }

    /// Whether a denial that concerns this API names only the client's alias. The controllers of a cluster would not apply it.
    fn denies_only_alias(&self, _client: &Peer, _api: ApiKey) -> bool {
        false
    }
}

/// The authorizer of `authorizer.class.name` for the shard of `client`.
pub(crate) fn configured_authorizer(
    client: &ShardClient,
    config: &BrokerConfig,
    index: SharedAclIndex,
) -> Option<Box<dyn Authorizer>> {
    let mut own = config.authorizer.clone()?;
    // A configured name also matches its ISO 8859-1 spelling, unless that spelling is a separate user.
    let is_separate = |name: &str| {
        let mut mechanisms = config.sasl.listeners.values().flat_map(|it| &it.mechanisms);
        mechanisms.any(|it| matches!(&it.users, Users::Plain(all) if all.separates_forms_of(name)))
    };
    let names = own.super_users.iter().filter(|name| !is_separate(name));
    let of_java: Vec<_> = names.map(|name| as_java_reads(name)).collect();
    own.super_users.extend(of_java);
    Some(Box::new(standard::StandardAuthorizer::new(client.clone(), own, index)))
}

impl<'a> Resource<'a> {
    pub(crate) const fn name(self) -> &'a str {
        match self {
            Self::Cluster => acl::CLUSTER_NAME,
            Self::AnyTopic => acl::WILDCARD,
            Self::Group(name)
            | Self::Topic(name)
            | Self::TransactionalId(name)
            | Self::DelegationToken(name)
            | Self::User(name) => name,
        }
    }

    pub(crate) const fn resource_type(self) -> ResourceType {
        match self {
            Self::Cluster => ResourceType::Cluster,
            Self::Group(_) => ResourceType::Group,
            Self::Topic(_) | Self::AnyTopic => ResourceType::Topic,
            Self::TransactionalId(_) => ResourceType::TransactionalId,
            Self::DelegationToken(_) => ResourceType::DelegationToken,
            Self::User(_) => ResourceType::User,
        }
    }

    const fn authorization_error(self) -> ErrorCode {
        match self.resource_type() {
            ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
            ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
            ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
            ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            ResourceType::DelegationToken | ResourceType::User => {
                ErrorCode::DelegationTokenAuthorizationFailed
            }
        }
    }

    /// The operations that Kafka defines for this type of resource.
    const fn supported_operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
            IdempotentWrite, Read, Write,
        };
        match self.resource_type() {
            ResourceType::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::TransactionalId => &[Write, Describe],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[Operation::CreateTokens, Operation::DescribeTokens],
            ResourceType::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
        }
    }
}

impl NodeContext {
    /// Checks that the client may perform `operation` on `resource`. A denial is counted and goes to the audit log.
    ///
    /// # Errors
    /// The error code for a denied resource of this type, such as `TOPIC_AUTHORIZATION_FAILED`.
    pub fn authorize(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.is_authorized(context, operation, resource) {
            return Ok(());
        }
        self.metrics.count_denial();
        self.audit.denial(self.client.env(), context, operation, resource);
        self.record_denial(context, operation, resource);
        Err(resource.authorization_error())
    }

    /// Lets the console show why the controllers have denied a forwarded request. This broker has the same ACLs.
    pub(super) fn record_forwarded_denial(&self, context: &RequestContext, resource: Resource<'_>) {
        // The permission that decides is the first of its type in the table.
        let mut declared = permissions(context.header.api).iter();
        if let Some(&(operation, _)) = declared.find(|(_, kind)| *kind == resource.resource_type())
            && !self.is_authorized(context, operation, resource)
        {
            self.record_denial(context, operation, resource);
        }
    }

    fn record_denial(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) {
        if let Some(authorizer) = self.authorizer.as_ref().filter(|_| self.activity.is_on()) {
            let acl = authorizer.denying_acl(&context.peer, operation, resource);
            self.activity.deny(context, (operation, resource), acl, self.client.env().now());
        }
    }

    /// Like [`Self::authorize`], but without a trace: for what a list omits, and for the first of two alternative permissions.
    #[must_use]
    pub fn is_authorized(
        &self,
        context: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        let Some(authorizer) = &self.authorizer else { return true };
        debug_assert!(
            self.permissions(context.header.api).contains(&(operation, resource.resource_type())),
            "{} does not declare {operation:?} on {resource:?}",
            context.header.api
        );
        authorizer.is_allowed(&context.peer, operation, resource)
    }

    /// Whether the client may send the requests of brokers. This leaves no trace.
    #[must_use]
    pub fn may_act_as_broker(&self, client: &Peer) -> bool {
        let authorizer = self.authorizer.as_ref();
        authorizer
            .is_none_or(|it| it.is_allowed(client, Operation::ClusterAction, Resource::Cluster))
    }

    /// Like [`Self::authorize`], but the operation `on_cluster` is sufficient too.
    ///
    /// # Errors
    /// The error code for `resource`.
    pub fn authorize_either(
        &self,
        context: &RequestContext,
        on_cluster: Operation,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.is_authorized(context, on_cluster, Resource::Cluster) {
            return Ok(());
        }
        self.authorize(context, operation, resource)
    }

    /// Checks that the client may create the topic: with a permission for this topic or for the cluster.
    ///
    /// # Errors
    /// `TOPIC_AUTHORIZATION_FAILED`.
    pub fn authorize_topic_creation(
        &self,
        context: &RequestContext,
        name: &str,
    ) -> Result<(), ErrorCode> {
        self.authorize_either(context, Operation::Create, Operation::Create, Resource::Topic(name))
    }

    /// Checks that the client may perform `operation` on the configuration of a resource. For topics and groups this
    /// depends on the resource, for all others on the cluster.
    ///
    /// # Errors
    /// The error code for a denied resource of this type.
    pub fn authorize_configs(
        &self,
        context: &RequestContext,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
    ) -> Result<(), ErrorCode> {
        let resource = match kind {
            ResourceKind::TOPIC => Resource::Topic(name),
            ResourceKind::GROUP => Resource::Group(name),
            _ => Resource::Cluster,
        };
        self.authorize(context, operation, resource)
    }

    /// The operations that the client may perform on the cluster, as a bit field. It is empty unless the client
    /// may describe the cluster.
    #[must_use]
    pub fn cluster_authorized_operations(&self, context: &RequestContext) -> i32 {
        match self.is_authorized(context, Operation::Describe, Resource::Cluster) {
            true => self.authorized_operations(context, Resource::Cluster),
            false => 0,
        }
    }

    /// The operations that the client may perform on `resource`, as a bit field.
    #[must_use]
    pub fn authorized_operations(&self, context: &RequestContext, resource: Resource<'_>) -> i32 {
        let is_allowed = |operation: &&Operation| {
            let authorizer = self.authorizer.as_ref();
            authorizer.is_none_or(|a| a.is_allowed(&context.peer, **operation, resource))
        };
        let operations = resource.supported_operations().iter().filter(is_allowed);
        operations.fold(0, |bits, operation| bits | 1 << *operation as i32)
    }
}

#[cfg(test)]
mod standard_tests;
#[cfg(test)]
#[path = "authorization_tests.rs"]
mod tests;
