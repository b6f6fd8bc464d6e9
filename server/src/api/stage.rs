//! The stages of a connection, and the APIs that each allows. `dispatch` checks this table, so no handler can forget authentication.

use crate::protocol::ApiKey::{self, ApiVersions, SaslAuthenticate, SaslHandshake};

/// How far a connection is with its authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A new connection to a SASL listener.
    Versions,
    /// The client knows the API versions, and has to choose a mechanism.
    Handshake,
    /// The client sends the tokens of its mechanism in SaslAuthenticate requests.
    Tokens,
    /// The client sends the tokens in frames without a header, after version 0 of SaslHandshake.
    RawTokens,
    /// The principal is known.
    Authenticated,
    /// The connection closes after the response that says so.
    Failed,
}

impl Stage {
    /// Whether a request may start. Any other closes the connection.
    #[must_use]
    pub const fn allows(self, api: ApiKey) -> bool {
        match self {
            Self::Versions => matches!(api, ApiVersions | SaslHandshake),
            Self::Handshake => matches!(api, SaslHandshake),
            Self::Tokens => matches!(api, SaslAuthenticate),
            Self::RawTokens | Self::Failed => false,
            Self::Authenticated => true,
        }
    }
}
