//! The network between simulated machines. It delays packets, and links fail in one direction or both.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};

use millrace_formats::types::Nanos;

use super::prng::Prng;

/// The usual time that a packet takes is at most this. Nanoseconds.
const LATENCY_NS_MAX: u64 = 400_000;
/// One packet in this many takes much longer.
const SLOW_ONE_IN: u64 = 60;
const SLOW_NS_MAX: u64 = 30_000_000;
/// A packet on a link that has failed is sent again after up to this time. Nanoseconds.
const RESEND_NS_MAX: u64 = 400_000_000;
/// One in this many attempts to send it again is the last one.
const LOST_ONE_IN: u64 = 4;
/// The first of the ports that are chosen for sockets.
const EPHEMERAL_PORT_MIN: u16 = 32_768;

/// From which machine to which a packet goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// The sender.
    pub from: IpAddr,
    /// The receiver.
    pub to: IpAddr,
}

impl Link {
    /// The opposite direction.
    #[must_use]
    pub const fn reversed(self) -> Self {
        Self { from: self.to, to: self.from }
    }
}

/// What has become of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Arrived,
    /// It will never arrive.
    Lost,
}

type Packet = Box<dyn FnOnce(Delivery)>;

/// A network with a clock of its own, which [`Wire::run_until`] advances. Packets from a machine to itself arrive at once.
pub struct Wire {
    pub(super) prng: RefCell<Prng>,
    now: Cell<Nanos>,
    sent: Cell<u64>,
    /// By time of arrival, and in the order in which they were sent.
    in_flight: RefCell<BTreeMap<(Nanos, u64), (Link, Packet)>>,
    failed_links: RefCell<BTreeSet<Link>>,
    listeners: RefCell<BTreeMap<SocketAddr, Vec<Weak<dyn Any>>>>,
    chosen_ports: Cell<u16>,
}

impl Wire {
    /// Creates a network without machines. [`Sim::attach`](super::Sim::attach) adds them.
    #[must_use]
    pub fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self {
            prng: RefCell::new(Prng::new(seed)),
            now: Cell::default(),
            sent: Cell::default(),
            in_flight: RefCell::default(),
            failed_links: RefCell::default(),
            listeners: RefCell::default(),
            chosen_ports: Cell::default(),
        })
    }

    /// Lets no packet pass a link. Its connections continue after the repair, or stay silent forever.
    pub fn fail_link(&self, link: Link) {
        self.failed_links.borrow_mut().insert(link);
    }

    /// Lets packets pass a link again.
    pub fn repair_link(&self, link: Link) {
        self.failed_links.borrow_mut().remove(&link);
    }

    /// Repairs all links.
    pub fn repair_all(&self) {
        self.failed_links.borrow_mut().clear();
    }

    /// Returns when the next packet arrives.
    #[must_use]
    pub fn next_arrival(&self) -> Option<Nanos> {
        self.in_flight.borrow().first_key_value().map(|((at, _), _)| *at)
    }

    /// Delivers the packets that have arrived until `now`.
    pub fn run_until(&self, now: Nanos) {
        self.now.set(now);
        loop {
            let mut in_flight = self.in_flight.borrow_mut();
            let Some(first) = in_flight.first_entry().filter(|first| first.key().0 <= now) else {
                return;
            };
            let (link, packet) = first.remove();
            drop(in_flight);
            if !self.failed_links.borrow().contains(&link) {
                packet(Delivery::Arrived);
            } else if self.prng.borrow_mut().one_in(LOST_ONE_IN) {
                packet(Delivery::Lost);
            } else {
                self.send_within(RESEND_NS_MAX, link, packet);
            }
        }
    }

    /// Loses all packets in flight. They refer to the network, which is not freed otherwise.
    pub fn clear(&self) {
        // Dropping a packet may close a connection, which sends another one.
        while !self.in_flight.take().is_empty() {}
    }

    pub(super) fn send(&self, link: Link, packet: impl FnOnce(Delivery) + 'static) {
        if link.from == link.to {
            return packet(Delivery::Arrived);
        }
        let is_slow = self.prng.borrow_mut().one_in(SLOW_ONE_IN);
        let nanos_max = if is_slow { SLOW_NS_MAX } else { LATENCY_NS_MAX };
        self.send_within(nanos_max, link, Box::new(packet));
    }

    fn send_within(&self, nanos_max: u64, link: Link, packet: Packet) {
        let nanos_min = nanos_max / 8;
        let nanos = nanos_min + self.prng.borrow_mut().below(nanos_max - nanos_min);
        let number = self.sent.replace(self.sent.get() + 1);
        let at = Nanos(self.now.get().0 + nanos);
        self.in_flight.borrow_mut().insert((at, number), (link, packet));
    }

    pub(super) fn choose_port(&self) -> u16 {
        let chosen = self.chosen_ports.replace(self.chosen_ports.get().wrapping_add(1));
        EPHEMERAL_PORT_MIN | chosen
    }

    pub(super) fn add_listener<L: Any>(&self, address: SocketAddr, listener: &Rc<L>) {
        let listener: Weak<L> = Rc::downgrade(listener);
        self.listeners.borrow_mut().entry(address).or_default().push(listener);
    }

    /// Chooses one of the sockets that listen on an address.
    pub(super) fn choose_listener<L: Any>(&self, address: SocketAddr) -> Option<Rc<L>> {
        let mut listeners = self.listeners.borrow_mut();
        let open = listeners.get_mut(&address)?;
        open.retain(|listener| listener.strong_count() > 0);
        let index = self.prng.borrow_mut().index(open.len().max(1));
        open.get(index)?.upgrade()?.downcast().ok()
    }
}

impl std::fmt::Debug for Wire {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wire").field("now", &self.now.get()).finish_non_exhaustive()
    }
}
