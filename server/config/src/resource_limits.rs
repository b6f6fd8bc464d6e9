//! Fits the defaults of `millrace.shards` and of the settings for memory to the limits of the process.

use std::path::Path;

use millrace_formats::proc_file::named_field;
use millrace_metadata::topic_config::value::ConfigValue;
use rustix::process::{Resource, getrlimit};

use super::{BrokerConfig, ConfigErrors, LoadedConfig, Notice, Problem, cgroup};
use crate::limits::REQUEST_MEMORY_DIVISOR;

const SHARDS: &str = "millrace.shards";
const MEMORY: &str = "millrace.memory.bytes";
const READ_CACHE: &str = "millrace.read.cache.bytes";
const GROUP_MEMORY: &str = "millrace.group.memory.bytes";
const PRODUCER_MEMORY: &str = "millrace.producer.memory.bytes";
const LIST_MEMORY: &str = "millrace.list.memory.bytes";
const SOCKET_MEMORY: &str = "millrace.socket.memory.bytes";
const CONNECTIONS: &str = "max.connections";
const PARTITIONS: &str = "millrace.partitions.max";

const MIB: u64 = 1 << 20;
/// The least value of `millrace.memory.bytes`.
const MEMORY_BYTES_MIN: u64 = 16 * MIB;
/// What the process needs outside of `millrace.memory.bytes`: its code, its threads and the admin port.
const BYTES_PER_PROCESS: u64 = 24 * MIB;
/// What a busy shard needs outside of `millrace.memory.bytes`: buffers, cross-shard queues and partly used huge pages.
const BYTES_PER_SHARD: u64 = 20 * MIB;
/// By default, [`BYTES_PER_SHARD`] of all shards take at most this part of the memory limit.
const SHARD_MEMORY_DIVISOR: u64 = 4;
/// The default memory grows with the shards up to this part of the machine. The rest is for the read cache and for other programs.
const MACHINE_DIVISOR: u64 = 8;
/// The same for the memory limit, which is meant for the broker alone.
const LIMIT_DIVISOR: u64 = 4;
/// By default, there is at most one shard for this many descriptors, so that enough remain for files and connections.
const DESCRIPTORS_PER_SHARD: u64 = 64;
/// The least default for groups if the machine has room.
const GROUP_BYTES_USUAL_MIN: u64 = 256 * MIB;
/// By default, groups, producers, lists and the buffers of sockets each get this part of the machine or of the memory limit.
const STATE_DIVISOR: u64 = 16;
/// By default, there is one partition for this much of the machine or of the memory limit, and it takes up to an eighth of that.
const ROOM_PER_PARTITION: u64 = 48 * 1024;
/// The same for a connection, which takes up to a sixteenth.
const ROOM_PER_CONNECTION: u64 = 96 * 1024;

/// What the operating system grants this process. `u64::MAX` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceLimits {
    /// The limit of the cgroup. Bytes.
    pub memory_bytes: u64,
    /// The memory of the machine, or 0 if memory that the kernel can take back counts against a limit all the same. Bytes.
    pub discardable_bytes: u64,
    /// The hard limit of open files.
    pub open_files: u64,
}

fn read(path: &Path) -> Option<String> {
    // The path of any mount may be invalid UTF-8.
    Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned())
}

/// What the kernel charges to this process. Bytes.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct ChargedMemory {
    pub resident: u64,
    /// The part of it that is mapped from files.
    pub program: u64,
    /// The buffers of sockets, if the container counts them.
    pub sockets: Option<u64>,
}

impl ChargedMemory {
    /// Reads files of the kernel, which may block.
    #[must_use]
    pub fn current() -> Self {
        let status = read(Path::new("/proc/self/status")).unwrap_or_default();
        let [resident, program] =
            ["VmRSS:", "RssFile:"].map(|name| named_field(&status, name).unwrap_or(0) * 1024);
        Self { resident, program, sockets: cgroup::socket_bytes(read) }
    }
}

impl ResourceLimits {
    /// Reads the limits from the operating system.
    #[must_use]
    pub fn detect() -> Self {
        let is_strict = read(Path::new("/proc/sys/vm/overcommit_memory"))
            .is_some_and(|mode| mode.trim_ascii() == "2")
            || [Resource::As, Resource::Data].iter().any(|it| getrlimit(*it).current.is_some());
        let machine = rustix::system::sysinfo();
        let machine_bytes = machine.totalram.saturating_mul(machine.mem_unit.into());
        Self {
            discardable_bytes: if is_strict { 0 } else { machine_bytes },
            memory_bytes: cgroup::memory_limit(read).unwrap_or(u64::MAX),
            open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        }
    }

