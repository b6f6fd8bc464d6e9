//! The health of the cluster.

use serde::Serialize;

use super::Route;
use crate::call::{Call, Reply};
use crate::change::Command;
use crate::error::ApiError;
use crate::health::Finding;

pub(super) const ROUTES: &[Route] = &[Route::get("health", health)];

#[derive(Serialize)]
struct Summary<'a> {
    status: &'static str,
    checked_ms: Option<i64>,
    findings: &'a [Finding],
    not_checked: &'a [String],
    command: String,
}

fn health(call: &Call<'_>) -> Result<Reply, ApiError> {
    let verdict = call.console.health.verdict(call)?;
    let verdict = verdict.as_deref();
    Reply::json(&Summary {
        status: verdict.map_or("checking", |it| it.status),
        checked_ms: verdict.map(|it| it.checked_ms),
        findings: verdict.map_or(&[], |it| &it.findings),
        not_checked: verdict.map_or(&[], |it| &it.not_checked),
        command: Command::new(call, "health").0,
    })
}
