//! A request to the API as its handler sees it, and the handler's reply.

use std::str::FromStr;

use millrace_admin::admin::Admin;
use millrace_client::cluster::Cluster;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::Console;
use crate::error::ApiError;
use crate::host::{Operation, Resource, User};
use crate::http::{parse_body, parse_query};

/// A request of a user who has passed the guards.
pub(crate) struct Call<'a> {
    pub(crate) console: &'a Console,
    pub(crate) user: User,
    /// Whether the body has `preview: true`. Then nothing may change.
    pub(crate) is_preview: bool,
    pub(crate) confirm: Option<String>,
    query: Vec<(String, String)>,
    body: Value,
}

/// The JSON text of a successful response.
#[derive(Debug)]
pub(crate) struct Reply(pub(crate) Vec<u8>);

impl Reply {
    pub(crate) fn json(value: &impl Serialize) -> Result<Self, ApiError> {
        serde_json::to_vec(value).map(Self).map_err(unwritable)
    }
}

impl<'a> Call<'a> {
    pub(crate) fn new(
        console: &'a Console,
        user: User,
        query: &str,
        body: &[u8],
    ) -> Result<Self, ApiError> {
        let mut body = parse_body(body)?;
        let mut take = |name| body.as_object_mut().and_then(|fields| fields.remove(name));
        let is_preview = match take("preview") {
            None => false,
            Some(Value::Bool(value)) => value,
            Some(_) => return Err(ApiError::invalid("The field preview must be true or false.")),
        };
        let confirm = take("confirm").and_then(|name| name.as_str().map(str::to_owned));
        let query = parse_query(query)
            .ok_or_else(|| ApiError::invalid("The query is not URL-encoded UTF-8."))?;
        Ok(Self { console, user, is_preview, confirm, query, body })
    }

    /// A decoded parameter of the query.
    pub(crate) fn query(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, ApiError> {
        self.query(name)
            .ok_or_else(|| ApiError::invalid(format!("The parameter {name} is missing.")))
    }

    /// `None` if the parameter is missing or empty.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let text = self.query(name).filter(|text| !text.is_empty());
        text.map(str::parse).transpose().map_err(|_| must_be(name, "a number in its range"))
    }

    /// False if the parameter is missing or empty.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.query(name) {
            None | Some("" | "false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(must_be(name, "true or false")),
        }
    }

    /// The body without `preview` and `confirm`. `T` should deny unknown fields, so that a misspelled `preview` changes nothing.
    pub(crate) fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        T::deserialize(&self.body).map_err(unreadable)
    }

    /// A Kafka client whose requests run as the user.
    pub(crate) fn cluster(&self) -> Cluster {
        crate::host::cluster(&self.console.host, &self.user)
    }

    /// The same client, for the functions of `millrace_admin`.
    pub(crate) fn admin(&self) -> Admin {
        Admin::through(self.cluster(), crate::host::THIS_BROKER)
    }

    /// For each name, whether the ACLs allow the operation to the user.
    pub(crate) fn permitted(
        &self,
        operation: Operation,
        resource: Resource,
        names: &[&str],
    ) -> Result<Vec<bool>, ApiError> {
        Ok(self.console.host.permitted(&self.user, operation, resource, names)?)
    }

    /// Whether the ACLs allow the operation to the user.
    pub(crate) fn may(
        &self,
        operation: Operation,
        resource: Resource,
        name: &str,
    ) -> Result<bool, ApiError> {
        Ok(self.permitted(operation, resource, &[name])? == [true])
    }
}

pub(crate) fn unreadable(error: serde_json::Error) -> ApiError {
    ApiError::invalid(format!("The body is not valid: {error}."))
}

fn unwritable(error: serde_json::Error) -> ApiError {
    ApiError::internal(format!("The response cannot be written: {error}."))
}

fn must_be(name: &str, what: &str) -> ApiError {
    ApiError::invalid(format!("The parameter {name} must be {what}."))
}
