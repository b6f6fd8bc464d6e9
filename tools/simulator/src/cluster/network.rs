//! The addresses of brokers, controllers and clients on the simulated wire.

use std::net::{IpAddr, Ipv4Addr};

use millrace::cluster::connection::HostPort;
use millrace_formats::types::NodeId;
use millrace_io::sim::Link;

/// The node id of all clients.
pub const CLIENTS: NodeId = 200;
/// The port on which every broker listens.
pub const PORT: u16 = 9092;
/// The port that every controller advertises. Its [relay](super::quorum::relay) listens there.
pub const CONTROLLER_PORT: u16 = 9093;
/// The port on which a controller listens, behind its relay.
pub const BEHIND_RELAY_PORT: u16 = 9094;

/// The address of a machine. It usually ends with the id of its node.
pub fn address(node: NodeId) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(node).expect("node ids are small")).into()
}

pub fn host_port(node: NodeId) -> HostPort {
    HostPort { host: address(node).to_string(), port: PORT }
}

pub fn controller_host_port(node: NodeId) -> HostPort {
    HostPort { port: CONTROLLER_PORT, ..host_port(node) }
}

pub fn link(from: NodeId, to: NodeId) -> Link {
    Link { from: address(from), to: address(to) }
}
