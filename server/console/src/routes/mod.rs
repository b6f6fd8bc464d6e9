//! The routes of the API. `docs/reference/console-api/` describes them.

mod access;
mod diagnostics;
mod groups;
mod health;
mod overview;
mod rebalance;
mod records;
pub(crate) mod session;
mod topics;
pub(crate) mod visible;

use crate::call::{Call, Reply};
use crate::error::ApiError;

const AREAS: &[&[Route]] = &[
    access::ROUTES,
    diagnostics::ROUTES,
    groups::ROUTES,
    health::ROUTES,
    overview::ROUTES,
    rebalance::ROUTES,
    records::ROUTES,
    topics::ROUTES,
];

type Handler = fn(&Call<'_>) -> Result<Reply, ApiError>;

/// A method, a path below `/console/api/v1/`, and their handler.
pub(crate) struct Route {
    pub(crate) kind: Kind,
    pub(crate) path: &'static str,
    pub(crate) handler: Handler,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Search,
    Change,
}

impl Route {
    const fn get(path: &'static str, handler: Handler) -> Self {
        Self { kind: Kind::Read, path, handler }
    }

    /// A POST that only reads, for arguments that do not fit into a URL.
    const fn search(path: &'static str, handler: Handler) -> Self {
        Self { kind: Kind::Search, path, handler }
    }

    /// A route that changes something. A read-only console never calls it.
    const fn post(path: &'static str, handler: Handler) -> Self {
        Self { kind: Kind::Change, path, handler }
    }

    pub(crate) fn find(is_post: bool, path: &str) -> Result<&'static Self, ApiError> {
        let mut routes = AREAS.iter().copied().flatten().filter(|it| it.path == path).peekable();
        if routes.peek().is_none() {
            return Err(ApiError::not_found("The API has no such route."));
        }
        routes.find(|route| (route.kind != Kind::Read) == is_post).ok_or_else(wrong_method)
    }
}

pub(crate) fn wrong_method() -> ApiError {
    ApiError::new(405, "wrong_method", "The route does not take this method.")
        .remedy("Read with GET, and make changes with POST.")
}