    /// Adapts the defaults to the machine and the limits. Configured values stay as they are, with a warning if they exceed the memory limit.
    ///
    /// # Errors
    /// If the memory limit is too small for any configuration.
    pub fn fit(self, loaded: LoadedConfig) -> Result<LoadedConfig, ConfigErrors> {
        if !loaded.config.has_broker() {
            return Ok(loaded);
        }
        let LoadedConfig { mut config, mut notices } = loaded;
        notices.extend(self.fit_shards(&mut config));
        notices.extend(self.fit_memory(&mut config));
        self.fit_read_cache(&mut config);
        self.fit_state(&mut config);
        if let Some(message) = self.memory_shortage(&config) {
            if self.memory_bytes < BYTES_PER_PROCESS + BYTES_PER_SHARD + MEMORY_BYTES_MIN {
                let problems = vec![Problem::new(MEMORY, "", message)];
                return Err(ConfigErrors { problems, notices: Vec::new() });
            }
            // A broker with little load may never use what it is allowed to.
            notices.insert(
                0,
                Notice::warning(
                    MEMORY,
                    format!("the kernel can kill the broker under load, because {message}"),
                ),
            );
        }
        Ok(LoadedConfig { config, notices })
    }

    fn fit_shards(self, config: &mut BrokerConfig) -> Option<Notice> {
        if config.settings.limit(SHARDS).is_some() || !config.millrace.pin_cores.is_empty() {
            return None;
        }
        let configured =
            config.settings.is_explicit(MEMORY).then_some(config.millrace.memory_bytes);
        let taken = BYTES_PER_PROCESS + configured.unwrap_or(MEMORY_BYTES_MIN);
        let free = self.memory_bytes.saturating_sub(taken);
        let by_memory = free.min(self.memory_bytes / SHARD_MEMORY_DIVISOR) / BYTES_PER_SHARD;
        let by_files = self.open_files / DESCRIPTORS_PER_SHARD;
        let shards = by_memory.min(by_files).max(config.log_dirs.len() as u64);
        let by_cores = config.millrace.shards;
        let shards = u16::try_from(shards).ok().filter(|shards| *shards < by_cores)?;
        config.millrace.shards = shards;
        config.settings.set_default(SHARDS, ConfigValue::Int(shards.into()));
        let limit = if by_memory <= by_files {
            format!("the memory limit of {} MiB", self.memory_bytes / MIB)
        } else {
            format!("the limit of {} open files", self.open_files)
        };
        Some(Notice::info(
            SHARDS,
            format!("using {shards} instead of {by_cores} because of {limit}"),
        ))
    }

    fn fit_memory(self, config: &mut BrokerConfig) -> Option<Notice> {
        let taken = overhead_bytes(config) + state_bytes_max(self.memory_bytes);
        // The last third is for the console, and for what the allocator has not returned yet.
        let possible = (self.memory_bytes.saturating_sub(taken) / 3 * 2).max(MEMORY_BYTES_MIN);
        let (usual, shards) = (config.millrace.memory_bytes, u64::from(config.millrace.shards));
        let spare =
            (self.discardable_bytes / MACHINE_DIVISOR).min(self.memory_bytes / LIMIT_DIVISOR);
        let bytes = spare.min(usual.saturating_mul(shards)).max(usual).min(possible) / MIB * MIB;
        if config.settings.is_explicit(MEMORY) || bytes == usual {
            return None;
        }
        config.set_memory_bytes(bytes);
        config.settings.set_default(MEMORY, ConfigValue::Long(bytes.cast_signed()));
        let reason = if bytes < usual {
            format!("because of the memory limit of {} MiB", self.memory_bytes / MIB)
        } else {
            let available = self.memory_bytes.min(self.discardable_bytes) / MIB;
            format!("of {available} MiB for {shards} shards")
        };
        Some(Notice::info(MEMORY, format!("using {} MiB {reason}", bytes / MIB)))
    }

    fn fit_read_cache(self, config: &mut BrokerConfig) {
        if config.settings.limit(READ_CACHE).is_none() {
            let bytes = self.memory_bytes.min(self.discardable_bytes) / 4 * 3 / MIB * MIB;
            config.millrace.read_cache_bytes = bytes;
            config.settings.set_default(READ_CACHE, ConfigValue::Long(bytes.cast_signed()));
        }
    }

    /// The memory of the machine or the container, or `u64::MAX` if neither is known.
    fn room_bytes(self) -> u64 {
        let machine = if self.discardable_bytes == 0 { u64::MAX } else { self.discardable_bytes };
        self.memory_bytes.min(machine)
    }

