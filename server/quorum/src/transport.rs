//! Connections to other controllers, which the server provides with its TLS and SASL.

use millrace_protocol::ApiKey;
use millrace_protocol::messages::Request;

use crate::Address;

/// Opens connections to controller listeners.
pub trait Transport: Clone + 'static {
    /// An open connection.
    type Connection: Connection;

    /// Connects, negotiates versions and authenticates. The error says why that failed.
    fn connect(
        &self,
        address: &Address,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<Self::Connection, String>>;
}

/// A connection to another controller. Dropping it closes it.
pub trait Connection: 'static {
    /// The lowest and the highest version of an API that the other node supports.
    fn offered_versions(&self, api: ApiKey) -> Option<(i16, i16)>;

    /// Sends a request in the highest common version. The connection cannot be used after an error.
    fn call<R: Request>(
        &self,
        request: &R,
        timeout_ms: u64,
    ) -> impl Future<Output = Result<R::Response, String>>;

    /// Completes when the connection has ended.
    fn closed(&self) -> impl Future<Output = ()>;
}
