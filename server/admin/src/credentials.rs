//! The requests that read and change SCRAM credentials. They carry only salted passwords.

use millrace_client::request_error::{RequestError, check_error_code};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsRequestDeletion,
    AlterUserScramCredentialsRequestUpsertion,
};
use millrace_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsRequestUser,
    DescribeUserScramCredentialsResponseResult,
};
use millrace_security::sasl::Secret;
use millrace_security::sasl::scram::{ScramHash, random_text};

use crate::admin::Admin;

/// The mechanisms of one user, or of all. Omits a user that has none.
pub fn describe(
    admin: &mut Admin,
    user: Option<&str>,
) -> Result<Vec<DescribeUserScramCredentialsResponseResult>, RequestError> {
    let users =
        user.map(|name| vec![DescribeUserScramCredentialsRequestUser { name: name.into() }]);
    let request = DescribeUserScramCredentialsRequest { users };
    let what = "describing SCRAM credentials";
    admin.ask(|client| {
        let response = client.request(&request)?;
        check_error_code(what, response.error_code, response.error_message.as_ref())?;
        let mut results = response.results;
        results.retain(|result| result.error_code != ErrorCode::ResourceNotFound.code());
        for result in &results {
            check_error_code(what, result.error_code, result.error_message.as_ref())?;
        }
        Ok(results)
    })
}

pub fn upsertion(
    user: &str,
    hash: ScramHash,
    password: &Secret,
    iterations: i32,
) -> AlterUserScramCredentialsRequest {
    let salt = random_text().into_bytes();
    let upsertion = AlterUserScramCredentialsRequestUpsertion {
        name: user.into(),
        mechanism: hash as i8,
        iterations,
        salted_password: hash.salted_password(password.expose(), &salt, iterations).into(),
        salt: salt.into(),
    };
    AlterUserScramCredentialsRequest { upsertions: vec![upsertion], deletions: vec![] }
}

pub fn deletion(user: &str, hash: ScramHash) -> AlterUserScramCredentialsRequest {
    let deletion =
        AlterUserScramCredentialsRequestDeletion { name: user.into(), mechanism: hash as i8 };
    AlterUserScramCredentialsRequest { upsertions: vec![], deletions: vec![deletion] }
}

pub fn alter(
    admin: &mut Admin,
    user: &str,
    request: &AlterUserScramCredentialsRequest,
) -> Result<(), RequestError> {
    let what = format!("changing the credentials of `{user}`");
    admin.ask(|client| {
        client.request(request)?.results.iter().try_for_each(|result| {
            check_error_code(&what, result.error_code, result.error_message.as_ref())
        })
    })
}
