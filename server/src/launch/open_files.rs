//! Limits of open files.

use millrace_config::BrokerConfig;
use millrace_engine::boot::DescriptorBudget;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::limits::ADMIN_CONNECTIONS_MAX;

/// Descriptors of the process itself: standard streams, signals, locks, and the admin port with its connections.
const PER_PROCESS: usize = 24 + ADMIN_CONNECTIONS_MAX;
/// Descriptors of a shard's rings and wakers.
const PER_SHARD: usize = 8;
/// A shard's connections to the controllers and to leaders. If it needs more, storage closes idle files.
const PER_SHARD_IN_CLUSTER: usize = 8;
/// With fewer descriptors, the jobs of a shard could hold all of them while each waits for one more.
const FILES_PER_SHARD_SAFE: usize = 16;
/// A shard needs this many to open one partition.
const FILES_PER_SHARD_MIN: usize = 3;
/// Connections get at least one in this many descriptors.
const CONNECTIONS_DIVISOR: usize = 8;
/// A controller beside a broker gets one in this many descriptors. Its listeners may use half of them.
const CONTROLLER_DIVISOR: usize = 8;

/// The console gets one in this many of the descriptors for connections, up to a maximum.
const CONSOLE_DIVISOR: u32 = 16;
const CONSOLE_CONNECTIONS_MAX: u32 = 64;

const REMEDY: &str = "raise the hard limit (ulimit -Hn 65536, or LimitNOFILE=65536 for systemd)";

/// The limit of open files does not suffice for the shards.
#[derive(Debug, thiserror::Error)]
#[error(
    "the limit of {limit} open files (RLIMIT_NOFILE) is too low for {shards} shards: {REMEDY}, or lower millrace.shards"
)]
pub struct TooFewDescriptors {
    limit: usize,
    shards: usize,
}

/// How the file descriptors of the process are divided, so that neither clients nor files can take all of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Descriptors {
    /// For the files of logs.
    pub(super) files: usize,
    /// For connections that the listeners accept.
    pub(super) connections: u32,
    /// For connections that the listeners of a controller accept.
    pub(super) controller_connections: u32,
}

impl Descriptors {
    /// Raises the limit as far as possible, and divides it.
    pub(super) fn acquire(config: &BrokerConfig) -> Result<Self, TooFewDescriptors> {
        let limit = raise_open_files().and_then(|limit| usize::try_from(limit).ok());
        let (limit, shards) = (limit.unwrap_or(usize::MAX), usize::from(config.millrace.shards));
        let of_controller = match &config.controller {
            None => 0,
            Some(_) if config.has_broker() => limit / CONTROLLER_DIVISOR,
            Some(_) => limit.saturating_sub(PER_PROCESS),
        };
        let controller_connections = u32::try_from(of_controller / 2).unwrap_or(u32::MAX);
        if !config.has_broker() {
            return Ok(Self { files: 0, connections: 0, controller_connections });
        }
        let in_cluster = if config.mode().is_in_cluster() { PER_SHARD_IN_CLUSTER } else { 0 };
        let divided =
            Self::divide(limit - of_controller, shards, config.listeners.len(), in_cluster);
        let Self { files, connections, .. } =
            divided.map_err(|_| TooFewDescriptors { limit, shards })?;
        if files < shards * FILES_PER_SHARD_SAFE {
            tracing::warn!(
                files,
                connections,
                "with {shards} shards, the limit of {limit} open files suffices only for a few partitions, and storage may stall: \
                {REMEDY}, or lower millrace.shards"
            );
        } else if files < shards * DescriptorBudget::FULL {
            tracing::info!(
                files,
                connections,
                "the limit of {limit} open files is low for many clients or partitions: {REMEDY}"
            );
        }
        Ok(Self { files, connections, controller_connections })
    }

    /// Sets descriptors aside for the connections of the web console, and returns their number.
    pub(super) fn take_for_console(&mut self) -> usize {
        let taken = (self.connections / CONSOLE_DIVISOR).min(CONSOLE_CONNECTIONS_MAX);
        self.connections -= taken;
        taken as usize
    }

    /// Sets descriptors aside for the ports of JMX exporters. A low limit must not keep the node from starting.
    pub(super) fn take_for_exporters(&mut self, ports: usize) {
        let needed = u32::try_from(ports * (4 + ADMIN_CONNECTIONS_MAX)).unwrap_or(u32::MAX);
        let larger = (&mut self.connections).max(&mut self.controller_connections);
        *larger -= needed.min(*larger / 4);
    }

    /// Files get what they can use, but at most half unless the shards need more. Each shard has `listeners` sockets, and may open
    /// `outgoing` more. These are only reserved if enough is left.
    fn divide(
        limit: usize,
        shards: usize,
        listeners: usize,
        outgoing: usize,
    ) -> Result<Self, TooFewDescriptors> {
        let free = limit.saturating_sub(PER_PROCESS + shards * (PER_SHARD + listeners));
        let spare = free.saturating_sub(shards * 2 * FILES_PER_SHARD_SAFE);
        let free = free - spare.min(shards * outgoing);
        let wanted =
            (free / 2).clamp(shards * DescriptorBudget::SMALLEST, shards * DescriptorBudget::FULL);
        let files = wanted.min(free - free / CONNECTIONS_DIVISOR);
        if files < shards * FILES_PER_SHARD_MIN {
            return Err(TooFewDescriptors { limit, shards });
        }
        Ok(Self {
            files,
            connections: u32::try_from(free - files).unwrap_or(u32::MAX),
            controller_connections: 0,
        })
    }
}

/// Raises the soft limit of open files to the hard limit, as the JVM does for Kafka. Returns the new limit, or `None` if there is
/// none.
fn raise_open_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return limit.current;
    }
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!(%error, "cannot raise the limit of open files");
            limit.current
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_connections_together_stay_below_the_limit() {
        for (limit, shards) in [(256, 1), (1_024, 1), (1_024, 15), (1_024, 31), (65_536, 63)] {
            let Descriptors { files, connections, .. } =
                Descriptors::divide(limit, shards, 1, 0).unwrap();
            let own = PER_PROCESS + shards * (PER_SHARD + 1);
            assert_eq!(own + files + connections as usize, limit);
            assert!(
                files >= shards * FILES_PER_SHARD_SAFE && connections >= 64,
                "{limit} {shards}"
            );
        }
        let unlimited = Descriptors::divide(usize::MAX, 2, 1, 0).unwrap();
        assert_eq!(
            (unlimited.files, unlimited.connections),
            (2 * DescriptorBudget::FULL, u32::MAX)
        );
        let error = Descriptors::divide(512, 63, 1, 0).unwrap_err().to_string();
        assert!(error.contains("RLIMIT_NOFILE") && error.contains("millrace.shards"), "{error}");
    }

    #[test]
    fn every_number_of_shards_starts_with_1024_descriptors() {
        for shards in 1..=64 {
            for outgoing in [0, PER_SHARD_IN_CLUSTER] {
                let divided = Descriptors::divide(1_024, shards, 2, outgoing).unwrap();
                assert!(divided.connections >= 40, "{shards} {divided:?}");
            }
        }
    }

    #[test]
    fn the_soft_limit_of_open_files_is_raised_to_the_hard_one() {
        let limit = getrlimit(Resource::Nofile);
        let lower = limit.maximum.map_or(4096, |maximum| maximum - 1);
        setrlimit(Resource::Nofile, Rlimit { current: Some(lower), ..limit }).unwrap();
        assert_eq!(raise_open_files(), limit.maximum);
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
    }
}
