//! Derives the engine's settings from the broker's configuration and the machine.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_config::BrokerConfig;
use millrace_config::broker_config::{Durability, RecordValidation, SHARDS_MAX};
use millrace_config::cluster::CLUSTER_ID;
use millrace_config::dynamic::ServerProperties;
use millrace_config::listeners::Listener;
use millrace_config::topology::Topology;
use millrace_coordinators::coordinator::budget::ProducerBudget;
use millrace_coordinators::group::{GroupConfig, StateBudget};
use millrace_engine::boot::{ActiveShards, EngineSettings, ScrubSettings};
use millrace_engine::shard::CommitStrategy;
use millrace_io::backend::Backend;
use millrace_metadata::bootstrap::SUPPORTED_FEATURES;
use millrace_metadata::controller::ControllerSettings;
use millrace_metadata::record::{Endpoint, UserScramCredential};
use millrace_metadata::topic_config::value::ConfigValue;

use super::listeners::Addresses;
use crate::limits::{
    CACHE_MEMORY_DIVISOR, RESPONSE_MEMORY_DIVISOR, SPLICED_CACHE_DIVISOR, SPLICED_MEMORY_DIVISOR,
    UNSPLICED_CACHE_BYTES,
};

/// The engine's settings. `addresses` has the ports that were chosen for listeners with port 0.
pub(super) fn engine_settings(config: &Arc<BrokerConfig>, addresses: &Addresses) -> EngineSettings {
    let (millrace, cluster) = (&config.millrace, config.cluster.as_ref());
    let bytes = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    let memory_bytes = config.shard_memory_bytes();
    let pool_bytes = config.pool_bytes();
    let cache_bytes = memory_bytes / CACHE_MEMORY_DIVISOR;
    // Indexes, read-ahead, and records that wait to be copied to the read cache.
    let caches = 2 + u64::from(millrace.read_cache_bytes > 0);
    EngineSettings {
        node_id: config.node_id,
        cluster_id: configured_cluster_id(config),
        has_controller: config.mode().has_controller(),
        controller_dir: config.controller.as_ref().map(|it| it.metadata_dir.clone()),
        rack: config.rack.clone(),
        log_dirs: config.log_dirs.clone(),
        wal_dirs: config.wal_dirs.clone(),
        failed_log_dirs: Vec::new(),
        lock_files: Vec::new(),
        shards: millrace.shards,
        active_shards: active_shards(config),
        cores: shard_cores(config),
        io_backend: forced_backend(config).unwrap_or_default(),
        memory_bytes: bytes(
            pool_bytes - memory_bytes / RESPONSE_MEMORY_DIVISOR - caches * cache_bytes,
        ),
        cache_bytes: bytes(cache_bytes),
        read_cache_bytes: bytes(millrace.read_cache_bytes),
        pool_bytes: bytes(pool_bytes),
        file_descriptors: usize::MAX,
        wal_bytes: millrace.wal_bytes,
        fsync: millrace.durability == Durability::Fsync,
        commit_strategy: pinned_commit_strategy(config),
        shares_wal: pinned_wal_sharing(config),
        recycle_ms: millrace.segment_recycle_ms,
        validate_records: millrace.validation == RecordValidation::Deep,
        group: group_config(config),
        transaction: config.transactions.coordinator,
        producer_budget: ProducerBudget::new(config.producer_memory_bytes()),
        share: config.share.coordinator,
        producer_expiration_check_ms: config.producer_id_expiration_check_interval_ms,
        retention_check_ms: config.retention_check_interval_ms,
        checkpoint_interval_ms: config.checkpoint_interval_ms,
        high_watermark_checkpoint_ms: cluster
            .map_or(5_000, |c| c.replication.checkpoint_interval_ms),
        replica_lag_ms_max: cluster.map_or(30_000, |c| c.replication.lag_ms_max),
        metadata_segment_bytes: i32::try_from(config.metadata.segment_bytes).unwrap_or(i32::MAX),
        metadata_segment_ms: i64::try_from(config.metadata.segment_ms).unwrap_or(i64::MAX),
        metadata_snapshots: config.metadata.snapshots,
        scrub: ScrubSettings {
            interval_ms: millrace.scrub_interval_ms,
            bytes_per_second: millrace.scrub_bytes_per_second,
        },
        controller: controller_settings(config),
        initial_credentials: initial_credentials(config),
        endpoints: endpoints(&config.listeners, addresses),
        broker_config: Arc::new(ServerProperties(Arc::clone(config))),
    }
}

