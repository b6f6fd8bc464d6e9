//! The client at the other end of a connection: who it is, and what it may send next.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::rc::Rc;

use millrace_formats::codec::Str;
use millrace_formats::types::{Nanos, NodeId, ShardId};

use super::activity::{ConnectionActivity, truncated};
use super::authorization::Grants;
use super::fetch::FollowerSubscription;
use super::produce::WaitingProduces;
use super::quotas::Throttle;
use super::sasl::{SaslLogin, SaslSession};
use super::share::waiting::Places;
use super::stage::Stage;
use super::{NodeContext, RequestError};
use crate::fetch_sessions::LastSession;
use crate::memory_budget::Reservation;

/// The identity of a client, established by authentication. Its type is always `User`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The user name.
    pub name: Str,
}

impl Principal {
    /// The principal of clients that do not authenticate.
    pub const ANONYMOUS: Self = Self { name: Str::from_static("ANONYMOUS") };
}

/// The form used in access control lists: `User:alice`.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "User:{}", self.name)
    }
}

/// The client at the other end of a connection.
#[derive(Debug)]
pub struct Peer {
    /// The network address, unless the connection was already lost when it was accepted.
    pub address: Option<SocketAddr>,
    /// The name of the listener that accepted the connection.
    pub listener: Rc<str>,
    /// Whether the client has received at least one response with records, and all bytes of it.
    pub is_reading: Cell<bool>,
    /// Whether the connection exceeds the default of `max.connections`, and is not known to be that of a broker.
    pub is_on_reserve: Cell<bool>,
    /// The memory for the decoded names of the request in progress, which is then the only one.
    pub names: RefCell<Option<Reservation>>,
    /// Its Produce requests that wait for the coordinator of a transaction.
    pub waiting_produces: WaitingProduces,
    /// Whether a broker has sent the request of this client to the controller.
    pub(super) is_forwarded: bool,
    /// Whether it is a user of the console, for whom another broker may vouch.
    pub(super) is_of_console: bool,
    pub(super) principal: OnceCell<Principal>,
    /// The user's name as it is written and as Java reads it, if its password of PLAIN is valid with both. One is the principal.
    pub(super) name_forms: OnceCell<[String; 2]>,
    pub(super) grants: RefCell<Grants>,
    pub(super) stage: Cell<Stage>,
    pub(super) sasl: SaslSession,
    pub(super) throttle: Throttle,
    pub(crate) activity: ConnectionActivity,
    software: RefCell<Option<[String; 2]>>,
    /// Identifies the connection once it has opened a share session, and lists the shards of its sessions.
    pub(super) share_connection: OnceCell<(u64, RefCell<BTreeSet<ShardId>>)>,
    pub(super) share_places: RefCell<Places>,
    pub(super) fetch_session: LastSession,
    pub(super) client_id: RepeatedText,
    pub(super) produced_topic: RepeatedText,
    pub(super) follower: RefCell<Option<Box<FollowerSubscription>>>,
    paused_until: Cell<Option<Nanos>>,
}

/// An authenticated client, while its connection moves to another shard.
pub(crate) struct PeerIdentity {
    address: Option<SocketAddr>,
    listener: String,
    principal: Principal,
    name_forms: OnceCell<[String; 2]>,
    login: SaslLogin,
    software: Option<[String; 2]>,
    share_connection: OnceCell<(u64, RefCell<BTreeSet<ShardId>>)>,
    paused_until: Option<Nanos>,
}

/// A text that most requests of a connection repeat.
#[derive(Debug, Default)]
pub(super) struct RepeatedText(RefCell<Str>);

impl RepeatedText {
    /// Like [`Str::detached`], but shares the previous copy if it is equal.
    pub fn detached(&self, text: &Str) -> Str {
        const KEPT_BYTES_MAX: usize = 255;
        match text.as_bytes().len() {
            0 => Str::default(),
            1..=KEPT_BYTES_MAX => {
                let mut kept = self.0.borrow_mut();
                if *kept != *text {
                    *kept = text.detached();
                }
                kept.clone()
            }
            _ => text.detached(),
        }
    }
}

impl PeerIdentity {
    /// The client on the shard of `node`.
    pub(crate) fn into_peer(self, node: &NodeContext) -> Peer {
        let Self {
            address,
            listener,
            principal,
            name_forms,
            login,
            software,
            share_connection,
            paused_until,
        } = self;
        let peer = Peer {
            name_forms,
            sasl: login.into(),
            share_connection,
            paused_until: Cell::new(paused_until),
            ..Peer::new(address, listener.into(), Some(principal))
        };
        if let Some([name, version]) = software {
            peer.set_software(node, [&name, &version]);
        }
        peer
    }
}

