//! A change allocates about as much in a large image as in a small one.

use super::*;
use crate::acl::{self, AclFilter};
use crate::controller::acls::{CreateAcls, DeleteAcls};
use crate::controller::client_quotas::{AlterClientQuotas, QuotaChanges};
use crate::controller::scram::AlterScramCredentials;
use crate::controller::tokens::CreateToken;
use crate::image_builder::ImageBuilder;
use crate::record::{
    AccessControlEntry, ClientQuota, Config, DelegationToken, MetadataRecord, QuotaEntityPart,
    RemoveUserScramCredential, UserScramCredential,
};

const QUOTA: &str = "producer_byte_rate";

fn entry(user: &str) -> AccessControlEntry {
    AccessControlEntry {
        resource_type: acl::TOPIC,
        resource_name: user.into(),
        pattern_type: acl::LITERAL,
        principal: format!("User:{user}").into(),
        host: acl::WILDCARD.into(),
        operation: acl::ALL,
        permission_type: acl::ALLOW,
        ..Default::default()
    }
}

fn credential(user: &str, iterations: i32) -> UserScramCredential {
    UserScramCredential { name: user.into(), mechanism: 1, iterations, ..Default::default() }
}

fn records_of(user: u128) -> [MetadataRecord; 5] {
    let name = user.to_string();
    let part = QuotaEntityPart { entity_type: "user".into(), entity_name: Some((&name).into()) };
    let owner = format!("User:{name}").into();
    let setting = Config {
        resource_type: crate::configs::ResourceKind::GROUP.0,
        resource_name: (&name).into(),
        name: "consumer.session.timeout.ms".into(),
        value: Some("50000".into()),
    };
    [
        AccessControlEntry { id: Uuid(user), ..entry(&name) }.into(),
        credential(&name, 4096).into(),
        ClientQuota { entity: vec![part], key: QUOTA.into(), value: 1.0, remove: false }.into(),
        DelegationToken { token_id: (&name).into(), owner, ..Default::default() }.into(),
        setting.into(),
    ]
}

fn calls() -> [ControllerCall; 6] {
    let filter = AclFilter {
        resource_type: acl::ANY,
        resource_name: None,
        pattern_type: acl::ANY,
        principal: Some("User:7".into()),
        host: None,
        operation: acl::ANY,
        permission_type: acl::ANY,
    };
    let entity = [("user".to_owned(), Some("7".to_owned()))].into();
    let changes = vec![QuotaChanges { entity, values: vec![(QUOTA.to_owned(), Some(2.0))] }];
    let (owner, requester) = ("User:7".to_owned(), "User:7".to_owned());
    let token = CreateToken { owner, requester, renewers: vec![], period_ms: 1, lifetime_ms: 1 };
    let deletions = vec![RemoveUserScramCredential { name: "7".into(), mechanism: 1 }];
    let upsertions = vec![credential("7", 8192)];
    [
        CreateAcls(vec![entry("new")]).into_call(),
        DeleteAcls(vec![filter]).into_call(),
        AlterClientQuotas { changes, validate_only: false }.into_call(),
        Box::new(token).into_call(),
        AlterScramCredentials { deletions: vec![], upsertions }.into_call(),
        AlterScramCredentials { deletions, upsertions: vec![] }.into_call(),
    ]
}

/// The bytes that each of the calls allocates.
fn allocated(users: u128) -> [u64; 6] {
    let mut host = Harness::new();
    let mut builder = ImageBuilder::new(&host.image);
    (1..=users).flat_map(records_of).for_each(|record| builder.apply(record).unwrap());
    host.restart(builder.finish(host.image.provenance).image);
    let mut ids = (1..).map(|number: u128| number << 100);
    calls().map(|call| {
        let measured = allocation_counter::measure(|| {
            let result = host.controller.call(50, call, &mut || ids.next().unwrap());
            assert!(result.update.is_some(), "{:?}", result.reply);
        });
        measured.bytes_total
    })
}

#[test]
fn a_change_copies_no_table() {
    let (small, large) = (allocated(1_000), allocated(10_000));
    assert!(small.iter().zip(large).all(|(small, large)| large < 2 * small), "{small:?} {large:?}");
}
