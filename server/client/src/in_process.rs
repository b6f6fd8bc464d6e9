//! Requests without sockets, for a client that runs inside a broker.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use crate::request_error::RequestError;

/// Delivers the requests of a client with [`ClusterSettings::in_process`](crate::cluster::ClusterSettings::in_process).
pub trait InProcess: Send + Sync {
    /// Waits for the response of the broker at `address`, which is empty if the request has none. Frames have no size prefix.
    /// `api` names the request in errors.
    fn exchange(
        &self,
        address: &str,
        api: &'static str,
        frame: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RequestError>;
}

impl fmt::Debug for dyn InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InProcess")
    }
}
