//! Runs tiered storage on one shard of the broker. No problem of the store prevents or delays a start.

mod barrier;
mod checked_store;
mod host;

use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use checked_store::CheckedStore;
use host::BrokerHost;
use millrace_store::{Store, StoreClient, StoreError};
use millrace_tiering::{Host, Tiering};

use crate::api::Broker;
use crate::tiering_calls::hosting_shard;

/// How often a broker of a new cluster checks whether it can create `__remote_log_metadata`.
const CREATION_INTERVAL_MS: u64 = 200;
/// The pause after the controller has refused that.
const CREATION_BACKOFF_MS: u64 = 5_000;

/// How the hosting shard gets its store.
#[derive(Clone)]
pub enum StoreSource {
    /// The configured store, or why its client could not start.
    Client(Result<StoreClient, StoreError>),
    /// The store of a simulation.
    Injected(Arc<dyn Fn() -> Rc<dyn Store> + Send + Sync>),
}

/// Starts tiered storage, if this shard hosts it.
pub fn start(broker: &Rc<Broker>, source: StoreSource) {
    let client = broker.client.clone();
    let is_host = client.shard() == hosting_shard(&client);
    let Some(config) = broker.config.tiering.as_ref().filter(|_| is_host) else { return };
    let host: Rc<dyn Host> = Rc::new(BrokerHost::new(Rc::clone(broker), config.settings));
    let store: Rc<dyn Store> = match source {
        StoreSource::Injected(open) => open(),
        StoreSource::Client(started) => {
            let waker = move |task: &Waker| client.wake_up().foreign_waker(task);
            let store =
                Rc::new(CheckedStore::new(started.map(|it| it.with_waker(waker)), |it| it.check()));
            host.spawn(Rc::clone(&store).report(config.store.location()));
            store
        }
    };
    if broker.config.mode().is_in_cluster() {
        host.spawn(create_metadata_topic(Rc::clone(&host)));
    }
    let tiering = Tiering::new(host, store, config.store.clone());
    broker.tiering.set(&tiering);
    tiering.start();
}

/// Separate controllers accept tiered topics once this topic exists.
async fn create_metadata_topic(host: Rc<dyn Host>) {
    let replicas = usize::from(host.settings().metadata_topic.replication_factor.unsigned_abs());
    // The other brokers are probably starting. If not, the failed attempt logs the cause.
    let enough_brokers = async || {
        while host.image().cluster.active_brokers().count() < replicas {
            host.sleep_ms(CREATION_INTERVAL_MS).await;
        }
    };
    loop {
        let had_enough = host.timeout(12 * CREATION_BACKOFF_MS, enough_brokers()).await.is_some();
        match host.create_metadata_topic().await {
            Ok(()) => return,
            Err(_logged) if had_enough => host.sleep_ms(CREATION_BACKOFF_MS).await,
            Err(_logged) => {}
        }
    }
}
