//! Changes the ACLs, a quota and settings in the source, and compares the metadata logs of both clusters.

use std::collections::BTreeSet;

use millrace_metadata::acl::content;
use millrace_metadata::configs::ResourceKind;
use millrace_metadata::{MetadataImage, acl};
use millrace_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequestEntry, AlterClientQuotasRequestOp,
};
use millrace_protocol::messages::create_acls::CreateAclsRequestCreation;
use millrace_protocol::messages::describe_client_quotas::ClientQuotaEntity;
use millrace_protocol::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, Request,
};

use super::pair::{Pair, TOPIC};
use super::workload::GROUP;
use crate::cluster::quorum::changes::{SET, alter_request};

/// Longer than any run.
const RETENTION_MS_MIN: u64 = 1 << 40;

impl Pair {
    fn ask_source(&self, request: impl Request + 'static) -> Option<()> {
        let (writer, id) =
            (self.writer(&self.source, TOPIC, 0), self.source.first_partition(TOPIC)?);
        self.complete(&self.source, "the metadata change", async move {
            writer.ask_coordinator(id, &request).await.map(drop)
        })
    }

    pub fn change_metadata(&self) -> Option<()> {
        let (rng, user) = (&self.source.context.rng, self.source.now().0.to_string());
        let principal = format!("User:{user}");
        let resources = [
            (acl::TOPIC, TOPIC, acl::LITERAL),
            (acl::TOPIC, &TOPIC[..2], acl::PREFIXED),
            (acl::GROUP, GROUP, acl::LITERAL),
        ];
        let creations = resources.map(|(resource_type, name, resource_pattern_type)| {
            CreateAclsRequestCreation {
                resource_type,
                resource_name: name.into(),
                resource_pattern_type,
                principal: principal.as_str().into(),
                host: acl::WILDCARD.into(),
                operation: acl::ALL,
                permission_type: if rng.chance_percent(50) { acl::DENY } else { acl::ALLOW },
            }
        });
        self.ask_source(CreateAclsRequest { creations: creations.into() })?;
        if let Some(earlier) =
            self.revocable.replace(Some(principal)).filter(|_| rng.chance_percent(60))
        {
            let filter = DescribeAclsRequest {
                resource_type_filter: acl::ANY,
                resource_name_filter: None,
                pattern_type_filter: acl::ANY,
                principal_filter: Some(earlier.into()),
                host_filter: None,
                operation: acl::ANY,
                permission_type: acl::ANY,
            };
            self.ask_source(DeleteAclsRequest { filters: vec![filter] })?;
        }
        let quota = AlterClientQuotasRequestEntry {
            entity: vec![ClientQuotaEntity {
                entity_type: "user".into(),
                entity_name: Some(user.as_str().into()),
            }],
            ops: vec![AlterClientQuotasRequestOp {
                key: "producer_byte_rate".into(),
                value: 1e6,
                remove: false,
            }],
        };
        self.ask_source(AlterClientQuotasRequest { entries: vec![quota], validate_only: false })?;
        let retention = (RETENTION_MS_MIN + rng.below(1_000)).to_string();
        self.ask_source(alter_request(
            ResourceKind::TOPIC,
            TOPIC,
            SET,
            &[("retention.ms", &retention)],
        ))?;
        self.ask_source(alter_request(
            ResourceKind::GROUP,
            &user,
            SET,
            &[("share.isolation.level", "read_committed")],
        ))
    }

    pub fn expect_equal_metadata(&self) -> Option<()> {
        let (theirs, ours) = (self.source.history.image(), self.destination.history.image());
        let acls = |image| BTreeSet::from_iter(acls_of(image));
        self.check(acls(&theirs) == acls(&ours), "both clusters have the same ACLs")?;
        self.check(theirs.quotas == ours.quotas, "both clusters have the same quotas")?;
        let [there, here] = [&theirs, &ours].map(|image| {
            let groups = image.configs.iter().filter(|(it, _)| it.kind == ResourceKind::GROUP);
            (
                Vec::from_iter(groups),
                image.configs.get_topic(TOPIC).and_then(|it| it.get("retention.ms")),
            )
        });
        self.check(there == here, &format!("the settings {there:?} are copied, but {here:?}"))
    }
}

fn acls_of(image: &MetadataImage) -> impl Iterator<Item = ([i8; 4], [&str; 3])> {
    image.access.acls.values().map(|entry| content(entry))
}
