//! The set-up of a connection. Every socket of the client is opened here.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::properties::{ClientProperties, SettingError};
use crate::request_error::RequestError;

/// Kafka's default of `socket.connection.setup.timeout.ms`.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// How to connect to any broker of a cluster.
#[derive(Clone, Debug)]
pub struct ConnectionSettings {
    /// `client.id`.
    pub client_id: String,
    /// Applies to connecting and to each request.
    pub timeout: Duration,
    /// Whether the user has asked the program to stop. Waits end soon after that.
    pub is_interrupted: fn() -> bool,
}

impl ConnectionSettings {
    /// Replaces the settings that `properties` contains.
    pub fn configured(self, properties: &mut ClientProperties) -> Result<Self, SettingError> {
        properties.take_choice("security.protocol", &[("PLAINTEXT", ())])?;
        Ok(Self {
            client_id: properties.take("client.id").unwrap_or(self.client_id),
            timeout: properties.take_millis("request.timeout.ms")?.unwrap_or(self.timeout),
            ..self
        })
    }

    /// Returns a socket that is ready for requests. Tries all addresses that the host name resolves to.
    pub fn open(&self, address: &str) -> Result<TcpStream, RequestError> {
        let resolve = |source| RequestError::Resolve { address: address.into(), source };
        let timeout = self.timeout.clamp(Duration::from_millis(1), CONNECT_TIMEOUT_MAX);
        let mut last = io::Error::other("the host name has no address");
        for candidate in address.to_socket_addrs().map_err(resolve)? {
            let connected = TcpStream::connect_timeout(&candidate, timeout);
            match connected.and_then(|stream| stream.set_nodelay(true).map(|()| stream)) {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(RequestError::Connect { address: address.into(), source: last })
    }
}
