//! Resolves `listeners` to the addresses that every shard binds.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use super::LaunchError;
use crate::config::BrokerConfig;

/// How often, and with which delay, to try an address that is in use.
const BIND_ATTEMPTS_MAX: usize = 300;
const BIND_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The name of each listener with its address.
pub(super) type Addresses = Vec<(String, SocketAddr)>;

/// Resolves the address of each listener. A port of 0 is replaced by a free one here, so that all shards bind the same.
pub(super) fn resolve_addresses(config: &BrokerConfig) -> Result<Addresses, LaunchError> {
    let mut addresses = Addresses::new();
    for listener in &config.listeners {
        let host = if listener.bind.host.is_empty() { "0.0.0.0" } else { &listener.bind.host };
        let failed = |source| LaunchError::Listen {
            listener: listener.name.clone(),
            address: listener.bind.to_string(),
            source,
        };
        let found: Vec<SocketAddr> =
            (host, listener.bind.port).to_socket_addrs().map_err(failed)?.collect();
        // Prefer IPv4 for names with addresses of both kinds, as Java does.
        let preferred = found.iter().find(|address| address.is_ipv4()).or(found.first());
        let address = preferred.ok_or_else(|| failed(io::ErrorKind::AddrNotAvailable.into()))?;
        addresses.push((listener.name.clone(), wait_until_free(*address).map_err(failed)?));
    }
    Ok(addresses)
}

/// Returns the address with its final port. Fails if another process listens on it. Retries, because the sockets of a killed process
/// remain until its last writes have ended.
fn wait_until_free(address: SocketAddr) -> io::Result<SocketAddr> {
    let mut probe = bind_probe(address);
    for _ in 0..BIND_ATTEMPTS_MAX {
        if !probe.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            break;
        }
        pause(BIND_RETRY_DELAY);
        probe = bind_probe(address);
    }
    probe?.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable.into())
}

/// Binds without `SO_REUSEPORT`, with which the shards would share the address with another broker. Does not listen, because scripts
/// take an accepted connection as a sign that the broker is ready.
fn bind_probe(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

#[expect(clippy::disallowed_methods, reason = "no shard with a clock is running yet")]
fn pause(time: Duration) {
    std::thread::sleep(time);
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn probe_accepts_no_connections() {
        let probe = bind_probe(([127, 0, 0, 1], 0).into()).unwrap();
        let address = probe.local_addr().unwrap().as_socket().unwrap();
        assert_eq!(
            TcpStream::connect(address).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }

    #[test]
    fn probe_detects_another_listener() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let error = bind_probe(other.local_addr().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
