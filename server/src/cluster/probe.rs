//! Finds out whether a process listens at an address.

use std::io::ErrorKind;
use std::net::SocketAddr;

use millrace_io::Env;
use millrace_io::event::race;

/// The result of a probe, in the order of how strongly it indicates that the process has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Probe {
    Accepted,
    /// An error of this node, such as a lack of file descriptors, says nothing about the broker.
    Failed,
    /// There was no answer, or no route.
    Silent,
    Refused,
}

/// Connects and disconnects, like the health check of a load balancer.
pub(crate) async fn probe(env: &Env, address: SocketAddr, timeout_ms: u64) -> Probe {
    let connect = async {
        match env.connect(address).await.map_err(|error| error.kind()) {
            Err(ErrorKind::ConnectionRefused) => Probe::Refused,
            Err(
                ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut,
            ) => Probe::Silent,
            Err(_) => Probe::Failed,
            Ok(_) => Probe::Accepted,
        }
    };
    let timeout = async {
        env.sleep_until(env.now().plus_ms(timeout_ms)).await;
        Probe::Silent
    };
    race(connect, timeout).await
}
