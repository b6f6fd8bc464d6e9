//! Users of PLAIN whose names Java reads in another form.

use millrace_metadata::acl::{ALL, ALLOW, CLUSTER_NAME, DENY, LITERAL};
use millrace_metadata::quota_kind::QuotaKind;

use super::super::quotas::produce_request;
use super::*;

const FORMS: [&str; 2] = ["jürgen", "jÃ¼rgen"];
const ONE_USER: &str = "user_jürgen=\"p\"";
const TWO_USERS: &str = "user_jürgen=\"p\" user_jÃ¼rgen=\"p\"";

impl Client {
    pub(super) async fn connect_as(&self, user: &str, password: &str) -> Wire {
        let mut wire = self.connect().await;
        assert_eq!(wire.log_in(&plain(user, password)).await, Ok(None));
        wire
    }
}

#[test]
fn denials_apply_to_both_forms_of_a_user_and_permissions_to_the_one_that_they_name() {
    let [written, of_java] = FORMS;
    for (users, super_user, acls, allowed) in [
        (ONE_USER, "bob", [(ALLOW, "*"), (DENY, written)], [false, false]),
        (ONE_USER, "bob", [(ALLOW, "*"), (DENY, of_java)], [false, false]),
        (ONE_USER, "bob", [(ALLOW, written), (DENY, "eve")], [true, false]),
        (ONE_USER, "bob", [(ALLOW, of_java), (DENY, "eve")], [false, true]),
        (TWO_USERS, "bob", [(ALLOW, "*"), (DENY, written)], [false, true]),
        (TWO_USERS, "bob", [(ALLOW, "*"), (DENY, of_java)], [true, false]),
        (TWO_USERS, written, [(ALLOW, "bob"), (DENY, "eve")], [true, false]),
    ] {
        let properties = format!(
            "{PLAIN_MODULE} user_bob=\"b\" {users};\n{AUTHORIZER}super.users=User:bob;User:{super_user}"
        );
        with_listener(&properties, move |client| async move {
            let creations =
                acls.map(|(permission_type, user)| m::create_acls::CreateAclsRequestCreation {
                    resource_type: 4,
                    resource_name: CLUSTER_NAME.into(),
                    resource_pattern_type: LITERAL,
                    principal: format!("User:{user}").into(),
                    host: "*".into(),
                    operation: ALL,
                    permission_type,
                });
            let request = m::CreateAclsRequest { creations: creations.into() };
            let response = client.connect_as("bob", "b").await.call(&request).await.unwrap();
            assert!(response.results.iter().all(|result| result.error_code == 0));
            for (name, is_allowed) in FORMS.into_iter().zip(allowed) {
                let mut wire = client.connect_as(name, "p").await;
                let response = wire.call(&m::DescribeClientQuotasRequest::default()).await.unwrap();
                assert_eq!(response.error_code == 0, is_allowed, "{users} {acls:?} {name}");
            }
        });
    }
}

#[test]
fn both_forms_of_a_user_share_one_quota() {
    let [written, of_java] = FORMS.map(Some);
    // Each request takes 100 s of the quota.
    for (users, entity, throttled) in [
        (ONE_USER, written, [1, 2]),
        (ONE_USER, of_java, [1, 2]),
        (ONE_USER, None, [1, 2]),
        (TWO_USERS, written, [1, 0]),
        (TWO_USERS, None, [1, 1]),
    ] {
        with_listener(&format!("{PLAIN_MODULE} {users};"), move |client| async move {
            client.set_quota(&[("user", entity)], QuotaKind::Produce, 100.0).await;
            for (name, requests) in FORMS.into_iter().zip(throttled) {
                let mut wire = client.connect_as(name, "p").await;
                let ms = wire.call_version(&produce_request(1), 12).await.unwrap().throttle_time_ms;
                assert_eq!((ms + 50_000) / 100_000, requests, "{users} {entity:?} {name}");
            }
        });
    }
}
