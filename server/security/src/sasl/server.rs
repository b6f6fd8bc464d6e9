//! The server side of a mechanism.

use millrace_formats::scram::ScramCredentials;
use millrace_formats::types::TimestampMs;

/// How much of a name that a client has chosen appears in the log. Characters.
const LOGGED_CHARS_MAX: usize = 100;

/// Checks the credentials of clients with one mechanism. Each shard has its own for each listener.
pub trait Verifier {
    /// Begins the exchange with a client.
    fn start(&self) -> Box<dyn ServerExchange>;
}

/// The exchange with one client.
pub trait ServerExchange {
    /// Processes a token of the client. This runs on the shard, so it must take microseconds only.
    ///
    /// # Errors
    /// [`Failure`] ends the exchange.
    fn step(&mut self, token: &[u8], context: &ServerContext<'_>) -> Result<Step, Failure>;
}

/// The state of the broker when a token arrives.
#[derive(Debug, Clone, Copy)]
pub struct ServerContext<'a> {
    /// The credentials in the metadata.
    pub credentials: &'a ScramCredentials,
    /// The time.
    pub now_ms: TimestampMs,
}

/// The answer to a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The client has to answer this token.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Done {
        /// The last token for the client.
        token: Vec<u8>,
        /// The name of its principal.
        user: String,
        /// When its credential expires, which ends the session.
        expires_ms: Option<TimestampMs>,
    },
}

/// A client is not authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The message for the client. `None` selects the general one about invalid credentials.
    pub message: Option<String>,
    /// The cause for the log, without secrets.
    pub cause: String,
}

impl Failure {
    /// A failure whose cause the client does not learn.
    pub fn hidden(cause: impl Into<String>) -> Self {
        Self { message: None, cause: cause.into() }
    }

    /// A failure whose cause the client learns.
    pub fn told(message: impl Into<String>) -> Self {
        let cause = message.into();
        Self { message: Some(cause.clone()), cause }
    }

    /// A client wants to act as another user than the one whose password it sends.
    pub(super) fn other_identity() -> Self {
        Self::told(
            "Authentication failed: Client requested an authorization id that is different from username",
        )
    }
}

/// Quotes and shortens a name that a client has chosen.
#[must_use]
pub fn quoted(name: &str) -> String {
    let shown: String = name.chars().take(LOGGED_CHARS_MAX).collect();
    format!("{shown:?}{}", if shown.len() < name.len() { "..." } else { "" })
}
