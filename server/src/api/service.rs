//! What a listener serves, and what follows from that for its connections.

use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use millrace_config::quotas::protected_listener;

use super::{
    Broker, ControllerContext, NodeContext, Peer, SERVED, SERVED_BY_CONTROLLER, before_quorum,
};
use crate::limits::QUORUM_REQUEST_BYTES_MAX;
use crate::protocol::ApiKey;

/// The requests between brokers that can be large, and that producers wait for.
const RESERVE_APIS: [ApiKey; 4] = [
    ApiKey::Fetch,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::AddPartitionsToTxn,
    ApiKey::WriteTxnMarkers,
];

/// The requests to a controller that can be large, and that elections and producers wait for.
const CONTROLLER_RESERVE_APIS: [ApiKey; 2] = [ApiKey::MillraceQuorum, ApiKey::AlterPartition];

/// The context of a listener's handlers. A type parameter in its place would compile the network code several times.
#[derive(Clone)]
pub enum Service {
    /// A shard of a broker.
    Broker(Rc<Broker>),
    /// The controller of a quorum.
    Controller(Rc<ControllerContext>),
    /// The controller listener of a single node, which sets the flag when a broker wants to join.
    BeforeQuorum(Rc<NodeContext>, Arc<AtomicBool>),
}

impl Deref for Service {
    type Target = NodeContext;

    /// Each context begins with its [`NodeContext`], so this needs no branch.
    fn deref(&self) -> &NodeContext {
        match self {
            Self::Broker(broker) => broker,
            Self::Controller(controller) => controller,
            Self::BeforeQuorum(node, _) => node,
        }
    }
}

impl Service {
    /// The broker, for work that needs shards or records.
    pub(crate) const fn broker(&self) -> Option<&Rc<Broker>> {
        if let Self::Broker(broker) = self { Some(broker) } else { None }
    }

    /// The APIs that it serves, in the order of their keys.
    pub(super) const fn apis(&self) -> &'static [ApiKey] {
        match self {
            Self::Broker(_) => SERVED,
            Self::Controller(_) => SERVED_BY_CONTROLLER,
            Self::BeforeQuorum(..) => before_quorum::SERVED,
        }
    }

    /// The size of the largest request. No setting can keep the controllers of a quorum from replicating.
    pub(crate) fn request_bytes_max(&self) -> usize {
        let least = if matches!(self, Self::Controller(_)) { QUORUM_REQUEST_BYTES_MAX } else { 0 };
        self.config.network.request_bytes_max.max(least)
    }

    /// Only the decoded request shows whether it comes from a broker, so the listener and the principal decide.
    pub(crate) fn may_use_reserve(&self, peer: &Peer, api_key: Option<[u8; 2]>) -> bool {
        let is_one_of =
            |apis: &[ApiKey]| apis.iter().any(|api| Some(api.code().to_be_bytes()) == api_key);
        let is_urgent = if matches!(self, Self::Controller(_)) {
            is_one_of(&CONTROLLER_RESERVE_APIS)
        } else {
            is_one_of(&RESERVE_APIS)
                && protected_listener(&self.config).is_none_or(|it| it == &*peer.listener)
        };
        is_urgent && self.may_act_as_broker(peer)
    }

    /// Ends the share sessions that a connection has opened.
    pub(crate) fn close_sessions(&self, peer: &Peer) {
        if let Self::Broker(broker) = self {
            broker.close_share_sessions(peer);
        }
    }

    /// Lets a controller check whether the connection has ended with the process of a broker.
    pub(crate) fn on_disconnect(&self, peer: &Peer) {
        if let (Self::Controller(node), Some(client)) = (self, peer.address) {
            node.controller.fencing.on_disconnect(client);
        }
    }
}
