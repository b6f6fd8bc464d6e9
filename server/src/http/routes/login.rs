//! HTTP Basic authentication (RFC 7617) with the users of `millrace.admin.users`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_config::admin::ADMIN_USERS;

use crate::http::AdminState;

/// Rejects requests without the password of a user, if there are users.
pub(super) async fn require_login(
    State(broker): State<Arc<AdminState>>,
    Extension(peer): Extension<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    match refusal(&broker, peer, request.headers()).await {
        Some(challenge) => challenge,
        None => next.run(request).await,
    }
}

/// The response that asks for a password, unless the request may pass.
pub(super) async fn refusal(
    broker: &AdminState,
    peer: SocketAddr,
    headers: &HeaderMap,
) -> Option<Response> {
    let users = broker.config.sasl.admin_users.as_ref()?;
    let check = |user: &str, password: &str| users.check(user, password);
    challenge(broker, peer, headers, ["the admin port", ADMIN_USERS], check).await
}

/// The same for any port, given its name and the setting that has its users.
pub(super) async fn challenge(
    broker: &AdminState,
    peer: SocketAddr,
    headers: &HeaderMap,
    [port, setting]: [&str; 2],
    check: impl FnOnce(&str, &str) -> Result<(), String>,
) -> Option<Response> {
    // Browsers and some scrapers send their password only when they are asked for it.
    if let Some(value) = headers.get(header::AUTHORIZATION) {
        let checked = credentials(value)
            .ok_or_else(|| "the Authorization header is not of the scheme Basic".to_owned())
            .and_then(|(user, password)| check(&user, &password));
        let cause = checked.err()?;
        tracing::warn!(client = %peer, %cause, "refusing a login to {port}");
        tokio::time::sleep(Duration::from_millis(broker.config.sasl.failure_delay_ms)).await;
    }
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"millrace\", charset=\"UTF-8\"")];
    let text = format!("this needs the name and the password of a user in {setting}\n");
    Some((StatusCode::UNAUTHORIZED, challenge, text).into_response())
}

/// The name in a request that [`refusal`] has let pass.
pub(super) fn user(headers: &HeaderMap) -> Option<String> {
    Some(credentials(headers.get(header::AUTHORIZATION)?)?.0)
}

fn credentials(value: &HeaderValue) -> Option<(String, String)> {
    let (scheme, encoded) = value.to_str().ok()?.split_once(' ')?;
    let text = String::from_utf8(STANDARD.decode(encoded.trim_ascii()).ok()?).ok()?;
    let (user, password) = text.split_once(':').filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some((user.to_owned(), password.to_owned()))
}
