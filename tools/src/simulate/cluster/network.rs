//! The addresses of brokers, clients and the controller on the simulated wire.

use std::net::{IpAddr, Ipv4Addr};

use millrace::cluster::connection::HostPort;
use millrace_engine::io::sim::Link;
use millrace_engine::types::NodeId;

/// The node id of the controller.
pub const CONTROLLER: NodeId = 100;
/// The node id of all clients.
pub const CLIENTS: NodeId = 200;
/// The port on which every node listens.
pub const PORT: u16 = 9092;

/// The address of a node's machine. It ends with the node id.
pub fn address(node: NodeId) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, u8::try_from(node).expect("node ids are small")).into()
}

pub fn host_port(node: NodeId) -> HostPort {
    HostPort { host: address(node).to_string(), port: PORT }
}

pub fn link(from: NodeId, to: NodeId) -> Link {
    Link { from: address(from), to: address(to) }
}
