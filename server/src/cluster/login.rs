//! Authenticates a connection to another node with SASL, and again before its session expires (KIP-368).

use std::cell::Cell;

use millrace_config::cluster::NodeSecurity;
use millrace_formats::types::Nanos;
use millrace_io::event::race;
use millrace_io::{Env, LoginWork};

use super::connection::{HostPort, NodeConnection, NodeError, NodeErrorCause};
use crate::sasl::client::{Authentication, Login, LoginError, Next};

/// How often a request checks whether another one has renewed the session. Milliseconds.
const RENEWAL_POLL_MS: u64 = 1;

/// The login that the files of this node have now.
pub(super) async fn configured_login(env: &Env, security: &NodeSecurity) -> Option<Login> {
    let source = security.login_source.clone()?;
    env.run_blocking(move || source.read()).await.ok()?
}

/// The SASL session of a connection.
pub(super) struct NodeSession {
    login: Login,
    /// When the next request has to authenticate first.
    due: Cell<Option<Nanos>>,
    is_authenticating: Cell<bool>,
}

impl NodeSession {
    /// A session that is due at once.
    pub(super) const fn new(login: Login) -> Self {
        Self { login, due: Cell::new(Some(Nanos(0))), is_authenticating: Cell::new(false) }
    }
}

/// An exchange in progress. The node accepts no other request until it is complete, so dropping it early closes the connection.
struct Attempt<'a> {
    connection: &'a NodeConnection,
    session: &'a NodeSession,
    failure: Option<NodeErrorCause>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.session.is_authenticating.set(false);
        if let Some(cause) = self.failure.take() {
            self.connection.close(cause);
        }
    }
}

impl NodeConnection {
    /// Connects to a node, negotiates versions and authenticates. Host names are resolved on another thread.
    ///
    /// # Errors
    /// [`NodeError`] if that fails or takes longer than `timeout_ms`.
    pub async fn connect_with(
        env: &Env,
        address: &HostPort,
        client_id: &str,
        timeout_ms: u64,
        security: &NodeSecurity,
    ) -> Result<Self, NodeError> {
        let connect = async |login: Option<Login>| {
            let mut security = NodeSecurity { login, ..security.clone() };
            let result = Self::connect_once(env, address, client_id, timeout_ms, &security).await;
            if let Err(NodeError { cause: NodeErrorCause::Authentication(_), .. }) = &result
                && let Some(login) = security.login.as_ref().and_then(Login::as_java_reads)
            {
                security.login = Some(login);
                return Self::connect_once(env, address, client_id, timeout_ms, &security).await;
            }
            result
        };
        let current = security.current_login();
        let result = connect(current.clone()).await;
        // The files may have a password before the cluster does, so it replaces only one that no longer works.
        if let Err(NodeError { cause: NodeErrorCause::Authentication(_), .. }) = &result
            && let Some(source) = &security.login_source
            && let Some(login) = configured_login(env, security).await
            && current.as_ref() != Some(&login)
        {
            return connect(Some(login.clone())).await.inspect(|_| source.adopt(login));
        }
        result
    }

    /// Authenticates if that is due, or waits for the request that does.
    pub(super) async fn ensure_session(&self, timeout_ms: u64) -> Result<(), NodeErrorCause> {
        let Some(session) = &self.session else { return Ok(()) };
        while session.is_authenticating.get() {
            self.env.sleep_until(self.env.now().plus_ms(RENEWAL_POLL_MS)).await;
        }
        if self.is_closed() || session.due.get().is_none_or(|due| self.env.now() < due) {
            return Ok(());
        }
        session.is_authenticating.set(true);
        let cancelled = NodeErrorCause::Disconnected("its authentication was cancelled".to_owned());
        let mut attempt = Attempt { connection: self, session, failure: Some(cancelled) };
        let timeout = async {
            self.env.sleep_until(self.env.now().plus_ms(timeout_ms)).await;
            let hint = if matches!(session.login, Login::Kerberos(_)) {
                " (check that the KDC answers)"
            } else {
                ""
            };
            Err(NodeErrorCause::Connect(format!(
                "no SASL authentication within {timeout_ms} ms{hint}"
            )))
        };
        let result = Box::pin(race(self.authenticate(&session.login, timeout_ms), timeout)).await;
        attempt.failure = result.as_ref().err().cloned();
        session.due.set(result?.map(|ms| self.env.now().plus_ms(ms)));
        Ok(())
    }

    /// Returns after how long the session has to be renewed.
    async fn authenticate(
        &self,
        login: &Login,
        timeout_ms: u64,
    ) -> Result<Option<u64>, NodeErrorCause> {
        let authentication = Authentication::new(login, self.node());
        let response = self.exchange(&authentication.handshake_request(), timeout_ms).await?;
        let mut state = self.step(authentication, move |it| it.after_handshake(&response)).await?;
        loop {
            state = match state {
                (authentication, Next::Send(request)) => {
                    let response = self.exchange(&request, timeout_ms).await?;
                    self.step(authentication, move |it| it.after_response(&response)).await?
                }
                (_, Next::Done { renew_after_ms }) => return Ok(renew_after_ms),
            };
        }
    }

    /// Runs a step on another thread, because it may derive a key or fetch a token.
    async fn step(
        &self,
        mut authentication: Authentication,
        step: impl FnOnce(&mut Authentication) -> Result<Next, LoginError> + Send + 'static,
    ) -> Result<(Authentication, Next), NodeErrorCause> {
        let job = move || step(&mut authentication).map(|next| (authentication, next));
        let result = match self.session.as_ref().map(|session| &session.login) {
            Some(Login::Kerberos(_)) => self.env.run_for_login(LoginWork::Kdc, job).await,
            _ => self.env.run_blocking(job).await,
        };
        result.unwrap_or_else(|error| Err(LoginError(error.to_string()))).map_err(|error| {
            tracing::warn!(node = self.node(), %error,
                "cannot authenticate to another node (check the JAAS configuration and the mechanism of its listener)");
            NodeErrorCause::Authentication(error.0)
        })
    }
}
