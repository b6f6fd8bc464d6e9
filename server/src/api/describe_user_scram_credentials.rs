//! DescribeUserScramCredentials, version 0.
//!
//! Returns the mechanisms and iterations of users, and never salts or keys.

use std::collections::BTreeMap;

use millrace_metadata::access::AccessControl;

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::{NodeContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsResponseCredentialInfo as CredentialInfo,
    DescribeUserScramCredentialsResponseResult as UserResult,
};
use crate::protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use crate::sasl::scram::ScramHash;

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = request.users.unwrap_or_default();
    if let Err(error) = node.authorize(context, Operation::Describe, Resource::Cluster) {
        let ApiError { code: error_code, message: error_message } = error.into();
        // Kafka adds a result without a name for each user.
        let result =
            UserResult { error_code, error_message: error_message.clone(), ..Default::default() };
        return DescribeUserScramCredentialsResponse {
            error_code,
            error_message,
            results: vec![result; users.len()],
            ..Default::default()
        };
    }
    let image = node.image();
    let mut requests_by_user = BTreeMap::new();
    for user in &users {
        *requests_by_user.entry(user.name.as_str()).or_insert(0) += 1;
    }
    if users.is_empty() {
        requests_by_user.extend(image.access.credentials.keys().map(|(_, user)| (&**user, 1)));
    }
    let results = requests_by_user.into_iter();
    DescribeUserScramCredentialsResponse {
        results: results.map(|(user, count)| describe(&image.access, user, count)).collect(),
        ..DescribeUserScramCredentialsResponse::default()
    }
}

fn describe(access: &AccessControl, user: &str, requests: usize) -> UserResult {
    let stored = |hash| access.credentials.get(&(hash as i8, user.to_owned()));
    let credential_infos: Vec<_> = (ScramHash::ALL.into_iter().filter_map(stored))
        .map(|it| CredentialInfo { mechanism: it.mechanism, iterations: it.iterations })
        .collect();
    let (error, message) = if requests > 1 {
        let message =
            "Cannot describe SCRAM credentials for the same user twice in a single request";
        (ErrorCode::DuplicateResource, message)
    } else if credential_infos.is_empty() {
        (ErrorCode::ResourceNotFound, "Attempt to describe a user credential that does not exist")
    } else {
        return UserResult { user: user.into(), credential_infos, ..UserResult::default() };
    };
    UserResult {
        user: user.into(),
        error_code: error.code(),
        error_message: Some(format!("{message}: {user}").into()),
        credential_infos: Vec::new(),
    }
}