    /// Gives a share to everything that clients can make grow.
    fn fit_state(self, config: &mut BrokerConfig) {
        let room = self.room_bytes();
        if room == u64::MAX {
            return;
        }
        let is_container = room == self.memory_bytes;
        // The shares add up to half of the room. Configured shards and memory can leave less than that.
        let left =
            self.memory_bytes.saturating_sub(overhead_bytes(config) + config.millrace.memory_bytes);
        let room = left.saturating_mul(2).clamp(room / 2, room);
        let share = room / STATE_DIVISOR / MIB * MIB;
        let groups = share.min(config.group_memory_bytes() as u64);
        // Outside of a container, the kernel limits all sockets together.
        let sockets = is_container.then_some((SOCKET_MEMORY, share));
        let shares = [(GROUP_MEMORY, groups), (PRODUCER_MEMORY, share), (LIST_MEMORY, share)];
        for (name, bytes) in shares.into_iter().chain(sockets) {
            if config.settings.limit(name).is_none() {
                config.settings.set_default(name, ConfigValue::Long(bytes.cast_signed()));
            }
        }
        let hundreds = |each: u64| i32::try_from(room / each).unwrap_or(i32::MAX) / 100 * 100;
        if config.settings.limit(PARTITIONS).is_none() {
            config.settings.set_default(PARTITIONS, ConfigValue::Int(hundreds(ROOM_PER_PARTITION)));
        }
        if !config.settings.is_explicit(CONNECTIONS) {
            let connections = hundreds(ROOM_PER_CONNECTION);
            config.network.connections_max = connections.cast_unsigned();
            config.network.is_connections_max_default = true;
            config.settings.set_default(CONNECTIONS, ConfigValue::Int(connections));
        }
    }

    fn memory_shortage(self, config: &BrokerConfig) -> Option<String> {
        let (bytes, shards) = (config.millrace.memory_bytes, config.millrace.shards);
        let needed = bytes + overhead_bytes(config);
        if needed <= self.memory_bytes {
            return None;
        }
        let lower = match (bytes > MEMORY_BYTES_MIN, usize::from(shards) > config.log_dirs.len()) {
            (true, true) => ", or lower millrace.memory.bytes or millrace.shards",
            (true, false) => ", or lower millrace.memory.bytes",
            (false, true) => ", or lower millrace.shards",
            (false, false) => "",
        };
        Some(format!(
            "the memory limit of {} MiB is too small: the broker needs at least {} MiB ({} MiB for this setting, {shards} x {} MiB \
             for shards and {} MiB for the process); raise the limit of the container or service (docker run --memory, \
             resources.limits.memory, MemoryMax){lower}",
            self.memory_bytes / MIB,
            needed.div_ceil(MIB),
            bytes.div_ceil(MIB),
            BYTES_PER_SHARD / MIB,
            BYTES_PER_PROCESS / MIB,
        ))
    }
}

impl BrokerConfig {
    /// The part of `millrace.memory.bytes` for requests in flight, for all shards together.
    #[doc(hidden)]
    pub fn request_memory_bytes(&self) -> u64 {
        let part = self.shard_memory_bytes() / REQUEST_MEMORY_DIVISOR;
        self.network.queued_bytes_max.map_or(part, |bytes| bytes.min(part * 2))
    }

    /// The rest of the shards' part, which is for records.
    #[doc(hidden)]
    pub fn pool_bytes(&self) -> u64 {
        self.shard_memory_bytes() - self.request_memory_bytes()
    }
}

/// What the default limits let partitions, connections, groups, producers, lists and sockets take of `room`: a half. The reserves of groups and
/// producers are half of their shares.
const fn state_bytes_max(room: u64) -> u64 {
    room / 8 + room / 16 + 5 * (room / STATE_DIVISOR)
}

fn overhead_bytes(config: &BrokerConfig) -> u64 {
    BYTES_PER_PROCESS + u64::from(config.millrace.shards) * BYTES_PER_SHARD
}

impl BrokerConfig {
    /// `millrace.partitions.max`, if it is set or follows from the memory.
    #[doc(hidden)]
    pub fn replicas_max(&self) -> Option<usize> {
        usize::try_from(self.settings.limit(PARTITIONS)? / 100 * 100).ok()
    }

    /// `millrace.producer.memory.bytes`, or no limit if the memory of the machine is unknown.
    #[doc(hidden)]
    pub fn producer_memory_bytes(&self) -> usize {
        self.share_bytes(PRODUCER_MEMORY).unwrap_or(usize::MAX)
    }

