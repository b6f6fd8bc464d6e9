//! The set-up of a connection. Every socket of the client is opened here.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::blocking_client::explain_io_error;
use crate::properties::{ClientProperties, SettingError};
use crate::request_error::RequestError;
use crate::security::Security;
use crate::stream::Stream;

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
    /// TLS and SASL.
    pub security: Security,
}

impl ConnectionSettings {
    /// Replaces the settings that `properties` contains.
    pub fn configured(self, properties: &mut ClientProperties) -> Result<Self, SettingError> {
        Ok(Self {
            client_id: properties.take_name("client.id").unwrap_or(self.client_id),
            timeout: properties.take_millis("request.timeout.ms")?.unwrap_or(self.timeout),
            security: Security::configured(properties)?,
            ..self
        })
    }

    /// Connects, and completes the TLS handshake if there is one. SASL follows in [`BlockingClient`](crate::blocking_client::BlockingClient).
    pub(crate) fn open_stream(&self, address: &str) -> Result<Stream, RequestError> {
        let socket = self.open(address)?;
        let Some(config) = &self.security.tls else { return Ok(Stream::plain(socket)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let timeout = self.connect_timeout();
        socket
            .set_read_timeout(Some(timeout))
            .and_then(|()| socket.set_write_timeout(Some(timeout)))
            .and_then(|()| Stream::encrypted(socket, config, host.trim_matches(['[', ']'])))
            .map_err(|error| {
                RequestError::from_tls(address, &error).unwrap_or_else(|| {
                    let text = format!("TLS handshake: {}", explain_io_error(error, timeout));
                    RequestError::Connect {
                        address: address.into(),
                        source: io::Error::other(text),
                    }
                })
            })
    }

    fn connect_timeout(&self) -> Duration {
        self.timeout.clamp(Duration::from_millis(1), CONNECT_TIMEOUT_MAX)
    }

    /// Returns a connected socket, before TLS and SASL. Tries all addresses that the host name resolves to.
    pub fn open(&self, address: &str) -> Result<TcpStream, RequestError> {
        let resolve = |source| RequestError::Resolve { address: address.into(), source };
        let timeout = self.connect_timeout();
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
