//! AlterUserScramCredentials, version 0.
//!
//! The client sends the salted password. Only the keys that derive from it are stored.

use std::collections::BTreeSet;

use millrace_metadata::MetadataImage;
use millrace_metadata::controller::CALL_RECORDS_MAX;
use millrace_metadata::controller::scram::AlterScramCredentials;
use millrace_metadata::record::{RemoveUserScramCredential, UserScramCredential};

use super::api_error::ApiError;
use super::authorization::{Operation, Resource};
use super::forwarding::Forwarded;
use super::{NodeContext, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequestUpsertion as Upsertion,
    AlterUserScramCredentialsResponseResult as UserResult,
};
use crate::protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use crate::sasl::scram::ScramHash;

pub(super) async fn handle(
    node: &NodeContext,
    context: &RequestContext,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let alter = async {
        node.authorize(context, Operation::Alter, Resource::Cluster)?;
        if request.deletions.len() + request.upsertions.len() > CALL_RECORDS_MAX {
            let message = "Unable to perform excessively large batch operation.";
            return Err(ApiError::with_message(ErrorCode::PolicyViolation, message));
        }
        let upsertions = request.upsertions.clone();
        let derive = move || upsertions.iter().map(credential).collect();
        let upsertions = node.client.env().compute_for_client(derive).await;
        let upsertions = upsertions.map_err(|_| ErrorCode::UnknownServerError)?;
        let deletions = request.deletions.iter().map(|deletion| RemoveUserScramCredential {
            name: deletion.name.detached(),
            mechanism: deletion.mechanism,
        });
        let call = AlterScramCredentials { deletions: deletions.collect(), upsertions };
        Ok(node.call_controller(call).await?)
    };
    match alter.await {
        Ok(results) => {
            response(results.iter().map(|(user, result)| (user.as_str(), ApiError::from(result))))
        }
        Err(error) => request.failed(context.version(), error),
    }
}

fn credential(upsertion: &Upsertion) -> UserScramCredential {
    let Upsertion { name, mechanism, iterations, salt, salted_password } = upsertion;
    match ScramHash::from_code(*mechanism) {
        Some(hash) => hash.credential(name, salt, *iterations, salted_password),
        // The controller rejects it.
        None => {
            UserScramCredential { name: name.clone(), mechanism: *mechanism, ..Default::default() }
        }
    }
}

fn response<'a>(
    results: impl Iterator<Item = (&'a str, ApiError)>,
) -> AlterUserScramCredentialsResponse {
    let results = results.map(|(user, error)| UserResult {
        user: user.into(),
        error_code: error.code,
        error_message: error.message,
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

impl Forwarded for AlterUserScramCredentialsRequest {
    fn failed(&self, _version: i16, error: ApiError) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.iter().map(|deletion| deletion.name.as_str());
        let users: BTreeSet<&str> =
            deleted.chain(self.upsertions.iter().map(|it| it.name.as_str())).collect();
        response(users.into_iter().map(|user| (user, error.clone())))
    }

    fn is_applied(
        &self,
        response: &AlterUserScramCredentialsResponse,
        image: &MetadataImage,
    ) -> bool {
        let failed = response.results.iter().filter(|result| result.error_code != 0);
        let failed: BTreeSet<&str> = failed.map(|result| result.user.as_str()).collect();
        let deleted = self.deletions.iter().map(|it| (&it.name, it.mechanism, None));
        let set = self.upsertions.iter().map(|it| (&it.name, it.mechanism, Some(&it.salt)));
        deleted.chain(set).all(|(user, mechanism, salt)| {
            let stored = image.access.credentials.get(&(mechanism, user.to_string()));
            failed.contains(user.as_str()) || stored.map(|stored| &stored.salt) == salt
        })
    }
}