/// The advertised listeners.
pub(super) fn endpoints(listeners: &[Listener], addresses: &Addresses) -> Vec<Endpoint> {
    let endpoint = |listener: &Listener| {
        let advertised = listener.advertised.as_ref()?;
        let bound = addresses.iter().find(|(name, _)| *name == listener.name);
        let bound_port = bound.map_or(listener.bind.port, |(_, address)| address.port());
        Some(Endpoint {
            name: listener.name.as_str().into(),
            host: advertised.host.as_str().into(),
            port: if advertised.port == 0 { bound_port } else { advertised.port },
            security_protocol: listener.protocol.code(),
        })
    };
    listeners.iter().filter_map(endpoint).collect()
}

pub(super) fn configured_cluster_id(config: &BrokerConfig) -> Option<String> {
    config.settings.explicit(CLUSTER_ID).map(|id| id.trim_ascii().to_owned())
}

pub(super) fn controller_settings(config: &BrokerConfig) -> ControllerSettings {
    ControllerSettings {
        node_id: config.node_id,
        partitions_default: i32::try_from(config.topics.partitions).unwrap_or(i32::MAX),
        replication_factor_default: i16::try_from(config.topics.replication_factor)
            .unwrap_or(i16::MAX),
        delete_topic_enable: config.topics.delete,
        supported_features: SUPPORTED_FEATURES.to_vec(),
    }
}

pub(super) fn initial_credentials(config: &BrokerConfig) -> Vec<UserScramCredential> {
    config.sasl.initial_users.iter().map(|it| it.credential()).collect()
}

/// `millrace.io.backend`, or `None` for `auto`.
pub(super) fn forced_backend(config: &BrokerConfig) -> Option<Backend> {
    let ConfigValue::Text(name) = config.settings.value("millrace.io.backend") else { return None };
    [Backend::IoUring, Backend::Epoll].into_iter().find(|backend| backend.to_string() == **name)
}

/// `millrace.commit.strategy`, or `None` for `auto`.
fn pinned_commit_strategy(config: &BrokerConfig) -> Option<CommitStrategy> {
    let ConfigValue::Text(name) = config.settings.value("millrace.commit.strategy") else {
        return None;
    };
    CommitStrategy::ALL.into_iter().find(|strategy| strategy.name() == &**name)
}

/// `millrace.wal.sharing`, or `None` for `auto`.
fn pinned_wal_sharing(config: &BrokerConfig) -> Option<bool> {
    match config.settings.value("millrace.wal.sharing") {
        ConfigValue::Text(name) if &**name != "auto" => Some(&**name == "always"),
        _ => None,
    }
}

fn group_config(config: &BrokerConfig) -> GroupConfig {
    let small = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
    let size = |value: u32| usize::try_from(value).unwrap_or(usize::MAX);
    let (groups, offsets) = (&config.groups, &config.offsets);
    GroupConfig {
        session_timeout_ms_min: small(groups.session_timeout_ms_min),
        session_timeout_ms_max: small(groups.session_timeout_ms_max),
        initial_rebalance_delay_ms: u64::from(groups.initial_rebalance_delay_ms),
        members_max: size(groups.members_max),
        offset_metadata_units_max: size(offsets.metadata_bytes_max),
        offsets_retention_ms: i64::try_from(offsets.retention_ms).unwrap_or(i64::MAX),
        offsets_retention_check_ms: offsets.retention_check_interval_ms,
        commit_timeout_ms: offsets.commit_timeout_ms,
        budget: StateBudget::new(config.group_memory_bytes()),
        consumer: config.consumer_groups.clone(),
        streams: config.streams_groups.clone(),
        share: config.share.groups,
        ..GroupConfig::default()
    }
}

