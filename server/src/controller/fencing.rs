//! Fences a broker before its session expires, if there is evidence that its process has ended.
//!
//! Every controller learns which addresses of a broker accept connections from it. The active one ends the broker's session when no
//! connection carries its heartbeats, and none of these addresses accepts a connection any more. The kernel accepts connections for a
//! paused process, so a pause never counts. Neither does a firewall, which also rejects the probes of brokers that send heartbeats.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use futures_lite::future::BoxedLocal;
use millrace_formats::types::NodeId;
use millrace_io::Env;
use millrace_io::event::race;
use millrace_io::join_all::join_all;
use millrace_metadata::cluster::BrokerImage;

use crate::cluster::connection::{HostPort, resolve};
use crate::cluster::probe::{Probe, probe};

/// How long a probe waits for its connection. Milliseconds.
const PROBE_TIMEOUT_MS: u64 = 300;
/// Limits the endpoints of a broker that are probed, and the addresses of each.
const PROBED_MAX: usize = 8;
/// Limits the brokers with heartbeats that are probed to detect a firewall.
const WITNESSES_MAX: usize = 3;
/// Unless probes can tell, a broker that still runs has this long to send a heartbeat. Their default interval is 2 s.
const HEARTBEAT_WAIT_MS: u64 = 2_500;
/// The delays before the attempts to reach a new broker, which listens only after it was unfenced. Milliseconds.
const LEARNING_DELAYS_MS: [u64; 10] = [0, 20, 40, 80, 160, 320, 640, 1_280, 5_000, 30_000];
/// The delays before the checks of a broker without heartbeats. A killed process does not close all sockets at once. Milliseconds.
const CHECK_DELAYS_MS: [u64; 8] = [0, 20, 40, 80, 160, 320, 640, 1_280];

/// One registration of a broker.
#[derive(Debug, Default)]
struct Watched {
    epoch: i64,
    is_fenced: bool,
    endpoints: Vec<HostPort>,
    /// The addresses that have accepted a connection.
    addresses: Vec<SocketAddr>,
    /// The client's end of the open connection with the last heartbeat.
    heartbeats_from: Option<SocketAddr>,
}

type EndSession = Box<dyn Fn(NodeId, i64) -> BoxedLocal<()>>;

/// Watches the registered brokers.
pub struct EarlyFencing {
    env: Env,
    brokers: RefCell<BTreeMap<NodeId, Watched>>,
    end_session: EndSession,
}

impl EarlyFencing {
    /// `end_session` gets the id and the epoch of a broker that is gone.
    pub fn new(
        env: Env,
        end_session: impl Fn(NodeId, i64) -> BoxedLocal<()> + 'static,
    ) -> Rc<Self> {
        Rc::new(Self { env, brokers: RefCell::default(), end_session: Box::new(end_session) })
    }

