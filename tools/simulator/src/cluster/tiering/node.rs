//! What tiered storage adds to the start of a node.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use millrace_config::BrokerConfig;
use millrace_store::Store;
use millrace_store::config::Compression;

use super::super::super::rng::Rng;
use super::store::SimStore;
use super::{KEY_PREFIX, TieredRun};

/// `millrace.tiering.roll.ms`
pub const ROLL_MS: i64 = 1_200;

thread_local! {
    /// The function that opens a store has to be `Send`, so it cannot own this.
    pub(super) static CURRENT_RUN: RefCell<Weak<TieredRun>> = const { RefCell::new(Weak::new()) };
}

/// The store of the cluster that this thread simulates.
pub fn open_store() -> Rc<dyn Store> {
    Rc::new(SimStore(CURRENT_RUN.with_borrow(Weak::upgrade).expect("the cluster has a store")))
}

/// A part of `server.properties`. The directory is never opened.
pub fn properties(brokers: usize, rng: &Rng) -> String {
    let (replicas, interval_ms) = (brokers.min(3), rng.between(100, 300));
    let skips_uploaded = rng.chance_percent(50);
    format!(
        "
         remote.log.storage.system.enable=true
         rsm.config.storage.root=/bucket
         rsm.config.key.prefix={KEY_PREFIX}
         rlmm.config.remote.log.metadata.topic.num.partitions=2
         rlmm.config.remote.log.metadata.topic.replication.factor={replicas}
         rlmm.config.remote.log.metadata.topic.min.isr=1
         remote.log.manager.task.interval.ms={interval_ms}
         remote.fetch.max.wait.ms=100
         follower.fetch.last.tiered.offset.enable={skips_uploaded}
         millrace.tiering.checkpoint.interval.ms=2000
         log.retention.check.interval.ms=500
         unclean.leader.election.interval.ms=200"
    )
}

/// Sets sizes that are smaller than a configuration can have, so that segments have several parts, chunks and blocks.
pub fn shrink(config: &mut BrokerConfig, rng: &Rng) {
    let Some(tiering) = &mut config.tiering else { return };
    tiering.settings.memory_bytes = 400 << 10;
    tiering.store.part_bytes = rng.between(2_000, 20_000) as usize;
    tiering.store.chunk_bytes = rng.between(1_000, 8_000) as u32;
    if rng.chance_percent(30) {
        tiering.store.compression = Compression::Always;
    }
}
