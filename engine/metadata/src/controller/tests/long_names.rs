//! Names that Kafka could not read back from the metadata log.

use super::Harness;
use crate::acl;
use crate::configs::ResourceKind;
use crate::controller::acls::CreateAcls;
use crate::controller::call::{AlterConfigs, ResourceValues};
use crate::controller::client_quotas::{AlterClientQuotas, QuotaChanges};
use crate::controller::scram::AlterScramCredentials;
use crate::record::{AccessControlEntry, UserScramCredential};

/// `accepts` makes a call with a name.
fn check(accepts: impl Fn(&mut Harness, &str) -> bool) {
    for (rest, expected) in
        [("x".repeat(32_762), true), ("x".repeat(32_763), false), ("ä".repeat(20_000), false)]
    {
        let mut host = Harness::new();
        let before = host.batches_written;
        assert_eq!(accepts(&mut host, &format!("User:{rest}")), expected, "{}", rest.len());
        assert_eq!(host.batches_written > before, expected);
    }
}

#[test]
fn names_of_scram_users_are_limited() {
    check(|host, name| {
        let name = name.into();
        let user =
            UserScramCredential { name, mechanism: 1, iterations: 4096, ..Default::default() };
        let call = AlterScramCredentials { deletions: Vec::new(), upsertions: vec![user] };
        host.call(call)[0].1.is_ok()
    });
}

#[test]
fn names_in_quotas_are_limited() {
    check(|host, name| {
        let entity = [("user".to_owned(), Some(name.to_owned()))].into();
        let values = vec![("producer_byte_rate".to_owned(), Some(1.0))];
        let changes = vec![QuotaChanges { entity, values }];
        host.call(AlterClientQuotas { changes, validate_only: false })[0].1.is_ok()
    });
}

#[test]
fn principals_in_acls_are_limited() {
    check(|host, name| {
        let entry = AccessControlEntry {
            resource_type: acl::CLUSTER,
            resource_name: acl::CLUSTER_NAME.into(),
            pattern_type: acl::LITERAL,
            principal: name.into(),
            host: "*".into(),
            operation: acl::ALL,
            permission_type: acl::ALLOW,
            ..Default::default()
        };
        host.call(CreateAcls(vec![entry]))[0].is_ok()
    });
}

#[test]
fn names_and_values_of_configurations_are_limited() {
    for long in 0..3 {
        check(|host, text| {
            let [name, key, value] =
                [0, 1, 2].map(|at| String::from(if at == long { text } else { "a" }));
            let values = vec![(key, Some(value))];
            let resources = vec![ResourceValues { kind: ResourceKind::GROUP.0, name, values }];
            host.call(AlterConfigs { resources, validate_only: false })[0].result.is_ok()
        });
    }
}
