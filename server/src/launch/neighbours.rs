//! Tells the other nodes on this machine which ports a node needs.
//!
//! A single node works without its controller port, so it takes that port only if no other node has to listen on it. Each need is the name
//! of an abstract Unix socket. Like a port, such a name belongs to the network namespace, and ends with its process. No data are sent.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use millrace_config::BrokerConfig;

/// What a node needs a port for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Need {
    /// It listens on the port, at any address.
    Listener,
    /// It is a broker whose controller has the port at a loopback address.
    Controller,
}

impl Need {
    fn name(self, port: u16) -> io::Result<SocketAddr> {
        let purpose = match self {
            Self::Listener => "listener",
            Self::Controller => "controller",
        };
        SocketAddr::from_abstract_name(format!("millrace/{purpose}/{port}"))
    }

    /// Does not block.
    pub(super) fn is_announced(self, port: u16) -> bool {
        self.name(port).and_then(|name| UnixDatagram::unbound()?.connect_addr(&name)).is_ok()
    }
}

/// Announces the needs of this node until the sockets are closed. It skips those that another node has announced, or a sandbox forbids.
pub(super) fn announce(config: &BrokerConfig) -> Vec<UnixDatagram> {
    let of_controller = config.controller_listeners();
    let own = config.listeners.iter().chain(of_controller).map(|it| (Need::Listener, it.bind.port));
    let cluster = config.cluster.iter().filter(|_| !config.mode().has_controller());
    let controllers = cluster.flat_map(|it| &it.controllers).filter(|it| it.is_loopback());
    own.chain(controllers.map(|it| (Need::Controller, it.port)))
        .filter(|(_, port)| *port != 0)
        .filter_map(|(need, port)| UnixDatagram::bind_addr(&need.name(port).ok()?).ok())
        .collect()
}