    /// The same for `millrace.list.memory.bytes`.
    #[doc(hidden)]
    pub fn list_memory_bytes(&self) -> usize {
        self.share_bytes(LIST_MEMORY).unwrap_or(usize::MAX)
    }

    fn share_bytes(&self, name: &str) -> Option<usize> {
        self.settings.limit(name)?.try_into().ok()
    }

    /// `millrace.socket.memory.bytes`, if it is set or follows from the memory limit.
    #[doc(hidden)]
    pub fn socket_memory_bytes(&self) -> Option<usize> {
        self.share_bytes(SOCKET_MEMORY)
    }

    /// `millrace.group.memory.bytes`, whose default follows `millrace.memory.bytes`.
    #[doc(hidden)]
    pub fn group_memory_bytes(&self) -> usize {
        let default = self.millrace.memory_bytes.saturating_mul(2).max(GROUP_BYTES_USUAL_MIN);
        let bytes = self.settings.limit(GROUP_MEMORY).unwrap_or(default);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::broker_config::BrokerOverrides;

    use super::*;
    use crate::{HostEnvironment, Level, load};

    /// The shards and the MiB of memory on a machine with 32 cores.
    fn fit(properties: &str, memory_mib: u64, open_files: u64) -> Result<(u16, u64), String> {
        let host = HostEnvironment { cores: 32, host_name: None };
        let memory_bytes = memory_mib.saturating_mul(MIB);
        let limits = ResourceLimits { memory_bytes, discardable_bytes: 1 << 30, open_files };
        let fitted = limits.fit(load(properties.as_bytes(), &[], &host).unwrap());
        let LoadedConfig { config, notices } = fitted.map_err(|errors| errors.to_string())?;
        if let Some(warning) = notices.iter().find(|notice| notice.level == Level::Warning) {
            return Err(format!("warning: {warning}"));
        }
        let changed = config.with_overrides(&BrokerOverrides::default()).unwrap();
        assert_eq!(changed.millrace, config.millrace, "dynamic settings keep the defaults");
        Ok((config.millrace.shards, config.millrace.memory_bytes / MIB))
    }

    #[test]
    fn defaults_follow_the_limits() {
        const NONE: u64 = u64::MAX;
        for (properties, memory_mib, open_files, expected) in [
            ("", NONE, NONE, (31, 512)),
            ("", NONE, 1_024, (16, 512)),
            ("", 2_048, NONE, (25, 333)),
            ("", 256, 1_024, (3, 29)),
            ("", 60, NONE, (1, 16)),
            ("log.dirs=/a,/b,/c,/d", 256, NONE, (4, 16)),
            ("millrace.shards=1", 256, NONE, (1, 56)),
            ("millrace.pin.cores=0-4", 256, 64, (5, 16)),
            ("millrace.memory.bytes=209715200", 256, NONE, (1, 200)),
        ] {
            assert_eq!(
                fit(properties, memory_mib, open_files),
                Ok(expected),
                "{properties} {memory_mib}"
            );
        }
    }

    #[test]
    fn read_cache_follows_the_memory_of_the_machine_or_container() {
        for (properties, memory_bytes, discardable_bytes, expected) in [
            ("", u64::MAX, 4096 * MIB, 3072 * MIB),
            ("millrace.read.cache.bytes=-1", 1024 * MIB, 4096 * MIB, 768 * MIB),
            ("", 1024 * MIB, 0, 0),
            ("millrace.read.cache.bytes=0", u64::MAX, 4096 * MIB, 0),
        ] {
            let host = HostEnvironment { cores: 2, host_name: None };
            let limits = ResourceLimits { memory_bytes, discardable_bytes, open_files: u64::MAX };
            let fitted = limits.fit(load(properties.as_bytes(), &[], &host).unwrap()).unwrap();
            assert_eq!(fitted.config.millrace.read_cache_bytes, expected, "{properties}");
        }
    }

    #[test]
    fn only_small_machines_and_containers_have_little_memory_for_groups() {
        for (properties, machine_mib, limit_mib, expected_mib) in [
            ("", 16_384, u64::MAX, 1_024),
            ("", 0, u64::MAX, 1_024),
            ("", 2_048, u64::MAX, 128),
            ("", 16_384, 1_024, 64),
            ("", 16_384, 128, 8),
            ("millrace.memory.bytes=16777216", 16_384, u64::MAX, 256),
            ("millrace.group.memory.bytes=1073741824", 16_384, 1_024, 1_024),
        ] {
            let limits = ResourceLimits {
                memory_bytes: limit_mib.saturating_mul(MIB),
                discardable_bytes: machine_mib * MIB,
                open_files: u64::MAX,
            };
            let host = HostEnvironment { cores: 2, host_name: None };
            let fitted = limits.fit(load(properties.as_bytes(), &[], &host).unwrap()).unwrap();
            let config = fitted.config.with_overrides(&BrokerOverrides::default()).unwrap();
            assert_eq!(config.group_memory_bytes() >> 20, expected_mib, "{properties} {limits:?}");
        }
    }

    #[test]
    fn all_shares_together_fit_into_a_container() {
        for (cores, mib) in [(2, 256), (16, 256), (2, 512), (16, 512), (16, 1_024), (64, 8_192)] {
            let memory_bytes = mib * MIB;
            let limits =
                ResourceLimits { memory_bytes, discardable_bytes: 1 << 40, open_files: u64::MAX };
            let loaded = load(b"", &[], &HostEnvironment { cores, host_name: None });
            let fitted = limits.fit(loaded.unwrap()).unwrap().config;
            let config = fitted.with_overrides(&BrokerOverrides::default()).unwrap();
            assert_eq!(config.network, fitted.network, "dynamic settings keep the defaults");
            let counted = config.replicas_max().unwrap() + config.network.connections_max as usize;
            let state = counted * 6 * 1024
                + (config.group_memory_bytes() + config.producer_memory_bytes()) / 2 * 3
                + config.list_memory_bytes()
                + config.socket_memory_bytes().unwrap();
            let all = state as u64 + config.millrace.memory_bytes + overhead_bytes(&config);
            assert!((memory_bytes / 10 * 7..=memory_bytes).contains(&all), "{cores} {mib}: {all}");
        }
    }

    #[test]
    fn the_limit_of_partitions_follows_the_machine_or_container() {
        for (properties, discardable_bytes, memory_bytes, expected) in [
            ("", 1 << 34, 512 * MIB, Some(10_900)),
            ("", 1 << 30, u64::MAX, Some(21_800)),
            ("", 0, u64::MAX, None),
            ("millrace.shards=15", 1 << 34, 512 * MIB, Some(7_300)),
            ("millrace.memory.bytes=1073741824", 1 << 34, 512 * MIB, Some(5_400)),
            ("millrace.partitions.max=50050", 1 << 34, 512 * MIB, Some(50_000)),
        ] {
            let limits = ResourceLimits { memory_bytes, discardable_bytes, open_files: u64::MAX };
            let host = HostEnvironment { cores: 2, host_name: None };
            let fitted = limits.fit(load(properties.as_bytes(), &[], &host).unwrap()).unwrap();
            assert_eq!(fitted.config.replicas_max(), expected, "{properties} {limits:?}");
        }
    }

    #[test]
    fn too_small_a_memory_limit_is_reported_with_the_remedies_that_help() {
        for (properties, memory_mib, needed, ending) in [
            ("", 0, 60, "MemoryMax)"),
            ("", 59, 60, "MemoryMax)"),
            ("millrace.shards=12", 256, 280, "or lower millrace.shards"),
            ("millrace.memory.bytes=536870912", 256, 556, "or lower millrace.memory.bytes"),
        ] {
            let error = fit(properties, memory_mib, u64::MAX).unwrap_err();
            let cause =
                format!("of {memory_mib} MiB is too small: the broker needs at least {needed} MiB");
            assert_eq!(error.starts_with("warning"), memory_mib >= 60, "{error}");
            assert!(error.contains(&cause) && error.ends_with(ending), "{error}");
        }
    }

    #[test]
    fn default_memory_grows_with_the_shards_and_the_machine() {
        for (properties, cores, machine_gib, limit_gib, expected_mib) in [
            ("", 2, 256, None, 512),
            ("", 8, 256, None, 7 * 512),
            ("", 32, 64, None, 8_192),
            ("", 128, 256, None, 32_768),
            ("", 32, 256, Some(16), 4_096),
            ("", 8, 256, Some(1), 232),
            ("", 8, 2, None, 512),
            // Strict overcommit, or a limit of the address space.
            ("", 32, 0, None, 512),
            ("millrace.memory.bytes=536870912", 32, 256, None, 512),
        ] {
            let limits = ResourceLimits {
                memory_bytes: limit_gib.map_or(u64::MAX, |gib: u64| gib << 30),
                discardable_bytes: machine_gib << 30,
                open_files: u64::MAX,
            };
            let loaded =
                load(properties.as_bytes(), &[], &HostEnvironment { cores, host_name: None });
            let config = limits.fit(loaded.unwrap()).unwrap().config;
            assert_eq!(config.millrace.memory_bytes / MIB, expected_mib, "{cores} {limits:?}");
        }
    }
}
