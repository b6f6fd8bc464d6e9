//! The authorizer and the ACLs of brokers that start with `--acls`.

use millrace_client::blocking_client::BlockingClient;
use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::messages::create_acls::{CreateAclsRequest, CreateAclsRequestCreation};

use crate::client::setup::REQUEST_TIMEOUT;
use crate::wire;

/// There is no super user, because the ACLs are not consulted for one. Groups and the cluster have no ACLs and are open.
pub const SETTINGS: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];

const ACLS_PER_REQUEST: usize = 1000;
const RESOURCE_TOPIC: i8 = 2;
const PATTERN_LITERAL: i8 = 3;
const PATTERN_PREFIXED: i8 = 4;
const OPERATION_ALL: i8 = 2;
const PERMISSION_ALLOW: i8 = 3;

pub fn create(address: &str, count: u32) -> Result<(), RequestError> {
    let mut client = BlockingClient::connect(address, &wire::settings(REQUEST_TIMEOUT))?;
    for first in (0..count).step_by(ACLS_PER_REQUEST) {
        let creations = (first..count).take(ACLS_PER_REQUEST).map(acl).collect();
        for result in client.request(&CreateAclsRequest { creations })?.results {
            check_error_code("creating ACLs", result.error_code, result.error_message.as_ref())?;
        }
    }
    Ok(())
}

/// The first ACL allows the load. One in a hundred of the others gives another user the same topics, and the rest name other
/// topics, half of them by a prefix.
pub fn acl(index: u32) -> CreateAclsRequestCreation {
    let user = if index == 0 { "User:*".to_owned() } else { format!("User:service-{index}") };
    let (topic, pattern) = match index % 100 {
        0 => (wire::TOPIC_PREFIX.to_owned(), PATTERN_PREFIXED),
        1..50 => (format!("team-{index}."), PATTERN_PREFIXED),
        _ => (format!("events-{index}"), PATTERN_LITERAL),
    };
    CreateAclsRequestCreation {
        resource_type: RESOURCE_TOPIC,
        resource_name: topic.as_str().into(),
        resource_pattern_type: pattern,
        principal: user.as_str().into(),
        host: "*".into(),
        operation: OPERATION_ALL,
        permission_type: PERMISSION_ALLOW,
    }
}