/// More active shards than cores would only take turns.
fn active_shards(config: &BrokerConfig) -> ActiveShards {
    let cores = || match BTreeSet::from_iter(&config.millrace.pin_cores).len() {
        0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        pinned => pinned,
    };
    match (config.fixed_active_shards(), config.shuffle_ms()) {
        (count, Some(interval_ms)) => {
            ActiveShards::Shuffled { count: count.unwrap_or(config.millrace.shards), interval_ms }
        }
        (Some(count), None) => ActiveShards::Fixed(count),
        (None, None) => ActiveShards::ByLoad(cores()),
    }
}

/// The core of each shard: `millrace.pin.cores`, or a choice among the cores that this process may use.
fn shard_cores(config: &BrokerConfig) -> Vec<Option<usize>> {
    let shards = usize::from(config.millrace.shards);
    if !config.millrace.pin_cores.is_empty() {
        return config.millrace.pin_cores.iter().copied().map(Some).collect();
    }
    let topology = Topology::detect();
    let usable = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let default_shards = (!config.settings.is_explicit("millrace.shards")).then_some(shards);
    let is_shared =
        shares_cores(topology.processors(), usable, topology.counted_cores(usable), default_shards);
    match topology.choose(shards, config.log_dirs.len()) {
        Some(chosen) if !is_shared => chosen.into_iter().map(Some).collect(),
        _ => vec![None; shards],
    }
}

/// Whether a CPU quota makes only some of the `allowed` processors `usable`, or another limit has lowered the default number of shards.
/// Other containers then probably have the same cores, and would all choose the same ones.
fn shares_cores(
    allowed: usize,
    usable: usize,
    cores: usize,
    default_shards: Option<usize>,
) -> bool {
    usable < allowed || default_shards.is_some_and(|shards| shards + 1 < cores.min(SHARDS_MAX + 1))
}

/// How much of the read cache all sockets may refer to instead of a copy.
pub(super) fn spliced_bytes_max(config: &BrokerConfig) -> usize {
    let large_part = config.millrace.read_cache_bytes.saturating_sub(UNSPLICED_CACHE_BYTES);
    let room = config.millrace.memory_bytes / SPLICED_MEMORY_DIVISOR;
    usize::try_from(room.min(large_part / SPLICED_CACHE_DIVISOR)).unwrap_or(usize::MAX)
}

/// Logs what the broker uses of the machine.
pub(super) fn log_resources(config: &BrokerConfig, settings: &EngineSettings) {
    let cores = Vec::from_iter(settings.cores.iter().flatten().map(usize::to_string)).join(",");
    let pinning = if cores.is_empty() { "not pinned" } else { "pinned to " };
    let (machine, shards) = (Topology::detect(), settings.shards);
    tracing::info!("{machine}; shards: {shards}, {pinning}{cores}");
    match settings.active_shards {
        ActiveShards::ByLoad(_) => {}
        ActiveShards::Fixed(count) => {
            tracing::info!("active shards: {count} (millrace.shards.active)")
        }
        ActiveShards::Shuffled { count, interval_ms } => tracing::info!(
            "partitions move between {count} shards every {interval_ms} ms, which is slow and only meant for tests (millrace.shards.shuffle.ms)"
        ),
    }
    let (memory, cache) =
        (config.millrace.memory_bytes >> 20, config.millrace.read_cache_bytes >> 20);
    tracing::info!("memory: {memory} MiB, and up to {cache} MiB of free memory as a read cache");
}

#[cfg(test)]
mod tests {
    use millrace_config::{HostEnvironment, load};

    use super::*;

    fn settings(properties: &str) -> EngineSettings {
        let host = HostEnvironment { cores: 1, host_name: None };
        let loaded = load(properties.as_bytes(), &[], &host).expect("valid");
        engine_settings(&Arc::new(loaded.config), &Addresses::new())
    }

