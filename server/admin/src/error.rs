//! Why an administrative task has failed.

use millrace_client::request_error::RequestError;

#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The task is wrong, or impossible in this cluster.
    #[error("{0}")]
    Invalid(String),
    #[error(
        "{purpose} needs the permission {permission} on {resource}: grant it with `acls --add`"
    )]
    Forbidden { purpose: String, permission: String, resource: String },
    /// The user may not describe this topic, but a broker has named it among its replicas.
    #[error(
        "planning for all topics needs the permission Describe on topic `{0}`: grant it with `acls --add`"
    )]
    HiddenTopic(String),
    #[error(transparent)]
    Request(#[from] RequestError),
}

pub fn invalid<T>(text: impl Into<String>) -> Result<T, AdminError> {
    Err(AdminError::Invalid(text.into()))
}
