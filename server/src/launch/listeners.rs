//! Resolves `listeners` to the addresses that every shard binds.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use millrace_config::listeners::Listener;
use socket2::{Domain, Socket, Type};

use super::LaunchError;

/// How often, and with which delay, to try an address that is in use.
const BIND_ATTEMPTS_MAX: usize = 300;
const BIND_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The name of each listener with its address.
pub type Addresses = Vec<(String, SocketAddr)>;

/// Resolves the address of each listener. A port of 0 is replaced by a free one here, so that all shards bind the same.
///
/// While the returned sockets are open, the kernel does not choose their ports for others, such as the admin port or a connection to a
/// controller. The shards listen only after recovery.
pub(super) fn reserve_addresses(
    listeners: &[Listener],
) -> Result<(Addresses, Vec<Socket>), LaunchError> {
    reserve_with(listeners, reserve_when_free)
}

/// The same, without waiting for an address that is in use.
pub(super) fn reserve_free_addresses(
    listeners: &[Listener],
) -> Result<(Addresses, Vec<Socket>), LaunchError> {
    reserve_with(listeners, reserve)
}

fn reserve_with(
    listeners: &[Listener],
    bind: fn(SocketAddr) -> io::Result<Socket>,
) -> Result<(Addresses, Vec<Socket>), LaunchError> {
    let (mut addresses, mut reservations) = (Addresses::new(), Vec::new());
    for listener in listeners {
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
        let reservation = bind(*address).map_err(failed)?;
        let bound = reservation.local_addr().map_err(failed)?.as_socket().unwrap_or(*address);
        addresses.push((listener.name.clone(), bound));
        reservations.push(reservation);
    }
    Ok((addresses, reservations))
}

/// Fails if another process listens on the address. Retries, because the sockets of a killed process remain until its last writes have
/// ended.
fn reserve_when_free(address: SocketAddr) -> io::Result<Socket> {
    for _ in 0..BIND_ATTEMPTS_MAX {
        match reserve(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => pause(BIND_RETRY_DELAY),
            reserved => return reserved,
        }
    }
    reserve(address)
}

/// Binds without `SO_REUSEPORT`, with which the shards would share the address with another broker. Does not listen, because scripts
/// take an accepted connection as a sign that the broker is ready.
pub(super) fn reserve(address: SocketAddr) -> io::Result<Socket> {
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

    use millrace_config::{HostEnvironment, load};

    use super::*;

    #[test]
    fn reserved_port_is_taken_but_accepts_no_connections() {
        let host = HostEnvironment { cores: 1, host_name: None };
        let config = load(b"listeners=PLAINTEXT://127.0.0.1:0", &[], &host).unwrap().config;
        let (addresses, _reservations) = reserve_addresses(&config.listeners).unwrap();
        let address = addresses[0].1;
        let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        assert_eq!(other.bind(&address.into()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert_eq!(
            TcpStream::connect(address).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }

    #[test]
    fn port_of_another_listener_cannot_be_reserved() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let error = reserve(other.local_addr().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
