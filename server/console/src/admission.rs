//! The path of a request: the guards that it passes before its body is read, and its turn on a worker.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::call::Call;
use crate::error::ApiError;
use crate::host::User;
use crate::http::{API_PATH, Request, Response};
use crate::routes::{Kind, Route, session, wrong_method};
use crate::workers::Owner;
use crate::{Console, assets, sync};

/// Enough for a record of Kafka's default maximum size in Base64.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Enough for a large token.
const LOGIN_BYTES_MAX: usize = 32 << 10;

/// What becomes of a request.
pub enum Admission {
    /// It is for a file, or it is refused.
    Answered(Response),
    /// It needs a worker.
    Admitted(Box<Admitted>),
}

/// A request that has passed the guards.
pub struct Admitted {
    console: Arc<Console>,
    request: Request,
    target: Target,
    /// `None` before the login.
    user: Option<User>,
}

/// The receiver of a response.
pub trait Client: Send {
    /// Whether it still waits. Otherwise a queued request is dropped.
    fn is_waiting(&self) -> bool;
    /// Delivers the response without blocking.
    fn respond(self: Box<Self>, response: Response);
}

#[derive(Clone, Copy)]
enum Target {
    Session,
    LogIn,
    LogOut,
    Route(&'static Route),
}

impl Console {
    /// Checks a request. This takes microseconds and never waits for the broker.
    #[must_use]
    pub fn admit(self: &Arc<Self>, request: Request) -> Admission {
        let is_post = match request.method.as_str() {
            "GET" | "HEAD" => false,
            "POST" if request.path.starts_with(API_PATH) => true,
            _ => return Admission::Answered(Response::error(&wrong_method())),
        };
        let Some(path) = request.path.strip_prefix(API_PATH) else {
            return Admission::Answered(assets::respond(&request));
        };
        match self.guard(&request, is_post, path.strip_prefix("v1/").unwrap_or_default()) {
            Ok((target, user)) => {
                let console = Arc::clone(self);
                Admission::Admitted(Box::new(Admitted { console, request, target, user }))
            }
            Err(error) => Admission::Answered(Response::error(&error)),
        }
    }

    fn guard(
        &self,
        request: &Request,
        is_post: bool,
        path: &str,
    ) -> Result<(Target, Option<User>), ApiError> {
        check_origin(request, is_post)?;
        let target = match (path, is_post) {
            ("session", false) => Target::Session,
            ("session/login", true) => Target::LogIn,
            ("session/logout", true) => Target::LogOut,
            ("session" | "session/login" | "session/logout", _) => return Err(wrong_method()),
            _ => Target::Route(Route::find(is_post, path)?),
        };
        if !self.is_running.load(Ordering::Acquire) {
            return Err(ApiError::unavailable("The broker is starting or shutting down.")
                .remedy("Try again in a moment. /readyz on this port shows its state."));
        }
        let user = if self.settings.mechanisms.is_empty() {
            Some(User::anonymous(request.peer))
        } else {
            self.sessions.lock().find(request, sync::now())
        };
        match target {
            Target::Route(_) if user.is_none() => Err(login_required()),
            Target::Route(route) if route.kind == Kind::Change && self.settings.is_read_only => {
                Err(ApiError::new(403, "read_only", "This console is read-only.").remedy(
                    "Use millrace-tools, or start the broker with millrace.console.read.only=false.",
                ))
            }
            _ => Ok((target, user)),
        }
    }
}

impl Admitted {
    /// The size of the largest body that the request may have.
    #[must_use]
    pub fn body_bytes_max(&self) -> usize {
        match self.target {
            Target::Route(route) if route.kind != Kind::Read => BODY_BYTES_MAX,
            _ => LOGIN_BYTES_MAX,
        }
    }

    /// Queues the request for a worker. Drops `client` without a response if too many requests wait.
    pub fn submit(self: Box<Self>, body: Bytes, client: Box<dyn Client>) {
        let owner = match &self.user {
            None => Owner::Visitors,
            Some(user) if self.console.settings.mechanisms.is_empty() => {
                Owner::Address(user.address.ip())
            }
            Some(user) => Owner::Principal(user.principal.clone()),
        };
        let workers = Arc::clone(&self.console.workers);
        let work = move || {
            if client.is_waiting() {
                let result = catch_unwind(AssertUnwindSafe(|| self.run(&body)))
                    .unwrap_or_else(|_| Err(ApiError::internal("The console has a bug.")));
                client.respond(result.unwrap_or_else(|error| Response::error(&error)));
            }
        };
        workers.submit(owner, Box::new(work));
    }

    fn run(&self, body: &[u8]) -> Result<Response, ApiError> {
        let Self { console, request, .. } = self;
        match self.target {
            Target::Session => session::describe(console, self.valid_user()?, None),
            Target::LogIn => session::log_in(console, request, body),
            Target::LogOut => session::log_out(console, request),
            Target::Route(route) => {
                let user = self.valid_user()?.ok_or_else(login_required)?;
                let call = Call::new(console, user.clone(), &request.query, body)?;
                let mut result = (route.handler)(&call);
                match &mut result {
                    _ if route.kind != Kind::Change || call.is_preview => {}
                    Ok(_) => console.monitor.invalidate(),
                    // The audit log lacks the changes that are denied before their first Kafka request.
                    Err(error) if error.status == 403 => {
                        tracing::warn!(user = ?user.principal, client = %user.address, route = route.path, "console change denied");
                    }
                    Err(error) if error.status == 503 => {
                        console.monitor.invalidate();
                        error.message +=
                            " The change may still take effect, so check before you repeat it.";
                    }
                    Err(_) => {}
                }
                Ok(Response::json(200, result?))
            }
        }
    }

    /// Ends a session whose credentials have changed or expired. The broker may also refuse the address of an anonymous user.
    fn valid_user(&self) -> Result<Option<&User>, ApiError> {
        if let Some(user) = &self.user
            && !self.console.host.is_valid(user)?
        {
            self.console.sessions.lock().close(&self.request);
            return Ok(None);
        }
        Ok(self.user.as_ref())
    }
}

/// Refuses requests that another page makes a browser send (CSRF), also if that page is on another port of the same host.
fn check_origin(request: &Request, is_post: bool) -> Result<(), ApiError> {
    let is_own = |origin: &str| origin.split_once("://").map(|it| it.1) == request.header("host");
    if !matches!(request.header("sec-fetch-site"), None | Some("same-origin" | "none"))
        || !request.header("origin").is_none_or(is_own)
    {
        return Err(ApiError::new(403, "cross_origin", "Other web pages cannot use this API.")
            .remedy("If there is a proxy, make it forward the Host header unchanged."));
    }
    // Forms cannot send this type, and scripts of other pages need a CORS preflight for it, which never succeeds.
    let media_type = request.header("content-type").and_then(|value| value.split(';').next());
    if is_post && !media_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json")) {
        return Err(ApiError::new(415, "not_json", "The body must be JSON.")
            .remedy("Send the header Content-Type: application/json."));
    }
    Ok(())
}

fn login_required() -> ApiError {
    ApiError::new(401, "login_required", "You are not logged in, or your session has ended.")
        .remedy("Log in with your Kafka credentials.")
}
