//! Logging in and out. These are the only routes that need no session.

use serde::{Deserialize, Serialize};

use crate::call::Reply;
use crate::error::ApiError;
use crate::host::{Credentials, HostError, User};
use crate::http::{Request, Response, parse_body};
use crate::sessions::{Secrets, set_cookie};
use crate::{Console, sync};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    username: Option<String>,
    password: Option<String>,
    token: Option<String>,
    #[serde(default)]
    bearer: bool,
}

#[derive(Serialize)]
struct Description<'a> {
    principal: Option<String>,
    mechanisms: &'a [&'a str],
    read_only: bool,
    hides_contents: bool,
    has_schema_registry: bool,
    sample_interval_ms: u64,
    node: Option<Node<'a>>,
    key: Option<&'a str>,
}

#[derive(Serialize)]
struct Node<'a> {
    id: i32,
    version: &'a str,
    bootstrap_server: &'a str,
    security_protocol: &'a str,
}

pub(crate) fn describe(
    Console { settings, .. }: &Console,
    user: Option<&User>,
    key: Option<&str>,
) -> Result<Response, ApiError> {
    let description = Description {
        principal: user.map(|user| format!("User:{}", user.principal)),
        mechanisms: &settings.mechanisms,
        read_only: settings.is_read_only,
        hides_contents: settings.hides_contents,
        has_schema_registry: settings.registry.is_some(),
        sample_interval_ms: settings.sample_interval.as_millis() as u64,
        node: user.map(|_| Node {
            id: settings.node_id,
            version: settings.version,
            bootstrap_server: &settings.bootstrap_server,
            security_protocol: settings.security_protocol,
        }),
        key,
    };
    Ok(Response::json(200, Reply::json(&description)?))
}

pub(crate) fn log_in(
    console: &Console,
    request: &Request,
    body: &[u8],
) -> Result<Response, ApiError> {
    check_has_login(console)?;
    let (credentials, is_bearer) = credentials(body)?;
    let address = request.peer.ip();
    if let Err(wait) = console.login_throttle.lock().charge(address, sync::now()) {
        let seconds = (wait.as_secs() + 1).to_string();
        let error = ApiError::new(429, "throttled", "Too many logins from your address failed.")
            .remedy(format!("Try again in {seconds} s."));
        return Ok(Response::error(&error).with("retry-after", &seconds));
    }
    let result = console.host.log_in(&credentials, request.peer);
    if !matches!(result, Err(HostError::Refused(_))) {
        console.login_throttle.lock().refund(address);
    }
    let (user, secrets) = (result?, Secrets::new(is_bearer));
    let response = describe(console, Some(&user), Some(&secrets.key))?;
    console.sessions.lock().open(user, &secrets, sync::now());
    if is_bearer {
        return Ok(response);
    }
    console.sessions.lock().close(request);
    Ok(response.with("set-cookie", &set_cookie(request, &secrets.cookie, console.settings.has_tls)))
}

pub(crate) fn log_out(console: &Console, request: &Request) -> Result<Response, ApiError> {
    check_has_login(console)?;
    console.sessions.lock().close(request);
    let cookie = set_cookie(request, "", console.settings.has_tls);
    Ok(describe(console, None, None)?.with("set-cookie", &cookie))
}

fn check_has_login(console: &Console) -> Result<(), ApiError> {
    if console.settings.mechanisms.is_empty() {
        return Err(ApiError::invalid("This console has no login, because its listener has none."));
    }
    Ok(())
}

/// The parser's own message could repeat a password.
fn credentials(body: &[u8]) -> Result<(Credentials, bool), ApiError> {
    match Login::deserialize(&parse_body(body)?) {
        Ok(Login { username: Some(user), password: Some(password), token: None, bearer }) => {
            Ok((Credentials::Password { user, password: password.into() }, bearer))
        }
        Ok(Login { username: None, password: None, token: Some(token), bearer }) => {
            Ok((Credentials::Token(token.into()), bearer))
        }
        _ => Err(ApiError::invalid("A login has either a username and a password, or a token.")),
    }
}