    /// Takes note of the current registrations, and learns the addresses of brokers that have been unfenced.
    pub fn on_brokers<'a>(self: &Rc<Self>, registered: impl Iterator<Item = &'a BrokerImage>) {
        let mut known = self.brokers.take();
        for broker in registered {
            let (id, epoch) = (broker.id, broker.epoch);
            let watched = known.remove(&id).filter(|watched| watched.epoch == epoch);
            let watched = watched.unwrap_or_else(|| {
                let endpoints = broker.endpoints.iter().take(PROBED_MAX);
                let endpoints =
                    endpoints.map(|it| HostPort { host: it.host.to_string(), port: it.port });
                Watched {
                    epoch,
                    is_fenced: true,
                    endpoints: endpoints.collect(),
                    ..Watched::default()
                }
            });
            let is_new = watched.is_fenced && !broker.fenced && watched.addresses.is_empty();
            self.brokers.borrow_mut().insert(id, Watched { is_fenced: broker.fenced, ..watched });
            if is_new {
                self.env.spawn(Rc::clone(self).learn(id, epoch));
            }
        }
    }

    /// The controller has accepted a heartbeat or a registration from the connection of `client`.
    pub fn on_heartbeat(&self, id: NodeId, epoch: i64, client: Option<SocketAddr>) {
        self.with_broker(id, epoch, |watched| watched.heartbeats_from = client);
    }

    /// The connection of `client` has ended.
    pub fn on_disconnect(self: &Rc<Self>, client: SocketAddr) {
        let mut suspects = Vec::new();
        for (id, watched) in self.brokers.borrow_mut().iter_mut() {
            if watched.heartbeats_from.take_if(|from| *from == client).is_some() {
                suspects.push((*id, watched.epoch));
            }
        }
        for (id, epoch) in suspects {
            self.env.spawn(Rc::clone(self).check(id, epoch, Probe::Silent));
        }
    }

    /// This controller has become the active one. `lost_leader` is its predecessor, if that has closed its connections.
    pub fn on_activation(self: &Rc<Self>, lost_leader: Option<NodeId>) {
        let brokers: Vec<_> =
            self.brokers.borrow().iter().map(|(id, it)| (*id, it.epoch)).collect();
        for (id, epoch) in brokers {
            if lost_leader == Some(id) {
                self.env.spawn(Rc::clone(self).check(id, epoch, Probe::Silent));
            } else {
                self.env.spawn(Rc::clone(self).check_unheard(id, epoch));
            }
        }
    }

    /// Checks a broker that has not closed any connection, once the running ones have had time to find this controller.
    async fn check_unheard(self: Rc<Self>, id: NodeId, epoch: i64) {
        self.pause(HEARTBEAT_WAIT_MS).await;
        if !self.witnesses().is_empty() {
            // Silence may be a fault of the network near this controller.
            self.check(id, epoch, Probe::Refused).await;
        }
    }

    /// The addresses of some brokers that send heartbeats.
    fn witnesses(&self) -> Vec<Vec<SocketAddr>> {
        let brokers = self.brokers.borrow();
        let running = brokers.values().filter(|it| it.heartbeats_from.is_some() && !it.is_fenced);
        let known = running.filter(|it| !it.addresses.is_empty());
        known.take(WITNESSES_MAX).map(|it| it.addresses.clone()).collect()
    }

    /// Whether probes have this result for a broker that sends heartbeats, so that it proves nothing.
    async fn is_misleading(&self, result: Probe) -> bool {
        let witnesses = self.witnesses();
        join_all(witnesses.iter().map(|it| self.probe_all(it))).await.contains(&result)
    }

    /// Heartbeats go to another controller from now on.
    pub fn on_resignation(&self) {
        self.brokers.borrow_mut().values_mut().for_each(|watched| watched.heartbeats_from = None);
    }

    /// Another process registers with a log directory of this registration. It holds the directory's lock, so the old process has ended,
    /// unless the directory is a copy.
    pub async fn on_successor(&self, id: NodeId, epoch: i64) {
        let Some(addresses) = self.addresses_without_heartbeats(id, epoch) else { return };
        // A fenced broker leads nothing, and usually has no session.
        if addresses.is_empty() && self.with_broker(id, epoch, |it| it.is_fenced) == Some(false) {
            self.pause(HEARTBEAT_WAIT_MS).await;
        }
        if self.probe_all(&addresses).await >= Probe::Silent
            && self.addresses_without_heartbeats(id, epoch).is_some()
        {
            (self.end_session)(id, epoch).await;
        }
    }

    fn with_broker<T>(
        &self,
        id: NodeId,
        epoch: i64,
        action: impl FnOnce(&mut Watched) -> T,
    ) -> Option<T> {
        self.brokers.borrow_mut().get_mut(&id).filter(|watched| watched.epoch == epoch).map(action)
    }

    fn addresses_without_heartbeats(&self, id: NodeId, epoch: i64) -> Option<Vec<SocketAddr>> {
        self.with_broker(id, epoch, |it| {
            it.heartbeats_from.is_none().then(|| it.addresses.clone())
        })?
    }

    async fn pause(&self, ms: u64) {
        self.env.sleep_until(self.env.now().plus_ms(ms)).await;
    }

    async fn learn(self: Rc<Self>, id: NodeId, epoch: i64) {
        let mut endpoints =
            self.with_broker(id, epoch, |it| it.endpoints.clone()).unwrap_or_default();
        for delay_ms in LEARNING_DELAYS_MS {
            self.pause(delay_ms).await;
            if endpoints.is_empty() || self.with_broker(id, epoch, |it| !it.is_fenced) != Some(true)
            {
                return;
            }
            // A proxy may accept connections before the broker listens, so each endpoint is tried until it does.
            let attempts =
                endpoints.iter().map(|endpoint| self.learn_endpoint(id, epoch, endpoint));
            let mut learned = join_all(attempts).await.into_iter();
            endpoints.retain(|_| learned.next() == Some(false));
        }
    }

    async fn learn_endpoint(&self, id: NodeId, epoch: i64, endpoint: &HostPort) -> bool {
        let addresses = resolve(&self.env, endpoint).await.unwrap_or_default();
        for address in addresses.into_iter().take(PROBED_MAX) {
            if probe(&self.env, address, PROBE_TIMEOUT_MS).await == Probe::Accepted {
                self.with_broker(id, epoch, |watched| {
                    watched.addresses.retain(|known| *known != address);
                    watched.addresses.insert(0, address);
                    watched.addresses.truncate(PROBED_MAX);
                });
                return true;
            }
        }
        false
    }

    /// Whether an endpoint accepts a connection, perhaps at a new address of its name.
    async fn is_reachable(&self, id: NodeId, epoch: i64) -> bool {
        let endpoints = self.with_broker(id, epoch, |it| it.endpoints.clone()).unwrap_or_default();
        let attempts = endpoints.iter().map(|endpoint| {
            race(self.learn_endpoint(id, epoch, endpoint), async {
                self.pause(PROBE_TIMEOUT_MS).await;
                false
            })
        });
        join_all(attempts).await.contains(&true)
    }

    /// Ends the session if all addresses give at least `evidence`, twice in a row. A heartbeat ends the check.
    async fn check(self: Rc<Self>, id: NodeId, epoch: i64, evidence: Probe) {
        let suspect = || self.addresses_without_heartbeats(id, epoch).filter(|it| !it.is_empty());
        for delay_ms in CHECK_DELAYS_MS {
            self.pause(delay_ms).await;
            let Some(addresses) = suspect() else { return };
            let result = self.probe_all(&addresses).await;
            if result >= evidence
                && !self.is_misleading(result).await
                && self.probe_all(&addresses).await >= evidence
                && !self.is_reachable(id, epoch).await
                && suspect().is_some()
            {
                if self.with_broker(id, epoch, |watched| watched.is_fenced) == Some(false) {
                    tracing::info!(
                        broker = id,
                        "fencing a broker that accepts no connections any more"
                    );
                }
                return (self.end_session)(id, epoch).await;
            }
        }
    }

    /// The weakest evidence that any of the addresses gives.
    async fn probe_all(&self, addresses: &[SocketAddr]) -> Probe {
        let probes =
            join_all(addresses.iter().map(|address| probe(&self.env, *address, PROBE_TIMEOUT_MS)))
                .await;
        probes.into_iter().min().unwrap_or(Probe::Silent)
    }
}

#[cfg(test)]
#[path = "fencing_tests.rs"]
mod tests;