    #[test]
    fn active_shards_follow_the_load_unless_they_are_set() {
        for (properties, expected) in [
            ("millrace.pin.cores=1-5", ActiveShards::ByLoad(5)),
            ("millrace.shards.active=3", ActiveShards::Fixed(3)),
            ("millrace.shards.active=1", ActiveShards::Fixed(2)),
            ("millrace.shards.active=9", ActiveShards::Fixed(5)),
            ("millrace.shards.shuffle.ms=7", ActiveShards::Shuffled { count: 5, interval_ms: 7 }),
            (
                "millrace.shards.active=3\nmillrace.shards.shuffle.ms=7",
                ActiveShards::Shuffled { count: 3, interval_ms: 7 },
            ),
        ] {
            let engine = settings(&format!("log.dirs=/a,/b\nmillrace.shards=5\n{properties}"));
            assert_eq!(engine.active_shards, expected, "{properties}");
        }
    }

    #[test]
    fn broker_settings_reach_the_engine() {
        let engine = settings(
            "log.dirs=/a,/b\nmillrace.shards=3\nmillrace.pin.cores=4-6\nmillrace.wal.bytes=16777217\n\
             log.retention.check.interval.ms=5\nlog.flush.offset.checkpoint.interval.ms=6\n\
             millrace.scrub.interval.ms=7\nmillrace.scrub.bytes.per.second=65537\n",
        );
        assert_eq!(engine.log_dirs, ["/a", "/b"].map(std::path::PathBuf::from));
        assert_eq!((engine.shards, &engine.cores[..]), (3, &[Some(4), Some(5), Some(6)][..]));
        assert_eq!(engine.wal_bytes, 16_777_217);
        let wal_dirs = settings("millrace.wal.dirs=wal").wal_dirs;
        assert_eq!(wal_dirs, [std::env::current_dir().unwrap().join("wal")]);
        assert_eq!((engine.retention_check_ms, engine.checkpoint_interval_ms), (5, 6));
        assert_eq!((engine.scrub.interval_ms, engine.scrub.bytes_per_second), (7, 65_537));
        assert_eq!(settings("share.coordinator.write.timeout.ms=8").share.write_timeout_ms, 8);
        for (wanted, used) in [(6_000, 6_000), (1, 5_000)] {
            let engine = settings(&format!("group.share.initialize.retry.interval.ms={wanted}"));
            assert_eq!(engine.group.share.initialize_retry_ms, used);
        }
        assert_eq!(settings("millrace.cluster.id=a ").cluster_id.as_deref(), Some("a"));
        assert_eq!(settings("log.dir=/c").log_dirs, [std::path::PathBuf::from("/c")]);
    }

    #[test]
    fn commit_strategy_is_pinned_by_its_name() {
        let pinned = |name| settings(&format!("millrace.commit.strategy={name}")).commit_strategy;
        assert_eq!(["wal", "direct", "mixed"].map(pinned), CommitStrategy::ALL.map(Some));
        assert_eq!([pinned("auto"), settings("").commit_strategy], [None, None]);
    }

    #[test]
    fn sharing_of_the_wal_is_pinned_by_its_name() {
        let pinned = |name| settings(&format!("millrace.wal.sharing={name}")).shares_wal;
        assert_eq!(["always", "never", "auto"].map(pinned), [Some(true), Some(false), None]);
        assert_eq!(settings("").shares_wal, None);
    }

    #[test]
    fn memory_is_divided_between_requests_and_the_engine() {
        let default = settings("");
        let small = settings("millrace.memory.bytes=268435456");
        assert_eq!(small.memory_bytes, default.memory_bytes / 2);
        assert_eq!(settings("millrace.read.cache.bytes=4096").read_cache_bytes, 4096);
        // Requests get what the engine does not.
        let requests = "socket.request.max.bytes=1048576\nqueued.max.request.bytes=1048576";
        let spare = settings(requests).memory_bytes - default.memory_bytes;
        assert_eq!(spare, (512 << 20) / 4 - 1_048_576);
    }

    #[test]
    fn containers_without_cores_of_their_own_are_not_pinned() {
        assert!(shares_cores(32, 4, 4, Some(3)) && shares_cores(32, 4, 4, None), "a CPU quota");
        assert!(shares_cores(32, 32, 32, Some(3)), "a memory limit");
        assert!(!shares_cores(4, 4, 4, Some(3)), "a cpuset");
        assert!(!shares_cores(32, 32, 17, Some(16)), "hyperthreads");
        assert!(!shares_cores(32, 32, 32, None) && !shares_cores(192, 192, 192, Some(128)));
    }
}