impl Peer {
    /// Counts the connection for the name and the version of its client's software.
    pub(super) fn set_software(&self, node: &NodeContext, software: [&str; 2]) {
        node.activity.set_software(self, software);
        let census = node.metrics.sockets.count_software(software, &self.listener);
        self.activity.software_census.replace(census);
        self.software.replace(Some(software.map(|text| truncated(text).to_owned())));
    }

    /// Lets a broker keep its connection from the reserve, and an admin tool use it for a while. The id is not verified, because a
    /// client that pretends only gets what it would get below the limit.
    #[cold]
    pub(super) fn claim_reserve(&self, client_id: &str) -> Result<(), RequestError> {
        let starts_with = |starts: [&str; 2]| starts.iter().any(|it| client_id.starts_with(it));
        let is_broker =
            starts_with(["broker-", "raft-client-"]) || client_id.parse::<NodeId>().is_ok();
        let is_tool = starts_with(["adminclient-", "millrace-"]);
        self.is_on_reserve.set(!is_broker);
        if is_broker || is_tool { Ok(()) } else { Err(RequestError::TooManyConnections) }
    }

    /// A new client. `principal` is the one that the transport has established, or `None` if the client has to authenticate with SASL.
    #[must_use]
    pub fn new(
        address: Option<SocketAddr>,
        listener: Rc<str>,
        principal: Option<Principal>,
    ) -> Self {
        let stage = if principal.is_some() { Stage::Authenticated } else { Stage::Versions };
        Self {
            address,
            listener,
            is_reading: Cell::new(false),
            is_on_reserve: Cell::new(false),
            names: RefCell::default(),
            is_of_console: false,
            waiting_produces: WaitingProduces::default(),
            principal: principal.map_or_else(OnceCell::new, OnceCell::from),
            is_forwarded: false,
            name_forms: OnceCell::new(),
            grants: RefCell::default(),
            stage: Cell::new(stage),
            sasl: SaslSession::default(),
            throttle: Throttle::default(),
            activity: ConnectionActivity::default(),
            software: RefCell::default(),
            share_connection: OnceCell::new(),
            share_places: RefCell::default(),
            client_id: RepeatedText::default(),
            produced_topic: RepeatedText::default(),
            fetch_session: LastSession::default(),
            follower: RefCell::default(),
            paused_until: Cell::new(None),
        }
    }

    /// The identity of the client. It is anonymous until the first authentication, and never changes after that.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        static ANONYMOUS: Principal = Principal::ANONYMOUS;
        self.principal.get().unwrap_or(&ANONYMOUS)
    }

    /// The other name with which the client could have logged in.
    pub(super) fn alias(&self) -> Option<&str> {
        let mut forms = self.name_forms.get()?.iter().map(String::as_str);
        forms.find(|form| *form != self.principal().name.as_str())
    }

    /// Whether the client may send requests other than those of an authentication.
    #[must_use]
    pub fn is_authenticated(&self) -> bool {
        self.stage.get() == Stage::Authenticated
    }

    /// Makes the connection start no further request before `until`. Responses are still sent.
    pub fn pause_until(&self, until: Nanos) {
        self.paused_until.set(self.paused_until.get().max(Some(until)));
    }

    /// Takes the end of a pause that the connection has yet to make.
    pub(crate) fn take_pause(&self) -> Option<Nanos> {
        self.paused_until.take()
    }

    /// Whether the connection can continue on another shard once it has no request in progress.
    pub(crate) fn may_move(&self) -> bool {
        self.is_authenticated() && !self.is_on_reserve.get() && !self.throttle.is_unreported()
    }

    pub(crate) fn identity(&self) -> PeerIdentity {
        PeerIdentity {
            address: self.address,
            listener: self.listener.to_string(),
            principal: self.principal().clone(),
            name_forms: self.name_forms.clone(),
            login: self.sasl.login(),
            software: self.software.take(),
            share_connection: self.share_connection.clone(),
            paused_until: self.paused_until.get(),
        }
    }

    /// The client host in Kafka's notation: `/127.0.0.1`.
    #[must_use]
    pub fn client_host(&self) -> String {
        self.address.map_or_else(String::new, |address| format!("/{}", address.ip()))
    }
}
