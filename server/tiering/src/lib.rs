//! Tiered storage (KIP-405): uploads closed segments to an object store, reads them from there, and deletes them.
//!
//! Each broker has one [`Tiering`], on one of its shards. The code is deterministic: it reaches the broker through [`Host`], and the
//! bucket through [`Store`]. This crate is internal, and may change in any release.

pub mod catalog;
pub mod checkpoint;
mod error;
mod expiry;
mod foreign_prefix;
pub mod holder;
pub mod host;
mod job;
mod local_log;
mod manifest;
pub mod ownership;
mod periodic;
mod quota;
pub mod read;
mod rivals;
pub mod settings;
mod shared_task;
mod signal;
mod slots;
pub mod stats;
#[cfg(test)]
mod test_host;
#[cfg(test)]
mod test_log;
mod upload;
mod wrong_place;

use std::cell::RefCell;
use std::rc::Rc;

use catalog::{Catalog, RemoteSegment};
pub use error::TieringError;
pub use host::Host;
use millrace_formats::types::TopicPartition;
use millrace_store::format::ObjectKeys;
use millrace_store::{Store, StoreConfig, StoreError};
use stats::TieringStats;

/// The tiered storage of one broker.
pub struct Tiering {
    host: Rc<dyn Host>,
    store: Rc<dyn Store>,
    config: StoreConfig,
    catalog: Rc<Catalog>,
    ownership: ownership::Ownership,
    standing: holder::Standing,
    admission: rivals::Admission,
    reads: read::Reads,
    stats: RefCell<TieringStats>,
}

impl Tiering {
    /// Prepares it, without any I/O.
    pub fn new(host: Rc<dyn Host>, store: Rc<dyn Store>, config: StoreConfig) -> Rc<Self> {
        Rc::new(Self {
            catalog: Catalog::new(Rc::clone(&host)),
            ownership: ownership::Ownership::default(),
            standing: holder::Standing::default(),
            admission: rivals::Admission::default(),
            reads: read::Reads::new(&host, &config),
            stats: RefCell::default(),
            host,
            store,
            config,
        })
    }

    /// Starts the periodic work, which ends with the shard.
    pub fn start(self: &Rc<Self>) {
        self.host.spawn(periodic::run(Rc::clone(self)));
        self.host.spawn(checkpoint::run(Rc::clone(self)));
        self.host.spawn(ownership::watch(Rc::clone(self)));
    }

    /// The counters and the current state.
    pub fn current_stats(&self) -> TieringStats {
        TieringStats {
            cache_bytes: self.reads.cache_bytes(),
            catalog_segments: self.catalog.segment_count(),
            catalog_memory_percent: self.catalog.memory_percent(),
            is_catalog_loaded: self.catalog.is_loaded(),
            ..self.stats.borrow().clone()
        }
    }

    /// The keys of a segment's objects.
    fn keys(
        &self,
        partition: TopicPartition,
        topic: &str,
        segment: &RemoteSegment,
    ) -> Result<ObjectKeys, StoreError> {
        let plugin_data = segment.plugin_data.as_deref().unwrap_or_default();
        segment.name(partition, topic).keys(&self.config.key_prefix, plugin_data)
    }
}
